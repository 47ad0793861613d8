//! Shows running operations on stderr: updated in place on a terminal, otherwise one line per step, or as JSON.

use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use scrap_schema::api::OperationView;

use crate::print::Print;
use crate::render::operations::{changes_since, progress_line, short_target};
use crate::render::text::{LocalClock, Theme, clean_json};
use crate::settings::ProgressDisplay;

/// Maximum number of lines that are updated in place. Each one needs a thread and a line of the screen.
const LIVE_MAX: usize = 40;

/// Shows the progress of one or more operations.
pub(crate) struct ProgressView {
    print: Print,
    theme: Theme,
    form: ProgressOutput,
    /// Whether each line needs the name of its operation, because there are several.
    several: bool,
}

enum ProgressOutput {
    None,
    Plain,
    Json,
    Live { all: MultiProgress, bars: Vec<ProgressBar> },
}

impl ProgressView {
    /// Creates the view for this number of operations.
    pub(crate) fn new(form: ProgressDisplay, print: &Print, operations: usize) -> Self {
        let theme = print.err_theme();
        let form = match form {
            ProgressDisplay::None => ProgressOutput::None,
            ProgressDisplay::Plain => ProgressOutput::Plain,
            ProgressDisplay::Json => ProgressOutput::Json,
            ProgressDisplay::Live if operations > LIVE_MAX => ProgressOutput::Plain,
            ProgressDisplay::Live => live_output(operations, theme, print),
        };
        Self { print: print.clone(), theme, form, several: operations > 1 }
    }

    /// Prints what has changed in one operation.
    pub(crate) fn update(
        &self,
        place: usize,
        before: Option<&OperationView>,
        current: &OperationView,
        clock: &LocalClock,
    ) {
        let name = if self.several { format!("{}:", short_target(current)) } else { String::new() };
        let lines = || {
            let lines = changes_since(before, current, clock, self.theme);
            lines.into_iter().map(|line| format!("{name}{line}"))
        };
        match &self.form {
            ProgressOutput::None => (),
            ProgressOutput::Plain => lines().for_each(|line| self.print.note(&line)),
            ProgressOutput::Json if before == Some(current) => (),
            ProgressOutput::Json => {
                // Cannot fail: an operation is our own type, and its keys are text.
                let text = serde_json::to_string(current).unwrap_or_default();
                self.print.note(&clean_json(&text));
            }
            ProgressOutput::Live { bars, .. } => {
                lines().for_each(|line| self.print.note(&line));
                let Some(bar) = bars.get(place) else { return };
                if current.state.is_final() {
                    bar.finish_and_clear();
                } else {
                    bar.set_message(format!("{name}{}", progress_line(current, clock, self.theme)));
                }
            }
        }
    }

    /// Removes the lines that are updated in place, so that later output stands alone.
    pub(crate) fn end(&self) {
        if let ProgressOutput::Live { all, .. } = &self.form {
            // Ignored: the terminal may be gone.
            drop(all.clear());
            self.print.set_live(None);
        }
    }
}

fn live_output(operations: usize, theme: Theme, print: &Print) -> ProgressOutput {
    let all = MultiProgress::new();
    print.set_live(Some(all.clone()));
    let style = ProgressStyle::with_template(" {spinner} {wide_msg}")
        .unwrap_or_else(|_| ProgressStyle::default_spinner());
    let style =
        style.tick_chars(if theme.utf8 { "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏ " } else { "|/-\\ " });
    let bars = (0..operations).map(|_| {
        let bar = all.add(ProgressBar::new_spinner().with_style(style.clone()));
        bar.enable_steady_tick(Duration::from_millis(120));
        bar
    });
    let bars = bars.collect();
    ProgressOutput::Live { all, bars }
}
