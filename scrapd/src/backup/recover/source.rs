//! Chooses the cluster and the configuration that a recovery uses, and detects whether this cluster still runs.

use std::collections::BTreeSet;
use std::time::Duration;

use scrap_decide::leader::backup::{Writer, at_place_of, original_writer};
use scrap_decide::state::rules::origin;
use scrap_host::backup::{Stored, Subject};
use scrap_schema::api::RecoverBody;
use scrap_schema::backup::{Backup, BackupError, Relation};
use scrap_schema::command::SeriesRecord;
use scrap_schema::id::{ClusterId, GrainId, Name};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::backup::access::OpenTarget;
use crate::backup::configuration::{Configuration, Contact, load_last, saved_by};
use crate::backup::maintain::backups_of_grains;
use crate::local::LocalNode;

/// The configuration is saved after the backups of the grains, at most this much later.
const CONFIGURATION_DELAY: Span = Span::from_secs(12 * 3600);
/// How long a node of the earlier cluster may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The configuration and the backups that a recovery restores.
pub(super) struct Source {
    /// The earlier cluster.
    pub(super) cluster: ClusterId,
    /// When it has saved its configuration.
    pub(super) time: Timestamp,
    pub(super) saved: Configuration,
    /// The catalog of the target: the saved one, corrected by what the target has now.
    pub(super) series: Vec<SeriesRecord>,
    /// Warnings about content of the target that the recovery does not use.
    pub(super) warnings: Vec<String>,
}

/// Reads the configuration that a request selects.
pub(super) async fn choose(
    local: &LocalNode,
    open: &OpenTarget,
    stored: &[Stored],
    body: &RecoverBody,
) -> Result<Source, BackupError> {
    let mut all = Vec::new();
    let others = stored.iter().map(|it| it.cluster).filter(|it| *it != local.certificates.cluster);
    for id in others.collect::<BTreeSet<_>>() {
        let candidates = configurations(stored, id, body.at);
        let Some((used, saved)) = load_last(local, open, &candidates).await? else { continue };
        let writer = Writer { id, origin: saved.origin, last: used.time };
        all.push((writer, saved, candidates.last().is_some_and(|last| *last != used)));
    }
    let writers: Vec<Writer> = all.iter().map(|(writer, ..)| *writer).collect();
    let list: Vec<String> = all.iter().map(|(writer, saved, _)| describe(writer, saved)).collect();
    // A repeated recovery continues with the same cluster.
    let begun = local.consensus.read(origin).map(|origin| origin.cluster);
    let chosen = match &body.cluster {
        Some(text) => text.parse().ok(),
        None => {
            begun.filter(|id| writers.iter().any(|it| it.id == *id)).or(original_writer(&writers))
        }
    };
    let Some(place) = writers.iter().position(|writer| Some(writer.id) == chosen) else {
        let damage = open.damage().filter(|_| list.is_empty()).cloned();
        return Err(damage.unwrap_or_else(|| no_choice(&list, body)));
    };
    let (writer, saved, is_older) = all.swap_remove(place);
    let others = list.iter().enumerate().filter(|(other, _)| *other != place);
    let unused = |(_, it)| format!("the target also has backups of {it}; `--cluster ID` uses them");
    let mut warnings: Vec<String> = others.map(unused).collect();
    warnings.extend(is_older.then(|| "a newer configuration is damaged".to_owned()));
    let backups = backups_of_grains(stored, open.disk.as_ref(), writer.id);
    // The last configuration also describes the grains that were created after the requested time.
    let last = match body.at {
        Some(_) => load_last(local, open, &saved_by(stored, writer.id)).await?,
        None => None,
    };
    let (last_time, last) =
        last.as_ref().map_or((writer.last, &saved), |(it, last)| (it.time, last));
    let series = catalog(&saved.grains, last.catalog(), &backups, open.disk.as_ref());
    let is_late = |it: &Backup| !it.inherited && it.time > last_time;
    if backups.iter().any(|(id, it)| is_late(it) && series.iter().all(|known| known.id != *id)) {
        warnings.push("the target has backups of grains that are newer than this configuration; restore their files as in docs/backup.md#without-scrap".to_owned());
    }
    Ok(Source { cluster: writer.id, time: writer.last, saved, series, warnings })
}

