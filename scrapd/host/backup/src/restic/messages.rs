//! Turns what restic prints to stderr into one error, and detects when its further attempts are useless.

use std::collections::VecDeque;

use super::output;
use crate::error::{Result, TargetError, TargetErrorKind};

/// Number of its last messages that an error contains, and the maximum length of each.
const MESSAGES: (usize, usize) = (3, 300);
/// The pauses of restic double. One of this many seconds follows about a minute of failed attempts.
const LONG_PAUSE_SECS: u32 = 30;

/// The last lines on stderr.
pub(super) struct Messages<'a> {
    last: VecDeque<String>,
    /// A secret that must not appear in errors.
    hidden: Option<&'a str>,
    /// The first message about damaged data. It is the cause of the others.
    damage: Option<String>,
}

impl<'a> Messages<'a> {
    pub(super) fn new(hidden: Option<&'a str>) -> Self {
        Self { last: VecDeque::new(), hidden, damage: None }
    }

    /// Returns an error if restic repeats a request that cannot succeed. It would do so for a quarter of an hour.
    pub(super) fn add(&mut self, line: &str) -> Result<()> {
        let mut message = output::message(line);
        if let Some(hidden) = self.hidden.filter(|hidden| !hidden.is_empty()) {
            message = message.replace(hidden, "***");
        }
        let message = shorten_ids(&message);
        // Old versions print a stack trace after an unexpected error.
        let is_trace = line.starts_with('\t')
            || ["github.com/", "main.", "runtime.", "golang.org/"]
                .iter()
                .any(|it| line.starts_with(it));
        if is_trace || message.is_empty() || self.last.contains(&message) {
            return Ok(());
        }
        let shorten = |text: &str| text.chars().take(MESSAGES.1).collect::<String>();
        let retry = message.split_once("retrying after ");
        if is_missing_data(&message) || retry.is_none() && is_damage(&message) {
            self.damage.get_or_insert_with(|| shorten(&message));
        }
        if let Some((request, rest)) = retry {
            // The messages of all attempts differ only in the names of files and in the pauses.
            let (pause, cause) = rest.split_once(": ").unwrap_or(("", rest));
            self.last = VecDeque::from([shorten(cause)]);
            let error = self.error();
            let is_final = match error.kind {
                TargetErrorKind::Full
                | TargetErrorKind::ReadOnly
                | TargetErrorKind::LoginRejected
                | TargetErrorKind::UnknownHost
                | TargetErrorKind::Damaged => true,
                // The first request of each command reads the configuration, so no work is lost.
                kind => {
                    is_long(pause)
                        || kind == TargetErrorKind::Unreachable && request.contains("<config/")
                }
            };
            return if is_final { Err(error) } else { Ok(()) };
        }
        // The first message is usually the cause of the others.
        if self.last.len() > MESSAGES.0 {
            self.last.remove(1);
        }
        self.last.push_back(shorten(&message));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    pub(super) fn text(&self) -> String {
        let lines = self.last.iter().map(|line| line.trim_start_matches("Fatal: "));
        lines.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn error(&self) -> TargetError {
        if let Some(damage) = &self.damage {
            let damage = damage.trim_start_matches("Fatal: ").trim_start_matches("ignoring ");
            // A power cut can leave a damaged lock, which affects no backup.
            let is_lock = damage.contains("<lock/");
            let kind = if is_lock { TargetErrorKind::Locked } else { TargetErrorKind::Damaged };
            return kind.error(format!("restic: {damage}"));
        }
        let text = self.text();
        let kind = match TargetErrorKind::of(&text) {
            // `restic check` also ends with this message if it has lost its connection.
            TargetErrorKind::Other if text.contains("contains errors") => TargetErrorKind::Damaged,
            kind => kind,
        };
        kind.error(format!("restic: {text}"))
    }
}

/// Returns whether a message states that stored data differ from their checksum, or that the index lacks them.
fn is_damage(message: &str) -> bool {
    const SYMPTOMS: [&str; 7] = [
        "ciphertext verification failed",
        "Pack ID does not match",
        "invalid data returned",
        "not found in repository",
        "not found in index",
        "unexpected file size",
        "file is too short",
    ];
    SYMPTOMS.iter().any(|symptom| message.contains(symptom))
}

/// Returns whether a message states that a file with data does not exist.
fn is_missing_data(message: &str) -> bool {
    (message.starts_with("Load(<data/") || message.starts_with("pack "))
        && ["no such file", "does not exist"].iter().any(|it| message.contains(it))
}

/// Returns whether a pause such as `552.3ms`, `31.5s` or `1m2s` is a long one.
fn is_long(pause: &str) -> bool {
    let seconds = pause.split(['.', 's']).next().and_then(|digits| digits.parse::<u32>().ok());
    !pause.ends_with("ms") && (pause.contains('m') || seconds >= Some(LONG_PAUSE_SECS))
}

/// Shortens the names of files in the repository, which have 64 digits.
fn shorten_ids(message: &str) -> String {
    let mut digits = 0;
    let is_shown = |it: &char| {
        digits = if it.is_ascii_hexdigit() { digits + 1 } else { 0 };
        digits <= 16
    };
    message.chars().filter(is_shown).collect()
}

#[cfg(test)]
mod tests {
    use super::TargetErrorKind as Kind;
    use super::*;

    #[test]
    fn restic_is_ended_when_further_attempts_are_useless() {
        let refused = "dial tcp 127.0.0.1:8000: connect: connection refused";
        for (request, pause, cause, expected) in [
            ("Stat(<config/>)", "640.7ms", refused, Some(Kind::Unreachable)),
            ("Save(<data/c2b0>)", "640.7ms", refused, None),
            ("Save(<data/c2b0>)", "29.9s", refused, None),
            ("Save(<data/c2b0>)", "31.5s", refused, Some(Kind::Unreachable)),
            ("Load(<data/c2b0>, 9, 0)", "1m2.5s", "502 Bad Gateway", Some(Kind::Other)),
            ("Save(<data/c2b0>)", "1s", "no space left on device", Some(Kind::Full)),
            ("Load(<data/c2b0>, 9, 0)", "1s", "no such file or directory", Some(Kind::Damaged)),
            ("Load(<lock/c2b0>, 0, 0)", "1s", "no such file or directory", None),
        ] {
            let line = format!("{request} returned error, retrying after {pause}: {cause}");
            let ended = Messages::new(None).add(&line).err().map(|error| error.kind);
            assert_eq!(ended, expected, "{line}");
        }
    }

    #[test]
    fn damage_is_told_from_a_lost_connection() {
        let (end, other) = ("Fatal: repository contains errors", "error for tree 4f2a:");
        for (lines, expected) in [
            (
                vec![other, "ignoring error for /a: ciphertext verification failed", "1", "2", "3"],
                Kind::Damaged,
            ),
            (vec!["pack c2b0: does not exist", end], Kind::Damaged),
            (vec![other, end], Kind::Damaged),
            (vec!["Fatal: load <lock/c2b0>: invalid data returned"], Kind::Locked),
            (vec!["ssh command exited: exit status 255", end], Kind::Unreachable),
        ] {
            let mut messages = Messages::new(None);
            lines.iter().for_each(|line| messages.add(line).unwrap());
            assert_eq!(messages.error().kind, expected, "{lines:?}");
        }
    }
}
