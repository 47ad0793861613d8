//! Keeps the version of an application in step with its data: whatever replaces the data also selects the version that
//! has written them. It does not return access that was removed since.

use scrap_schema::api::source_secret;
use scrap_schema::codes::EventCode;
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Snapshot, SnapshotName};
use scrap_schema::spec::app::{Version, Withheld};

use super::change::{EventSubject, StateChange};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, EarlierPeriod, Grain, Key, Mark, Period, Undone, mark_of};
use crate::state::refusal::Refusal;

/// Number of earlier periods that are kept for the automatic snapshots. Those of listed snapshots stay in addition.
const PERIODS_KEPT: usize = 24;

/// Gives the data after a mark to another version. The grain does not run.
pub(super) fn switch(
    change: &mut StateChange<'_>,
    id: GrainId,
    version: &Version,
    period: Period,
) -> Result<(), Refusal> {
    let (index, ended) = (change.index, change.at);
    let spec = version.applied_to(change.grain(id)?.spec.clone());
    let spec = super::hosts::without_taken(change.cluster, id, spec);
    let grain = change.grain_mut(id)?;
    let Some(former) = Version::of(&grain.spec) else { return Ok(()) };
    grain.app.update_errors.retain(|it, _| former.services.get(it) == version.services.get(it));
    grain.app.earlier.push(EarlierPeriod {
        version: former,
        period: grain.app.present,
        until: period.after,
        ended,
    });
    grain.spec = spec;
    (grain.app.present, grain.app.has_postgres, grain.health_error) = (period, None, None);
    (grain.generation, grain.modified) = (grain.generation.saturating_add(1), index);
    let old = grain.app.earlier.len().saturating_sub(PERIODS_KEPT);
    let is_unneeded = |it: &mut EarlierPeriod| it.snapshots(&grain.snapshots).next().is_none();
    let forgotten = grain.app.earlier.extract_if(..old, is_unneeded);
    let secrets: Vec<Name> = forgotten.filter_map(|it| it.version.secret).collect();
    remove_unused_secrets(change, &secrets);
    Ok(())
}

/// Continues after a mark with the version and the trial of an earlier period. With `is_undo`, this reverses the last
/// change of the version.
fn resume(
    change: &mut StateChange<'_>,
    id: GrainId,
    (version, period): (Version, Period),
    after: Mark,
    is_undo: bool,
) -> Result<(), Refusal> {
    let (grain, narrows) =
        (change.grain(id)?, change.cluster.all_run(Feature::NarrowRestores.since()));
    let (version, withheld) = match narrows {
        true => grain.permitted(&version, is_undo),
        false => (version, Withheld::new()),
    };
    let granted = Version::of(&grain.spec).filter(|_| narrows && !is_undo);
    let (name, present) = (grain.name.clone(), grain.app.present);
    let is_same = version.is_in(&grain.spec);
    if !is_same || (period.before, period.on_trial) != (present.before, present.on_trial) {
        switch(change, id, &version, Period { after, ..period })?;
        let app = &mut change.grain_mut(id)?.app;
        app.granted = app.granted.take().or(granted);
    }
    if !is_same || !withheld.is_empty() {
        let mut message =
            format!("grain {name} runs the version that wrote its data: {}", images(&version));
        message.extend(withheld_text(&withheld).map(|text| format!("; {text}")));
        change.emit_warning(EventCode::VersionRestored, EventSubject::grain(id), message);
    }
    Ok(())
}

/// States what a restored version does not get back.
#[must_use]
pub fn withheld_text(withheld: &Withheld) -> Option<String> {
    let all = Vec::from_iter(withheld.iter().map(String::as_str)).join(", ");
    (!all.is_empty()).then(|| format!("what was removed since stays removed: {all}"))
}

/// Lists the images of a version for a message.
pub(super) fn images(version: &Version) -> String {
    let mut all: Vec<&str> = version.services.values().map(|it| it.image.as_str()).collect();
    all.sort_unstable();
    all.dedup();
    all.join(", ")
}

fn writer_of(grain: &Grain, mark: Mark) -> Option<(Version, Period)> {
    grain.app.earlier_period(mark).map(|it| (it.version.clone(), it.period))
}

/// Selects the version for a new epoch, which continues from the snapshot with this mark.
pub(super) fn follow_owner(
    change: &mut StateChange<'_>,
    id: GrainId,
    from: Option<NodeId>,
    base: Option<Mark>,
) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    if grain.spec.app().is_none() {
        return Ok(());
    }
    let architecture = |node: Option<NodeId>| Some(&change.cluster.nodes.get(&node?)?.facts.arch);
    let is_foreign = grain.has_dataset && architecture(from) != architecture(grain.owner);
    let (writer, after) = (base.and_then(|base| writer_of(grain, base)), (grain.epoch, 0));
    // The last snapshot of a version that waits for data has all of them.
    let is_complete =
        grain.has_just_received_data() && base == grain.before_update().map(|it| mark_of(&it.name));
    let (writer, index) = (writer.filter(|_| !is_complete), change.index);
    let Grain { spec, app, modified, .. } = change.grain_mut(id)?;
    if spec.incoming().is_some() {
        // The new owner can lack files that a client has sent. So its request to start the services has to fail.
        *modified = index;
    }
    // A copy from before a trial undoes its update.
    let previous = app.earlier.last().map(|it| (&it.version, it.period));
    let is_undo = app.present.on_trial && previous == writer.as_ref().map(|it| (&it.0, it.1));
    // A copy can also be older than the last change of the architecture.
    app.has_foreign_data |= is_foreign || app.architecture.is_some();
    app.interrupted_restore.take_if(|_| base.is_some());
    match writer.filter(|_| !mutant::is(Mutant::KeepsNewVersion)) {
        Some(writer) => resume(change, id, writer, after, is_undo),
        None => Ok(()),
    }
}

