//! Records the verifications of a target, and the damage that nodes find.

use scrap_schema::backup::{BackupError, Verification};
use scrap_schema::codes::EventCode;
use scrap_schema::id::Name;

use super::failures::{READ_RETRY, count_failure};
use crate::apply::change::{EventSubject, StateChange};
use crate::state::cluster::{Outcome, TargetState, Task};
use crate::state::refusal::Refusal;

/// Returns the results for a disk, or for a target without disks. Creates them if there are none.
fn results<'a>(target: &'a mut TargetState, disk: Option<&Name>) -> Option<&'a mut Verification> {
    if target.verifications.iter().all(|it| it.disk.as_ref() != disk) {
        target.verifications.push(Verification { disk: disk.cloned(), ..Verification::default() });
    }
    target.verifications.iter_mut().find(|it| it.disk.as_ref() == disk)
}

pub(super) fn request(change: &mut StateChange<'_>, name: &Name) -> Result<Outcome, Refusal> {
    if change.target(name)?.lacks_disk() {
        let why = format!("no disk of target {name} is plugged in");
        return Err(Refusal::Impossible { why, hint: "plug in the disk to verify".to_owned() });
    }
    change.target_mut(name)?.verify_requested = Some(change.index);
    // A repair can have changed the backups.
    change.retry_target(name)?;
    Ok(Outcome::Done)
}

/// Returns the task of the next verification.
pub(super) fn task(target: &TargetState) -> Task {
    let reads_all = target.verify_requested.is_some()
        || target.damage().is_some()
        || target.spec.restic.is_none();
    Task::Verify { part: (!reads_all).then(|| target.verification().map_or(0, |it| it.parts)) }
}

/// Records damage that a restore or a prune has found. A verification of all data follows, because a disk that was
/// unmounted in between causes the same errors.
pub(super) fn report_damage(
    change: &mut StateChange<'_>,
    name: &Name,
    disk: Option<&Name>,
    error: &BackupError,
) -> Result<Outcome, Refusal> {
    let target = change.target(name)?;
    if target.disk_name() != disk || target.damage().is_some() {
        return Ok(Outcome::Unchanged);
    }
    record_damage(change, name, Some(error))?;
    change.target_mut(name)?.verify_requested = Some(change.index);
    Ok(Outcome::Done)
}

/// Records the end of a verification: the damage that it has found and whether the server has deleted its test
/// snapshot, or why it could not run.
pub(super) fn record_result(
    change: &mut StateChange<'_>,
    name: &Name,
    (job, part): (u64, Option<u32>),
    result: Result<(Option<&BackupError>, bool), &BackupError>,
) -> Result<(), Refusal> {
    let at = change.at;
    let target = change.target_mut(name)?;
    target.verify_requested.take_if(|requested| *requested < job);
    // The maintenance ends with the message that the disk can be unplugged.
    target.needs_maintenance |= target.disk.is_some();
    // The scrub of a disk that was unplugged continues when it is back.
    if target.lacks_disk() {
        return Ok(());
    }
    let disk = target.disk_name().cloned();
    let Some(results) = results(target, disk.as_ref()) else { return Ok(()) };
    match result {
        Ok((damage, erasable)) => {
            (results.at, results.failure, results.erasable) = (Some(at), None, erasable);
            results.parts = results.parts.wrapping_add(u32::from(part.is_some()));
            if damage.is_some() || part.is_none() {
                record_damage(change, name, damage)?;
            }
        }
        Err(error) => {
            if count_failure(&mut results.failure, error, at, READ_RETRY) {
                let message = format!("target {name} cannot be verified: {error}");
                change.emit_warning(EventCode::TargetFailed, EventSubject::target(name), message);
            }
        }
    }
    Ok(())
}

/// Sets or clears the damage of a target, with an event if this is news.
fn record_damage(
    change: &mut StateChange<'_>,
    name: &Name,
    damage: Option<&BackupError>,
) -> Result<(), Refusal> {
    let at = change.at;
    let target = change.target_mut(name)?;
    let disk = target.disk_name().cloned();
    let Some(results) = results(target, disk.as_ref()) else { return Ok(()) };
    let before = std::mem::replace(&mut results.damage, damage.cloned());
    let what =
        disk.map_or_else(|| format!("target {name}"), |it| format!("disk {it} of target {name}"));
    match (before, damage) {
        (None, Some(damage)) => {
            let message = format!("{what} is damaged: {damage}");
            change.emit_warning(EventCode::TargetDamaged, EventSubject::target(name), message);
        }
        (Some(_), None) => {
            let message = format!("the verification of {what} has found no more damage");
            change.emit_info(EventCode::TargetRepaired, EventSubject::target(name), message);
            change.retry_target(name)?;
            for id in change.series_ids(name) {
                let failure = change.series_mut(name, id).and_then(|it| it.test_failure.as_mut());
                failure.into_iter().for_each(|failure| failure.retry_at = at);
            }
        }
        (None, None) | (Some(_), Some(_)) => (),
    }
    Ok(())
}
