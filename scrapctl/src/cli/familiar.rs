//! Accepts commands that people know from Docker and Incus, or names the one that does their work.

use std::ffi::OsString;

use clap::error::ErrorKind;

/// Commands that mean the same as one of ours.
pub(super) const SAME: [(&str, &str); 8] = [
    ("version", "--version"),
    ("nodes", "node ls"),
    ("images", "image ls"),
    ("networks", "network ls"),
    ("volumes", "volume ls"),
    ("stats", "top"),
    ("cluster list", "node ls"),
    ("compose ps", "ls"),
];

/// Options that ask for what our command always does.
pub(super) const IMPLIED: [(&str, char, &str); 2] =
    [("scrapctl ls", 'a', "all"), ("scrapctl exec", 'i', "interactive")];

/// Commands whose arguments or effects differ from ours, with a hint.
pub(super) const SIMILAR: [(&[&str], &str); 11] = [
    (
        &["run"],
        "`scrapctl launch --image IMAGE NAME -p PORT` runs an image. Write `--volume` for `-v`",
    ),
    (
        &["create"],
        "`scrapctl launch TEMPLATE NAME --stopped` creates a grain, and `scrapctl apply -f FILE` the objects of a manifest",
    ),
    (&["up", "compose up"], "`scrapctl apply -f compose.yaml` creates or changes an application"),
    (
        &["down", "compose down"],
        "`scrapctl stop GRAIN` stops an application, and `scrapctl rm GRAIN` moves it to the trash with its data",
    ),
    (
        &["cp", "file"],
        "`scrapctl push FILE GRAIN:PATH` copies into a grain, and `scrapctl pull GRAIN:PATH FILE` out of it",
    ),
    (&["copy"], "`scrapctl clone GRAIN NEW` creates a grain with the data of another one"),
    (&["kill"], "`scrapctl stop GRAIN` kills a grain that does not stop in time"),
    (
        &["attach"],
        "`scrapctl console GRAIN` attaches to the console, and `scrapctl logs GRAIN -f` follows the output",
    ),
    (&["config"], "`scrapctl edit grain GRAIN` changes a grain"),
    (&["remote"], "`scrapctl context ls` lists the clusters that you can connect to"),
    (
        &["init", "join"],
        "`scrapd init` creates a cluster, and `scrapctl node add NAME` prints the command that joins a machine",
    ),
];

/// Replaces a familiar command at the beginning of a command line.
pub(super) fn translate(mut words: Vec<OsString>) -> Result<Vec<OsString>, clap::Error> {
    let begins = |command: &str| {
        command
            .split(' ')
            .enumerate()
            .all(|(at, it)| words.get(at + 1).is_some_and(|word| word == it))
    };
    for (commands, hint) in SIMILAR {
        if let Some(command) = commands.iter().find(|command| begins(command)) {
            let message = format!("there is no command `{command}`\n  tip: {hint}\n");
            return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message));
        }
    }
    if let Some((command, ours)) = SAME.into_iter().find(|(command, _)| begins(command)) {
        words.splice(1..=command.split(' ').count(), ours.split(' ').map(OsString::from));
    }
    Ok(words)
}
