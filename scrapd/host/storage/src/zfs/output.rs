//! Parses the output of `zfs` and `zpool`: tables and error messages. Does not use exit codes, because they differ
//! between versions.

use std::collections::BTreeMap;
use std::str::FromStr;

use scrap_zfs::ZfsFailure;

use super::Result;
use crate::datasets::Cause;

/// Converts an error message to a cause. `pool` is the name to report if the pool is missing.
pub(super) fn parse_error(program: &str, message: &str, pool: &str) -> Cause {
    if let Ok(failure) = serde_json::from_str(message) {
        return cause_of(failure);
    }
    let lower = message.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
    let text = first_lines(message);
    if has(&["no such pool"]) {
        return Cause::PoolMissing { pool: pool.to_owned() };
    }
    if has(&["suspended"]) {
        return Cause::Suspended(text);
    }
    if has(&[
        "pool is read-only",
        "read-only pool",
        "read-only file system",
        "one or more devices is read only",
    ]) {
        return Cause::ReadOnly(text);
    }
    if has(&["permission denied", "operation not permitted", "insufficient privilege", "superuser"])
    {
        return Cause::Permission(text);
    }
    // The last one is the reason for which a reservation cannot be set.
    if has(&["out of space", "quota exceeded", "no space left", "greater than available space"]) {
        return Cause::NoSpace;
    }
    if has(&["dependent clone", "being held"]) {
        return Cause::Held(text);
    }
    if has(&["has been modified", "most recent snapshot of"]) {
        // The caller adds the snapshots to the error.
        return Cause::Diverged { newest: None, from: None };
    }
    if has(&["is busy", "target is busy", "resource busy", "device busy"]) {
        let hint = "if processes have files in it open, end them (`fuser -m` lists them)";
        return Cause::Busy(format!("{text}; {hint}"));
    }
    if has(&["does not exist", "could not find any snapshots"]) {
        return Cause::Missing;
    }
    if has(&["already exists"]) {
        return Cause::Exists;
    }
    if has(&[
        "invalid stream",
        "invalid backup stream",
        "checksum mismatch",
        "incomplete stream",
        "failed to read from stream",
        "bad magic",
    ]) {
        return Cause::BadStream(text);
    }
    Cause::program(program, text)
}

fn cause_of(failure: ZfsFailure) -> Cause {
    match failure {
        ZfsFailure::Missing => Cause::Missing,
        ZfsFailure::Exists => Cause::Exists,
        ZfsFailure::Held(text) => Cause::Held(text),
        ZfsFailure::Busy(text) => Cause::Busy(text),
        ZfsFailure::Suspended(text) => Cause::Suspended(text),
        ZfsFailure::ReadOnly(text) => Cause::ReadOnly(text),
        ZfsFailure::Denied(text) => Cause::Permission(text),
        ZfsFailure::NoSpace => Cause::NoSpace,
        ZfsFailure::Diverged => Cause::Diverged { newest: None, from: None },
        ZfsFailure::BadStream(text) => Cause::BadStream(text),
        ZfsFailure::Other(message) => Cause::program("scrap-zfs", message),
    }
}

/// Joins the lines before the usage text.
fn first_lines(message: &str) -> String {
    let lines = message.lines().take_while(|line| !line.starts_with("usage:")).take(4);
    let lines: Vec<&str> = lines.map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() { "no error message".to_owned() } else { lines.join(" ") }
}

/// Value in one row of `zfs get -Hp -o name,property,value,source`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PropertyValue {
    pub(super) value: String,
    /// Whether it is set on this dataset itself, and not inherited.
    pub(super) is_local: bool,
    /// Whether ZFS determines it, such as `used`.
    pub(super) is_computed: bool,
}

/// Properties by the name of their dataset or snapshot.
pub(super) type PropertyTable = BTreeMap<String, BTreeMap<String, PropertyValue>>;

/// Returns properties by dataset. Skips lines that are not rows, such as the second line of a foreign value.
pub(super) fn parse_properties(out: &str) -> PropertyTable {
    let mut all = PropertyTable::new();
    for line in out.lines() {
        let mut parts = line.split('\t');
        let (Some(name), Some(property), Some(value), Some(source), None) =
            (parts.next(), parts.next(), parts.next(), parts.next(), parts.next())
        else {
            continue;
        };
        let is_local = matches!(source, "local" | "received" | "-");
        let value = PropertyValue { value: value.to_owned(), is_local, is_computed: source == "-" };
        all.entry(name.to_owned()).or_default().insert(property.to_owned(), value);
    }
    all
}

/// Parses a number. Returns `None` for `-` and `none`, which mean that there is no value.
pub(super) fn parse_number(text: &str) -> Option<u64> {
    text.parse().ok()
}

/// Parses the output of a command. `expected` names the kind of value for the error.
pub(super) fn parse_value<T: FromStr>(command: &str, out: &str, expected: &str) -> Result<T> {
    out.parse().map_err(|_| Cause::program(command, format!("`{out}` is not {expected}")))
}

/// Returns the number of bytes that `zfs send -nvP` announces.
pub(super) fn parse_estimate(out: &str) -> Option<u64> {
    out.lines().rev().find_map(|line| line.strip_prefix("size")?.trim().parse().ok())
}

/// Returns the guids of a resume token from the output of `zfs send -nvP -t`: where the stream begins, and its
/// snapshot.
pub(super) fn parse_token_guids(out: &str) -> (Option<u64>, Option<u64>) {
    let find = |name: &str| {
        out.lines().find_map(|line| {
            let (key, value) = line.trim().split_once(" = ")?;
            let digits = value.strip_prefix("0x")?;
            (key == name).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
        })
    };
    (find("fromguid"), find("toguid"))
}

#[cfg(test)]
mod tests;
