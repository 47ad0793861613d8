//! Writes the results of commands to stdout.

use std::fmt::Display;
use std::io::Write as _;

/// Writes a line to stdout. Ignores a closed pipe.
pub(crate) fn print_line(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
