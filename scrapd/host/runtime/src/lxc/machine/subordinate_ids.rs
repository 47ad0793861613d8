//! Checks that `/etc/subuid` and `/etc/subgid` assign the ids of a grain to root, so that no other program uses them.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;

use scrap_host_os::ids::IdRange;

use crate::RuntimeCause;
use crate::keepers::io_cause;

/// The ids that the installation assigns to root.
const INSTALLED: Range<u64> = 601_000_000..1_001_000_000;
/// The lower ids, which clusters use that version 0.1.5 or earlier has formed.
const OF_OLD_CLUSTERS: Range<u64> = 1_000_000..INSTALLED.start;

/// Checks that these ids may be used for a grain.
pub(in crate::lxc) fn check_ids(ids: IdRange) -> Result<(), RuntimeCause> {
    check_file(Path::new("/etc/subuid"), "user ids", ids)?;
    check_file(Path::new("/etc/subgid"), "group ids", ids)
}

/// Adds the range of old clusters if the grain needs it and it is free. The installation cannot do this, because it
/// happens before the machine joins a cluster.
fn check_file(path: &Path, kind: &str, ids: IdRange) -> Result<(), RuntimeCause> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<_> = text.lines().filter_map(parse_line).collect();
    let root_has = |ids: &Range<u64>| lines.iter().any(|(is_root, it)| *is_root && covers(it, ids));
    let (base, count) = (u64::from(ids.base), u64::from(ids.count));
    let needed = base..base + count;
    if root_has(&needed) {
        return Ok(());
    }
    let Range { start, end } = OF_OLD_CLUSTERS;
    let is_taken = lines.iter().any(|(is_root, it)| !is_root && it.start < end && start < it.end);
    if covers(&OF_OLD_CLUSTERS, &needed) && root_has(&INSTALLED) && !is_taken {
        let separator = if text.ends_with('\n') { "" } else { "\n" };
        let line = format!("{separator}root:{start}:{}\n", end - start);
        let added = OpenOptions::new()
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(line.as_bytes()));
        return added.map_err(|error| io_cause(format!("cannot write {}", path.display()), error));
    }
    Err(RuntimeCause::NotReady {
        what: format!("{} does not assign the {count} {kind} from {base} to root", path.display()),
        hint: format!("add the line `root:{base}:{count}` to it, or a larger range for all grains"),
    })
}

/// Parses `owner:first:count`. Returns whether root is the owner, and the ids.
fn parse_line(line: &str) -> Option<(bool, Range<u64>)> {
    let mut words = line.trim().split(':');
    let owner = words.next().filter(|owner| !owner.starts_with('#'))?;
    let (first, count): (u64, u64) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some((matches!(owner, "root" | "0"), first..first.saturating_add(count)))
}

fn covers(outer: &Range<u64>, inner: &Range<u64>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_accepted_if_root_has_them_or_can_get_those_of_an_old_cluster() {
        let (old, new) = (1_000_000, 610_000_000);
        for (text, base, added) in [
            ("root:1000000:65536\n", old, Some("")),
            ("ana:100000:65536\n0:900000:1000000", old, Some("")),
            ("root:1000000:18446744073709551615\n", old, Some("")),
            ("root:1000000:1000000000\n", new, Some("")),
            ("root:601000000:400000000\n", new, Some("")),
            ("root:601000000:400000000\n", old, Some("root:1000000:600000000\n")),
            ("ana:100000:65536\nroot:601000000:400000000", old, Some("\nroot:1000000:600000000\n")),
            ("ana:999999:65536\nroot:601000000:400000000\n", old, None),
            ("root:601000000:400000000\n", 70_000, None),
            ("root:1000000:65535\n", old, None),
            ("root:1000001:65536\n", old, None),
            ("ana:1000000:65536\n", old, None),
            ("root:x:y\n", old, None),
            ("", old, None),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, text).unwrap();
            for _ in 0..2 {
                let result = check_file(file.path(), "ids", IdRange { base, count: 65_536 });
                assert_eq!(result.is_ok(), added.is_some(), "{text:?} {base}");
                assert_eq!(
                    fs::read_to_string(&file).unwrap(),
                    [text, added.unwrap_or("")].concat()
                );
            }
        }
    }
}
