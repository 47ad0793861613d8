//! Accepts commands that people know from Docker and Incus, or names the one that does their work.

use std::ffi::OsString;

use clap::error::ErrorKind;

/// Commands that mean the same as one of ours.
pub(super) const SAME: [(&str, &str); 10] = [
    ("version", "--version"),
    ("nodes", "node ls"),
    ("images", "image ls"),
    ("networks", "network ls"),
    ("volumes", "volume ls"),
    ("backups", "backup ls"),
    ("dashboard", "ui"),
    ("stats", "top"),
    ("cluster list", "node ls"),
    ("compose ps", "ls"),
];

/// Options that ask for what our command always does.
pub(super) const IMPLIED: [(&str, char, &str); 3] = [
    ("scrapctl ls", 'a', "all"),
    ("scrapctl exec", 'i', "interactive"),
    ("scrapctl compose check", 'f', "file"),
];

/// Commands whose arguments or effects differ from ours, with a hint.
pub(super) const SIMILAR: [(&[&str], &str); 17] = [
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
        &["compose logs"],
        "`scrapctl logs GRAIN` prints the output of an application, with `--service NAME` of one service",
    ),
    (
        &["compose exec"],
        "`scrapctl exec GRAIN --service NAME -- PROGRAM` runs a program in a service",
    ),
    (
        &["compose start", "compose stop", "compose restart"],
        "leave out `compose`, as in `scrapctl restart GRAIN`, and add `--service NAME` for one service",
    ),
    (
        &["compose config"],
        "`scrapctl compose check compose.yaml` checks a project, and `scrapctl diff -f compose.yaml` shows what it would change",
    ),
    (&["compose pull"], PULL),
    (
        &["rollback"],
        "`scrapctl update GRAIN --undo` undoes an update, and `scrapctl restore GRAIN SNAPSHOT` resets the data",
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

const PULL: &str = "`scrapctl update GRAIN` pulls newer images and runs them. `apply` and `launch` pull what they need";

/// Commands of ours that users call with only an image or a grain, as in `pull nginx`, with a hint.
const WITH_A_NAME: [(&str, &str); 2] =
    [("pull", PULL), ("status", "`scrapctl info GRAIN` shows the state of one grain")];

/// Replaces a familiar command at the beginning of a command line.
pub(super) fn translate(mut words: Vec<OsString>) -> Result<Vec<OsString>, clap::Error> {
    let unknown = |command: &str, hint: &str| {
        let message = format!("there is no command `{command}`\n  tip: {hint}\n");
        Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message))
    };
    // Docker expects the files before the command.
    while let [_, compose, option, _, rest @ ..] = words.as_slice()
        && compose == "compose"
        && option == "-f"
        && rest.iter().step_by(2).any(|word| word != "-f")
    {
        let file: Vec<_> = words.drain(2..4).collect();
        words.extend(file);
    }
    if let [_, command, name] = words.as_slice()
        && let Some(name) = name.to_str().filter(|it| !it.starts_with('-') && !it.contains(":/"))
        && let Some((command, hint)) = WITH_A_NAME.iter().find(|it| command == it.0)
    {
        return unknown(&format!("{command} {name}"), hint);
    }
    let begins = |command: &str| {
        command
            .split(' ')
            .enumerate()
            .all(|(at, it)| words.get(at + 1).is_some_and(|word| word == it))
    };
    for (commands, hint) in SIMILAR {
        if let Some(command) = commands.iter().find(|command| begins(command)) {
            return unknown(command, hint);
        }
    }
    if let Some((command, ours)) = SAME.into_iter().find(|(command, _)| begins(command)) {
        words.splice(1..=command.split(' ').count(), ours.split(' ').map(OsString::from));
    }
    Ok(words)
}