fn describe(writer: &Writer, saved: &Configuration) -> String {
    let origin = writer.origin.map(|origin| match origin.relation {
        Relation::Replacement => format!(", recovered from {} at {}", origin.cluster, origin.at),
        Relation::Duplicate | Relation::Rehearsal => format!(", a trial beside {}", origin.cluster),
    });
    let (id, name, origin) = (writer.id, &saved.cluster, origin.unwrap_or_default());
    format!("cluster {id} ({name}{origin}, last saved at {})", writer.last)
}

fn no_choice(clusters: &[String], body: &RecoverBody) -> BackupError {
    if clusters.is_empty() {
        let until = body.at.map(|at| format!(" until {at}")).unwrap_or_default();
        return BackupError::new(format!(
            "the target contains no intact configuration of another cluster{until}"
        ))
        .with_hint("for the backups of this cluster, use `scrapctl backup restore GRAIN`");
    }
    let why = match body.cluster {
        Some(_) => "the target has no configuration of a cluster with this id, only of",
        None => "several clusters have written to the target, and none has replaced the others",
    };
    BackupError::new(format!("{why}: {}", clusters.join("; ")))
        .with_hint("choose the one that had your real data: `--cluster ID`")
}

/// Returns the configurations of a cluster that can be used, the best one last. With a time, this is the first one that
/// describes the last backups until then.
fn configurations(stored: &[Stored], cluster: ClusterId, at: Option<Timestamp>) -> Vec<&Stored> {
    let mut all = saved_by(stored, cluster);
    let Some(at) = at else { return all };
    let backups =
        stored.iter().filter(|it| it.cluster == cluster && matches!(it.subject, Subject::Grain(_)));
    let last = backups.map(|it| it.time).filter(|time| *time <= at).max();
    let follows = |it: &&Stored| {
        last.is_some_and(|last| it.time >= last && it.time <= last + CONFIGURATION_DELAY)
    };
    let next = all.iter().copied().find(follows);
    all.retain(|it| it.time <= at && Some(*it) != next);
    all.extend(next);
    all
}

/// Returns the catalog of the target. Of other clusters, it contains only the backups that the saved one lists.
fn catalog(
    grains: &[SeriesRecord],
    known: &[SeriesRecord],
    stored: &[(GrainId, Backup)],
    disk: Option<&Name>,
) -> Vec<SeriesRecord> {
    let removed = known.iter().filter(|it| grains.iter().all(|grain| grain.id != it.id));
    let with_backups = |record: &SeriesRecord| {
        let before = known.iter().filter(|it| it.id == record.id).flat_map(|it| &it.backups);
        let elsewhere = before.clone().filter(|it| it.disk.is_some() && it.disk.as_ref() != disk);
        let mut backups: Vec<Backup> = elsewhere.cloned().collect();
        for (_, found) in stored.iter().filter(|(series, _)| *series == record.id) {
            match before.clone().find(|it| it.id == found.id) {
                Some(known) => backups.push(at_place_of(found, known)),
                None => backups.extend((!found.inherited).then(|| found.clone())),
            }
        }
        backups.sort_by_key(Backup::order);
        (!backups.is_empty()).then(|| SeriesRecord { backups, ..record.clone() })
    };
    grains.iter().chain(removed).filter_map(with_backups).collect()
}

/// Returns the nodes of the earlier cluster that answer at their former addresses, with a certificate of its CA.
pub(super) async fn running_nodes(contact: &Contact) -> Vec<&str> {
    let client = scrap_wire::other_cluster_client(contact.authorities.as_bytes()).ok();
    let Some(client) = client.and_then(|it| it.timeout(ANSWER_WITHIN).build().ok()) else {
        return Vec::new();
    };
    let client = &client;
    let answers = contact.addresses.iter().map(|(name, address)| async move {
        let url = scrap_wire::node_url(None, address)?;
        client.get(format!("{url}/livez")).send().await.ok().map(|_| name.as_str())
    });
    futures_util::future::join_all(answers).await.into_iter().flatten().collect()
}
