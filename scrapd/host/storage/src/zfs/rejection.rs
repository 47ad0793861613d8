//! Explains why the pool has rejected a stream, if the reason is a snapshot that SCRAP did not create.
//!
//! Such snapshots are normally harmless: the pool accepts an increment as long as the copy has not changed since the
//! base of the stream. Two cases remain. A snapshot that is taken during a receive makes its last step fail. A copy
//! that was changed by hand must not be overwritten, and the snapshot can contain the change.
//!
//! Old pools replace the files of a copy in one transaction, and create its snapshot in another. After a power cut
//! between them the copy counts as changed, so it is rolled back.

use scrap_schema::snapshot::Guid;
use scrap_schema::text::shell_word;

use super::ZfsBackend;
use super::dataset::ZfsDataset;
use crate::datasets::{Cause, DatasetId};

/// What was known about a stream before it was received.
#[derive(Debug, Clone)]
pub(super) struct ReceivedStream {
    /// The snapshot at which it begins.
    pub(super) from: Option<Guid>,
    /// Whether it resumes an interrupted receive.
    pub(super) resumed: bool,
    /// The result of [`ZfsDataset::later_snapshot`] before the receive.
    pub(super) later_before: Option<String>,
}

/// Returns the reason why the pool has rejected a stream, from its error and the dataset as it is now.
fn explain(found: Option<&ZfsDataset>, stream: &ReceivedStream, cause: Cause, root: &str) -> Cause {
    let later = found.and_then(|found| Some((found, found.later_snapshot()?.to_owned())));
    match (cause, later) {
        (Cause::Diverged { .. }, Some((found, snapshot))) if found.newest_guid() == stream.from => {
            let id = found.name.rsplit('/').next().unwrap_or_default();
            // The new place is below the root, because a dataset cannot leave the one whose encryption key it uses.
            let command = format!(
                "zfs rename {} {}",
                shell_word(&found.name),
                shell_word(format_args!("{root}/changed-{id}"))
            );
            Cause::ChangedCopy { snapshot, command }
        }
        (Cause::Diverged { .. }, _) => {
            Cause::Diverged { newest: found.and_then(ZfsDataset::newest_guid), from: stream.from }
        }
        (Cause::Program { .. } | Cause::BadStream(_), Some((_, snapshot)))
            if stream.resumed || stream.later_before.as_ref() != Some(&snapshot) =>
        {
            Cause::SnapshotDuringReceive { snapshot }
        }
        (cause, _) => cause,
    }
}

impl ZfsBackend {
    /// Returns the reason why a receive has ended before its last piece. The pool rejects a long stream there.
    pub(super) async fn explain_early_rejection(
        &self,
        id: DatasetId,
        stream: &ReceivedStream,
        cause: Cause,
    ) -> Cause {
        if !matches!(cause, Cause::Diverged { .. }) {
            return cause;
        }
        let _lock = self.lock(id).await;
        self.explain_rejection(id, stream, cause).await
    }

    /// Returns the reason why the pool has rejected a stream. The caller holds the lock of the dataset.
    pub(super) async fn explain_rejection(
        &self,
        id: DatasetId,
        stream: &ReceivedStream,
        cause: Cause,
    ) -> Cause {
        let found = self.find(id).await.ok().flatten();
        let cause = explain(found.as_ref(), stream, cause, self.names.root());
        if let (Cause::SnapshotDuringReceive { .. }, Some(found)) = (&cause, &found) {
            // The received part begins before this snapshot. If it were resumed, its last step would fail again.
            if let Err(cause) = self.discard_unfinished(found).await {
                tracing::warn!(dataset = %id, %cause, "cannot discard a received part");
            }
        }
        match (&cause, &found) {
            (Cause::Diverged { newest, from }, Some(found)) if newest == from => {
                self.undo_half_receive(found).await.unwrap_or(cause)
            }
            _ => cause,
        }
    }

    /// Rolls a changed copy back if only a receive can have changed it: a change by hand needs other properties.
    /// Returns the result for the rejected stream.
    async fn undo_half_receive(&self, found: &ZfsDataset) -> Option<Cause> {
        let is_untouched =
            found.has_property("readonly", "on") && found.has_property("mountpoint", "none");
        // Pools that can resume a receive also end it in one transaction.
        let newest = found.newest().filter(|_| is_untouched && !self.capabilities.resume)?;
        Some(match self.tools.zfs(&["rollback", &newest.full]).await {
            Ok(_) => Cause::Busy("an interrupted receive had to be undone first".to_owned()),
            Err(cause) => cause,
        })
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::GrainId;

    use super::super::dataset::snapshots;
    use super::super::output::parse_properties;
    use super::*;

    const NAME: &str = "tank/scrap/grains/1";

    /// Returns a copy that ends with the snapshot 7. `foreign` are the transactions of later snapshots.
    fn copy(foreign: &[u64]) -> ZfsDataset {
        let own = format!("{NAME}@scrap.0000000000000001.0000000000000001");
        let mut out = format!("{own}\tguid\t7\t-\n{own}\tcreatetxg\t50\t-\n");
        for txg in foreign {
            out.push_str(&format!("{NAME}@auto-{txg}\tcreatetxg\t{txg}\t-\n"));
        }
        ZfsDataset {
            id: DatasetId::Grain(GrainId(1)),
            name: NAME.to_owned(),
            properties: Default::default(),
            before: Vec::new(),
            snaps: snapshots(NAME, &parse_properties(&out)),
        }
    }

    #[test]
    fn rejection_names_the_snapshot_that_causes_it() {
        let program =
            || Cause::Program { program: "zfs receive".to_owned(), message: "invalid".to_owned() };
        let diverged = || Cause::Diverged { newest: None, from: None };
        let before = Some(format!("{NAME}@auto-60"));
        for (case, foreign, resumed, cause, expected) in [
            ("no later snapshot", &[40][..], false, program(), "`zfs receive` failed"),
            ("it was there before", &[60], false, program(), "`zfs receive` failed"),
            ("a new one", &[60, 70], false, program(), "snapshot tank/scrap/grains/1@auto-70 was"),
            (
                "a resumed stream",
                &[60],
                true,
                program(),
                "snapshot tank/scrap/grains/1@auto-60 was",
            ),
            ("another reason", &[60, 70], false, Cause::NoSpace, "there is no space"),
            ("a changed copy", &[40], false, diverged(), "the data has diverged"),
            (
                "a changed copy with a later snapshot",
                &[60],
                false,
                diverged(),
                "`zfs rename tank/scrap/grains/1 tank/scrap/changed-1`",
            ),
        ] {
            let stream =
                ReceivedStream { from: Some(Guid(7)), resumed, later_before: before.clone() };
            let cause = explain(Some(&copy(foreign)), &stream, cause, "tank/scrap").to_string();
            assert!(cause.contains(expected), "{case}: {cause}");
        }
    }
}
