//! Removed datasets that stay in `trash`, because they have snapshots or child datasets that SCRAP did not create.
//! These can contain the only copy of some data, so SCRAP never destroys them. The node reports such a dataset until
//! they are gone.

use std::collections::BTreeMap;
use std::sync::Mutex;

use scrap_schema::text::shell_word;

use super::role::{STANDBY_PROPERTIES, pairs};
use super::{Result, ZfsBackend, lock};
use crate::datasets::Cause;

/// Maps the name of each kept dataset to the reason: a snapshot or a child dataset.
#[derive(Debug, Default)]
pub(super) struct KeptDatasets(Mutex<BTreeMap<String, String>>);

impl KeptDatasets {
    /// Returns what the operator has to do about these datasets; `None` if there are none.
    pub(super) fn problem(&self) -> Option<String> {
        let kept = lock(&self.0);
        let (dataset, reason) = kept.first_key_value()?;
        let dataset = shell_word(dataset);
        let more = match kept.len() {
            1 => String::new(),
            count => format!(" (the same applies to {} more)", count - 1),
        };
        Some(format!(
            "removed data still takes space in {dataset}, because SCRAP did not create {reason}: if it is not needed any more, run `zfs destroy -r {dataset}`{more}"
        ))
    }
}

impl ZfsBackend {
    /// Keeps a removed dataset because of something that SCRAP did not create. Releases the space that was reserved for
    /// it, and makes sure that it is not mounted in the place of another dataset.
    pub(super) async fn keep_removed(&self, name: &str, reason: &str) -> Result<()> {
        let mut closed = pairs(&STANDBY_PROPERTIES);
        closed.extend(pairs(&[("reservation", "none")]));
        self.set(name, &closed).await?;
        let is_new = lock(&self.kept.0).insert(name.to_owned(), reason.to_owned()).is_none();
        if is_new {
            tracing::warn!(
                dataset = name,
                reason,
                "a removed dataset stays, because SCRAP did not create everything in it"
            );
        }
        Ok(())
    }

    /// Keeps a removed dataset because there are datasets below it.
    pub(super) async fn keep_with_children(&self, name: &str) -> Result<()> {
        let children = self.child_names(name).await?;
        let child = children.first().map_or(name, String::as_str);
        // Another place than `trash` is needed for new data.
        if !name.starts_with(&self.names.parent("trash/")) {
            return Err(Cause::Foreign { what: format!("dataset {child}") });
        }
        self.keep_removed(name, &format!("the dataset {child}")).await
    }

    /// Removes the kept datasets whose snapshots and child datasets were removed by the programs or operators that had
    /// created them.
    pub(super) async fn remove_released_datasets(&self) {
        let names: Vec<String> = lock(&self.kept.0).keys().cloned().collect();
        for name in names {
            match self.has_foreign_data(&name).await {
                Ok(true) => continue,
                Ok(false) | Err(Cause::Missing) => (),
                Err(cause) => {
                    tracing::debug!(dataset = name, %cause, "cannot read a removed dataset");
                    continue;
                }
            }
            lock(&self.kept.0).remove(&name);
            if let Err(cause) = self.remove_named(&name).await {
                tracing::warn!(dataset = name, %cause, "cannot destroy a removed dataset");
            }
        }
    }

    async fn has_foreign_data(&self, name: &str) -> Result<bool> {
        let has_snapshots = !self.snapshots_of(name).await?.foreign.is_empty();
        Ok(has_snapshots || !self.child_names(name).await?.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_dataset_is_reported_with_a_command() {
        let kept = KeptDatasets::default();
        assert_eq!(kept.problem(), None);
        let add = |dataset: &str, reason: &str| {
            lock(&kept.0).insert(dataset.to_owned(), reason.to_owned());
        };
        add("t/trash/a", "its snapshot t/trash/a@daily");
        let one = kept.problem().unwrap();
        assert!(one.contains("t/trash/a@daily") && one.ends_with("`zfs destroy -r t/trash/a`"));
        add("t/trash/b", "the dataset t/trash/b/db");
        assert!(kept.problem().unwrap().ends_with(" (the same applies to 1 more)"));
    }
}
