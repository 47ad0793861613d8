//! Completes the definitions of the commands: groups them by task, and adds their examples.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, CommandFactory as _};

use super::{ScrapctlArgs, familiar};

/// One command line in each line. Its first words select the help in which it appears.
pub(super) const EXAMPLES: &str = include_str!("examples.txt");
/// The width of a name in the list of commands, and of the whole list.
const COLUMNS: (usize, usize) = (14, 100);

/// All commands, the everyday ones first.
pub(super) const GROUPS: [(&str, &str); 8] = [
    ("Everyday", "status ls info apply launch logs shell start stop restart update rm ui"),
    ("Work inside a grain", "exec console services push pull forward maintenance"),
    (
        "Define grains",
        "diff get edit explain compose import export rehearse rename clone image template volume secret policy",
    ),
    ("Addresses and names", "network proxy routes"),
    ("Snapshots and backups", "snapshot snapshots files restore undelete backup target orphan"),
    ("Machines and failover", "node doctor cluster migrate failover forecast place rebalance"),
    ("Monitoring", "top events availability notify op audit"),
    ("Access and scripts", "login logout context token wait inventory api completion"),
];

/// The commands on the first screen.
pub(super) const FIRST: [(&str, &str); 14] = [
    ("status", "Show whether everything works, and if not, why"),
    ("ui", "Open the dashboard"),
    ("apply", "Create or change an application: apply -f compose.yaml"),
    ("ls", "List the grains: applications and containers"),
    ("info", "Show one grain"),
    ("logs", "Print its output"),
    ("shell", "Open a shell in it"),
    ("restart", "Restart it; also `start` and `stop`"),
    ("update", "Give it newer images, and roll back if they fail"),
    ("rm", "Move it to the trash"),
    ("proxy", "Give applications host names and HTTPS"),
    ("target", "Choose where backups go"),
    ("backup", "List and restore backups"),
    ("node", "Add and manage machines"),
];

/// Replaces the list of all commands by one that fits a screen.
pub(super) fn with_first_screen(root: Command) -> Command {
    let literal = *root.get_styles().get_literal();
    let list =
        FIRST.map(|(name, about)| format!("  {literal}{name:<9}{literal:#}{about}\n")).concat();
    let all = root.get_subcommands().filter(|it| !it.is_hide_set()).count();
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n\
         All {all} commands and the global options: scrapctl help\n\
         The options of a command: scrapctl help COMMAND"
    ))
}

/// Returns the definition of `scrapctl`.
pub(crate) fn command() -> Command {
    let root = ScrapctlArgs::command().mut_subcommands(|command| complete(command, "scrapctl"));
    let (groups, header) = (groups(&root), *root.get_styles().get_header());
    let options = format!("{header}Global options:{header:#}");
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{options}\n{{options}}{{after-help}}"
    ))
}

fn groups(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let (mut text, width) = (String::new(), COLUMNS.0);
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "{header}{heading}:{header:#}");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let mut about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let aliases: Vec<&str> = command.get_visible_aliases().collect();
            if !aliases.is_empty() {
                let _ = write!(about, " [also: {}]", aliases.join(", "));
            }
            let _ = writeln!(
                text,
                "  {literal}{:<width$}{literal:#}{}",
                command.get_name(),
                wrap(&about)
            );
        }
        text.push('\n');
    }
    text
}

fn wrap(about: &str) -> String {
    let indent = COLUMNS.0 + 2;
    let (mut text, mut column) = (String::new(), indent);
    for word in about.split(' ') {
        if column + word.len() >= COLUMNS.1 {
            let _ = write!(text, "\n{:indent$}", "");
            column = indent;
        } else if !text.is_empty() {
            text.push(' ');
        }
        text.push_str(word);
        column += word.len() + 1;
    }
    text
}

/// Adds the examples of a command and of its subcommands, and `--yes` to removals that ask no question.
fn complete(mut command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        command = command.mut_subcommands(|sub| complete(sub, &path));
    }
    let removes = ["rm", "revoke", "prune"].contains(&command.get_name());
    if removes && command.get_arguments().all(|arg| arg.get_id() != "yes") {
        let yes = Arg::new("yes").short('y').long("yes").action(ArgAction::SetTrue);
        command = command.arg(yes.help("Has no effect: this command asks no question"));
    }
    for (_, short, long) in familiar::IMPLIED.into_iter().filter(|(name, ..)| *name == path) {
        command =
            command.arg(Arg::new(long).short(short).long(long).action(ArgAction::Count).hide(true));
    }
    let examples = examples(&path);
    if examples.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}Examples:\n  {}", examples.join("\n  ")))
}

/// Returns the first examples of a command, such as `scrapctl node add`.
fn examples(path: &str) -> Vec<&'static str> {
    let is_own = |line: &&str| {
        line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    EXAMPLES.lines().filter(is_own).take(4).collect()
}

/// Shows the examples of a command after an argument that it does not know, instead of the advice to put `--` before it.
pub(super) fn with_examples(
    mut error: clap::Error,
    root: &Command,
    words: &[OsString],
) -> clap::Error {
    let (mut command, mut path) = (root, root.get_name().to_owned());
    for word in words {
        if let Some(found) = command.find_subcommand(word) {
            (command, path) = (found, format!("{path} {}", found.get_name()));
        }
    }
    let (is_leaf, examples) = (!command.has_subcommands(), examples(&path));
    if error.kind() == ErrorKind::UnknownArgument && is_leaf && !examples.is_empty() {
        let hint = format!("for example:\n    {}", examples.join("\n    "));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}
