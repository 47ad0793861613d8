//! Assesses the health of a disk from the reports of ZFS and SMART.
//!
//! **Invariant:** a disk is good only with a current result of SMART.

use scrap_schema::node::{DiskFacts, DiskHealth, PoolMember, Smart};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::state::rules::count;

/// How long new defects make a disk a failing one. Many disks work for years with defects that do not grow.
const NEW_FOR: Span = Span::from_secs(14 * 24 * 3600);
/// How long the result of a disk that sleeps is current.
const CURRENT_FOR: Span = Span::from_secs(7 * 24 * 3600);

/// Completes a disk that was `found` with the `earlier` facts of the node, and with the end of a `query` of SMART.
#[must_use]
pub fn assess(
    found: DiskFacts,
    earlier: &[DiskFacts],
    query: Option<Result<Smart, String>>,
    now: Timestamp,
) -> DiskFacts {
    let mut disk = continued(found, earlier);
    match query {
        Some(Ok(smart)) => {
            (disk.smart, disk.smart_error) = (Some(with_growth(smart, disk.smart.as_ref())), None)
        }
        Some(Err(why)) => disk.smart_error = Some(why),
        None if disk.smart.as_ref().is_none_or(|it| now.since(it.checked) > CURRENT_FOR) => {
            disk.smart_error
                .get_or_insert_with(|| "it is read when the disk is next used".to_owned());
        }
        None => (),
    }
    disk.problems = disk.member.iter().flat_map(zfs_problems).collect();
    if let Some(smart) = &disk.smart {
        disk.model = smart.model.clone().or(disk.model);
        disk.serial = smart.serial.clone().or(disk.serial);
        disk.problems.extend(smart.warnings.iter().map(|it| format!("SMART reports {it}")));
        if smart.pending > Some(0) || smart.grown.is_some_and(|at| now.since(at) < NEW_FOR) {
            disk.problems
                .extend(describe_defects(smart).map(|it| format!("SMART reports defects ({it})")));
        }
    }
    disk.health = match (disk.problems.is_empty(), &disk.smart_error) {
        (false, _) => DiskHealth::Failing,
        (true, None) => DiskHealth::Good,
        (true, Some(_)) => DiskHealth::Unknown,
    };
    disk
}

/// Keeps the last result of SMART. A disk that is gone also keeps its label, which a person needs to pull the right one.
fn continued(found: DiskFacts, earlier: &[DiskFacts]) -> DiskFacts {
    let lost = found.member.as_ref().filter(|it| !it.is_open());
    let is_same = |old: &&DiskFacts| match lost {
        Some(lost) => old.member.as_ref().is_some_and(|it| it.guid == lost.guid),
        None => old.id == found.id,
    };
    match (earlier.iter().find(is_same).cloned(), lost) {
        (None, _) => found,
        (Some(old), None) => DiskFacts { smart: old.smart, smart_error: old.smart_error, ..found },
        (Some(old), Some(_)) => {
            DiskFacts { path: found.path, member: found.member, replacement: None, ..old }
        }
    }
}

/// The defects in the first result can be years old, so they do not count as new.
fn with_growth(smart: Smart, previous: Option<&Smart>) -> Smart {
    let previous = previous.filter(|it| it.serial == smart.serial);
    let has_grown = previous.is_some_and(|old| {
        let pairs =
            [old.reallocated.zip(smart.reallocated), old.uncorrectable.zip(smart.uncorrectable)];
        pairs.into_iter().flatten().any(|(old, new)| old < new)
    });
    let grown = if has_grown { Some(smart.checked) } else { previous.and_then(|it| it.grown) };
    Smart { grown, ..smart }
}

fn zfs_problems(member: &PoolMember) -> Vec<String> {
    let has_failed = !member.is_open() || member.state == "DEGRADED";
    let state = has_failed.then(|| format!("its state in ZFS is {}", member.state));
    let errors = member.errors().into_iter().filter(|(_, number)| *number > 0);
    let errors = Vec::from_iter(errors.map(|(kind, number)| {
        count(usize::try_from(number).unwrap_or(usize::MAX), &format!("{kind} error"))
    }));
    let errors = (!errors.is_empty()).then(|| format!("ZFS counts {}", errors.join(" and ")));
    state.into_iter().chain(errors).collect()
}

/// Lists the defects of a disk, if it has any.
pub(crate) fn describe_defects(smart: &Smart) -> Option<String> {
    let defects = smart.defects().filter(|(_, number)| *number > 0);
    defects
        .map(|(kind, number)| format!("{number} {kind}"))
        .reduce(|all, next| format!("{all}, {next}"))
}

#[cfg(test)]
mod tests {
    use DiskHealth::{Failing, Good, Unknown};

    use super::*;

    /// A day, and the reallocated and pending sectors if a query has ended.
    type Reading = (i64, Option<Result<(u64, u64), ()>>);

    fn health_after(readings: &[Reading]) -> DiskHealth {
        let mut disk = DiskFacts::default();
        for (day, query) in readings {
            let checked = Timestamp(day.saturating_mul(86_400_000));
            let smart = |(reallocated, pending)| Smart {
                checked,
                reallocated: Some(reallocated),
                pending: Some(pending),
                ..Smart::default()
            };
            let query = query.map(|it| it.map(smart).map_err(|()| "it hangs".to_owned()));
            disk = assess(DiskFacts::default(), &[disk], query, checked);
        }
        disk.health
    }

    #[test]
    fn health_follows_from_the_growth_of_defects_and_the_age_of_the_result() {
        let read = |day, reallocated, pending| (day, Some(Ok((reallocated, pending))));
        let cases: [(&[Reading], _); 11] = [
            (&[(0, None)], Unknown),
            (&[read(0, 300, 0)], Good),
            (&[read(0, 0, 1), read(99, 0, 1)], Failing),
            (&[read(0, 0, 1), read(1, 0, 0)], Good),
            (&[read(0, 3, 0), read(1, 4, 0), read(14, 4, 0)], Failing),
            (&[read(0, 3, 0), read(1, 4, 0), read(15, 4, 0)], Good),
            (&[read(0, 3, 0), (1, Some(Err(()))), read(2, 4, 0)], Failing),
            (&[read(0, 0, 1), (1, Some(Err(())))], Failing),
            (&[read(0, 0, 0), (1, Some(Err(()))), (2, None)], Unknown),
            (&[read(0, 0, 0), (7, None)], Good),
            (&[read(0, 0, 0), (8, None)], Unknown),
        ];
        for (readings, expected) in cases {
            assert_eq!(health_after(readings), expected, "{readings:?}");
        }
    }

    #[test]
    fn lost_disk_keeps_its_serial_number() {
        let disk = |guid: &str, state: &str, serial: Option<&str>| DiskFacts {
            path: "/dev/sdb".to_owned(),
            serial: serial.map(str::to_owned),
            member: Some(PoolMember {
                guid: guid.to_owned(),
                state: state.to_owned(),
                ..PoolMember::default()
            }),
            ..DiskFacts::default()
        };
        let earlier = [disk("1", "ONLINE", Some("A")), disk("2", "ONLINE", Some("B"))];
        let lost = assess(disk("2", "UNAVAIL", None), &earlier, None, Timestamp(0));
        assert_eq!(lost.label(), "disk with serial number B");
        assert_eq!(lost.problems, ["its state in ZFS is UNAVAIL"]);
    }
}
