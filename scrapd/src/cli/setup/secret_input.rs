//! Reads passphrases and recovery keys: from the terminal without showing them, or line by line from stdin.

use std::fs::File;
use std::io::IsTerminal as _;

use anyhow::Context as _;
use scrap_host::os::terminal::read_hidden;

use super::refusal::usage;

/// A thief can try passphrases without a limit.
const LENGTH_MIN: usize = 12;

/// Returns the next secret, and whether a person has typed it.
fn read_from_any(prompt: &str) -> anyhow::Result<(String, bool)> {
    let (stdin, mut line) = (std::io::stdin(), String::new());
    if !stdin.is_terminal() {
        stdin.read_line(&mut line).context("cannot read from stdin")?;
    }
    // A pipe can have ended with the invitation.
    let terminal = line.is_empty().then(|| File::options().read(true).write(true).open("/dev/tty"));
    let is_typed = terminal.is_some();
    if let Some(terminal) = terminal {
        let missing = |_| {
            usage(
                format!("there is no input for `{prompt}`"),
                "run this command in a terminal, or write the line to its stdin",
            )
        };
        line = read_hidden(&terminal.map_err(missing)?, prompt)
            .context("cannot read from the terminal")?;
    }
    Ok((line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned(), is_typed))
}

pub(in crate::cli) fn read(prompt: &str) -> anyhow::Result<String> {
    read_from_any(prompt).map(|(text, _)| text)
}

/// Reads a passphrase. A person has to type it twice.
pub(super) fn read_new_passphrase() -> anyhow::Result<String> {
    let (passphrase, is_typed) = read_from_any("New passphrase")?;
    if passphrase.chars().count() < LENGTH_MIN {
        let what =
            format!("the passphrase has fewer than {LENGTH_MIN} characters; nothing was changed");
        return Err(usage(what, "repeat the command with a longer one, such as five random words"));
    }
    if is_typed && read("Repeat it")? != passphrase {
        return Err(usage("the two passphrases differ; nothing was changed", "repeat the command"));
    }
    Ok(passphrase)
}
