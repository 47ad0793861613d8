//! The only module that writes to stdout and stderr. Determines colours and character set, never the content.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use indicatif::MultiProgress;

use crate::failure::{CommandFailure, Result};
use crate::render::text::Theme;
use crate::settings::ScrapctlSettings;

/// Moves the cursor to the first line and deletes everything from there on.
const CLEAR: &[u8] = b"\x1b[H\x1b[J";

/// The outputs and their settings.
#[derive(Debug, Clone)]
pub(crate) struct Print {
    out: Theme,
    err: Theme,
    quiet: bool,
    /// Progress lines at the bottom of the terminal. Other messages are printed above them.
    live: Arc<Mutex<Option<MultiProgress>>>,
    /// Whether to clear the terminal before the next output.
    clear: Arc<AtomicBool>,
}

impl Print {
    /// Creates a printer with these settings.
    pub(crate) fn new(settings: &ScrapctlSettings) -> Self {
        let utf8 = settings.environment.utf8;
        Self {
            out: Theme { color: settings.color_out, utf8 },
            err: Theme { color: settings.color_err, utf8 },
            quiet: settings.quiet,
            live: Arc::default(),
            clear: Arc::default(),
        }
    }

    /// Creates a printer for errors that occur before the settings are known.
    pub(crate) fn plain() -> Self {
        let theme = Theme { color: false, utf8: false };
        Self { out: theme, err: theme, quiet: false, live: Arc::default(), clear: Arc::default() }
    }

    /// Returns the theme of stdout.
    pub(crate) fn out_theme(&self) -> Theme {
        self.out
    }

    /// Returns the theme of stderr.
    pub(crate) fn err_theme(&self) -> Theme {
        self.err
    }

    /// Clears the terminal on stdout, but only when there is something new to show. Before that, the old output stays
    /// readable.
    pub(crate) fn clear_before_next(&self) {
        self.clear.store(true, Ordering::Relaxed);
    }

    fn clear_if_due(&self) {
        if self.clear.swap(false, Ordering::Relaxed) {
            let mut stdout = io::stdout().lock();
            // Ignored: the output that follows reports the error.
            drop(stdout.write_all(CLEAR).and_then(|()| stdout.flush()));
        }
    }

    /// Writes text to stdout, with a newline at the end.
    pub(crate) fn out(&self, text: &str) -> Result<()> {
        self.clear_if_due();
        let mut stdout = io::stdout().lock();
        let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.write_all(end.as_bytes()))
            .and_then(|()| stdout.flush())
            .map_err(CommandFailure::Stdout)
    }

    /// Writes bytes to stdout unchanged.
    pub(crate) fn out_bytes(&self, bytes: &[u8]) -> Result<()> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(CommandFailure::Stdout)
    }

    /// Writes bytes to stderr unchanged.
    pub(crate) fn err_bytes(&self, bytes: &[u8]) {
        // Ignored: an error of stderr cannot be reported anywhere.
        drop(io::stderr().lock().write_all(bytes));
    }

    /// Writes a note to stderr, unless `--quiet` is set.
    pub(crate) fn note(&self, text: &str) {
        if !self.quiet {
            self.err(text);
        }
    }

    /// Sets the progress lines that later messages must not overwrite, or removes them.
    pub(crate) fn set_live(&self, live: Option<MultiProgress>) {
        *self.live.lock().unwrap_or_else(PoisonError::into_inner) = live;
    }

    /// Writes a message to stderr, even with `--quiet`.
    pub(crate) fn err(&self, text: &str) {
        self.clear_if_due();
        if let Some(live) = &*self.live.lock().unwrap_or_else(PoisonError::into_inner) {
            // Ignored: an error of stderr cannot be reported anywhere.
            drop(live.println(text.trim_end()));
            return;
        }
        let end = if text.ends_with('\n') { "" } else { "\n" };
        let mut stderr = io::stderr().lock();
        drop(write!(stderr, "{text}{end}"));
    }

    /// Writes a question to stderr without a newline.
    pub(crate) fn prompt(&self, text: &str) {
        let mut stderr = io::stderr().lock();
        drop(write!(stderr, "{text}").and_then(|()| stderr.flush()));
    }
}
