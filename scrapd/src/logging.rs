//! Sets up the daemon's log and its panic report, and stores a copy of the log that the API can show.
//!
//! **Invariant:** a panic in any thread ends the process.
//!
//! **Never:** write to stdout.

use std::io::{self, IsTerminal as _, Write};
use std::panic;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use scrap_host::runtime::log::LogWriter;
use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// The log of the daemon on stderr.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// The format of the log.
    pub format: LogFormat,
    /// The filter in the syntax of `tracing`, for example `info` or `info,scrapd::leader=debug`.
    pub filter: String,
}

impl Default for LogConfig {
    fn default() -> Self {
        // Messages of the consensus library below the level `error` are meant for its developers.
        Self { format: LogFormat::Text, filter: "info,openraft=error".to_owned() }
    }
}

/// The format of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Writes the log of this process to stderr, with the format and the filter of the configuration.
///
/// # Errors
/// Returns an error if the filter is invalid.
pub fn start(log: &LogConfig) -> Result<(), ParseError> {
    let filter = EnvFilter::try_new(&log.filter)?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogOutput);
    let started = match log.format {
        LogFormat::Text => builder.with_ansi(std::io::stderr().is_terminal()).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    if let Err(error) = started {
        tracing::debug!(error, "this process already has a log");
    }
    Ok(())
}

/// Number of lines that may wait for the disk. While it is reached, new lines are on stderr only.
const WAITING_MAX: usize = 1000;

/// The copy of the log that the API can show.
struct LogCopy {
    folder: PathBuf,
    lines: SyncSender<Vec<u8>>,
}

static COPY: OnceLock<LogCopy> = OnceLock::new();

/// Also writes the log of this process to files in a folder, from now on. A thread of its own writes them, so a slow
/// disk delays no other thread.
pub fn keep(folder: &Path) {
    let writer = std::fs::create_dir_all(folder).and_then(|()| LogWriter::open(folder));
    let (lines, waiting) = sync_channel(WAITING_MAX);
    let thread = std::thread::Builder::new().name("log".to_owned());
    let started =
        writer.and_then(|writer| thread.spawn(move || write_lines(&waiting, writer)).map(drop));
    match started {
        Ok(()) => drop(COPY.set(LogCopy { folder: folder.to_owned(), lines })),
        Err(error) => tracing::warn!(
            %error,
            folder = %folder.display(),
            "cannot write the log to files: `scrapctl node logs` does not show it"
        ),
    }
}

fn write_lines(lines: &Receiver<Vec<u8>>, mut log: LogWriter) {
    for line in lines {
        // Ignore errors: the line is on stderr, too.
        let _ = log.write(&line);
    }
}

/// Writes a line to stderr and to the copy of the log.
struct LogOutput;

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(copy) = COPY.get() {
            let _ = copy.lines.try_send(without_colors(line));
        }
        io::stderr().write_all(line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Returns a line without the escape sequences that set its colours on a terminal.
fn without_colors(line: &[u8]) -> Vec<u8> {
    let mut is_escape = false;
    let is_text = |byte: &u8| {
        let was_escape = is_escape;
        is_escape = (was_escape || *byte == 0x1b) && *byte != b'm';
        !was_escape && *byte != 0x1b
    };
    line.iter().copied().filter(is_text).collect()
}

/// Returns the text that a panic prints: version, location, and what to do.
fn panic_report(version: &str, place: &str, thread: &str, message: &str) -> String {
    format!(
        "scrapd {version} panicked at {place} in thread `{thread}`: {message}\n\
         This is a bug in scrapd. Please report these two lines and the log before them.\n\
         The process ends now. Data on disk is safe, and grains continue until their lease expires.\n"
    )
}

/// Makes a panic in any thread end the process immediately. Otherwise a daemon without one of its loops would seem to
/// work.
pub fn abort_on_panic() {
    panic::set_hook(Box::new(|info| {
        let place =
            info.location().map_or_else(|| "an unknown location".to_owned(), ToString::to_string);
        let message = info.payload_as_str().unwrap_or("no message");
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let text = panic_report(env!("CARGO_PKG_VERSION"), &place, name, message);
        // If stderr is closed, too, the text cannot be reported anywhere.
        let _ = std::io::stderr().write_all(text.as_bytes());
        if let Some(Ok(mut log)) = COPY.get().map(|copy| LogWriter::open(&copy.folder)) {
            let _ = log.write(text.as_bytes());
        }
        std::process::abort();
    }));
}

/// Any error. The chain of its sources is printed once, where it is logged or reported.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Returns an error with all its causes in one line.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn invalid_filter_is_rejected() {
        let log = LogConfig { format: LogFormat::Text, filter: "scrapd=loud".to_owned() };
        assert!(start(&log).is_err());
    }

    #[test]
    fn copy_of_the_log_has_no_colors() {
        let line = b"\x1b[2m2026-12-22\x1b[0m \x1b[32m INFO\x1b[0m running\n";
        assert_eq!(without_colors(line), b"2026-12-22  INFO running\n");
    }

    /// Starts itself again with a variable that makes it panic.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test of the end of a process needs one")]
    fn panic_in_any_thread_exits_process_and_logs_location() {
        if std::env::var_os("SCRAP_TEST_PANIC").is_some() {
            abort_on_panic();
            let thread = std::thread::Builder::new().name("loop".to_owned());
            let _ = thread.spawn(|| panic!("boom")).map(std::thread::JoinHandle::join);
            // The parent fails with this status.
            std::process::exit(0);
        }
        let name = "logging::tests::panic_in_any_thread_exits_process_and_logs_location";
        let exe = std::env::current_exe().unwrap();
        let output = std::process::Command::new(exe)
            .args(["--exact", "--nocapture", name])
            .env("SCRAP_TEST_PANIC", "1")
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.signal(), Some(6), "{stderr}");
        assert!(stderr.contains(concat!("scrapd ", env!("CARGO_PKG_VERSION"), " panicked at ")));
        assert!(stderr.contains("logging.rs:"), "{stderr}");
        assert!(stderr.contains("in thread `loop`: boom"), "{stderr}");
        assert!(stderr.contains("Please report"), "{stderr}");
    }
}