/// Selects the version for restored data: those of the backup that the grain waits for, or else of the snapshot
/// `restored`. `before` has the replaced data.
pub(super) fn follow_restore(
    change: &mut StateChange<'_>,
    id: GrainId,
    restored: Option<&SnapshotName>,
    before: &Snapshot,
) -> Result<(), Refusal> {
    let (grain, at) = (change.grain(id)?, change.at);
    let Some(replaced) = Version::of(&grain.spec) else { return Ok(()) };
    let writer = match &grain.backups.source {
        Some(source) => {
            // A backup names only its images and its time. The version that had them then has the other settings.
            let has_images = |version: &&Version| {
                let spec = version.applied_to(grain.spec.clone());
                source.backup.with_own_images(spec.clone()) == spec
                    && version.services.keys().eq(source.backup.images.keys())
            };
            let since = grain.app.earlier.iter().filter(|it| it.ended >= source.backup.time);
            let known = since.map(|it| &it.version).chain([&replaced]).find(has_images).cloned();
            let pinned = || Version::of(&source.backup.with_own_images(grain.spec.clone()));
            known.or_else(pinned).map(|version| (version, Period::default()))
        }
        None => restored.and_then(|name| writer_of(grain, mark_of(name))),
    };
    let work = change.cluster.operation_of(grain).map(|it| &it.work);
    let is_undo = matches!(work, Some(Work::Update { .. } | Work::Restore { is_undo: true, .. }));
    let is_replaced = writer.as_ref().is_some_and(|(version, _)| !version.is_in(&grain.spec));
    let app = &mut change.grain_mut(id)?.app;
    app.has_postgres = None;
    app.has_foreign_data |= app.architecture.is_some();
    if is_replaced && !app.present.on_trial {
        app.undone = Some(Undone { at, why: None, digests: replaced.digests() });
    }
    writer.map_or(Ok(()), |writer| resume(change, id, writer, mark_of(&before.name), is_undo))
}

/// Records the architecture on which an application has answered.
pub(super) fn record_answer(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let here = change.cluster.owner_of(change.grain(id)?).map(|owner| owner.facts.arch.clone());
    let Grain { spec, app, .. } = change.grain_mut(id)?;
    (app.is_blank, app.has_foreign_data) = (false, false);
    if spec.app().is_some()
        && (app.architecture.is_some() || spec.architecture() != here.as_deref())
    {
        app.architecture = here;
    }
    Ok(())
}

/// Returns the secrets of all known versions of a grain.
pub(super) fn secrets_of(grain: &Grain) -> impl Iterator<Item = &Name> {
    let pending = grain.app.pending.iter().map(|it| &it.version);
    let versions = grain.app.earlier.iter().map(|it| &it.version).chain(pending);
    versions.filter_map(|version| version.secret.as_ref()).chain(&grain.program().secrets)
}

/// Removes those of the secrets that `scrapctl` has made for an application, and that nothing names any more.
pub(super) fn remove_unused_secrets(change: &mut StateChange<'_>, secrets: &[Name]) {
    for name in secrets {
        let hash = name.as_str().rsplit_once('-').map_or("", |(_, hash)| hash);
        let is_made = hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_made
            && !is_named(change.cluster, name)
            && change.cluster.secrets.remove(name).is_some()
        {
            change.touch(Key::Secret(name.clone()));
        }
    }
}

/// Removes stored compose projects, unless another grain or a backup has the same name.
pub(super) fn remove_unused_sources(change: &mut StateChange<'_>, secrets: &[Name]) {
    for name in secrets {
        let cluster = &*change.cluster;
        let backed_up = cluster.series.values().map(|it| &it.record.definition.name);
        let mut needed = backed_up
            .filter_map(source_secret)
            .chain(cluster.grains.values().flat_map(Grain::source_secrets));
        let is_unused = needed.all(|it| it != *name);
        drop(needed);
        if is_unused && change.cluster.secrets.remove(name).is_some() {
            change.touch(Key::Secret(name.clone()));
        }
    }
}

fn is_named(cluster: &Cluster, name: &Name) -> bool {
    let backed_up =
        cluster.series.values().flat_map(|it| &it.record.definition.spec.program().secrets);
    let of_targets = cluster.targets.values().flat_map(|target| target.spec.secrets());
    cluster
        .grains
        .values()
        .flat_map(secrets_of)
        .chain(backed_up)
        .chain(of_targets)
        .any(|it| it == name)
}
