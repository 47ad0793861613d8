//! Shows running operations on stderr: updated in place on a terminal, otherwise one line per step, or as JSON.

use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use scrap_schema::api::OperationView;

use crate::print::Print;
use crate::render::operations::{changes_since, progress_line, short_target};
use crate::render::text::{LocalClock, clean_json};
use crate::settings::ProgressDisplay;

/// Maximum number of lines that are updated in place. Each one needs a thread and a line of the screen.
const LIVE_MAX: usize = 40;

/// Shows the progress of one or more operations.
pub(crate) struct ProgressView {
    print: Print,
    form: ProgressDisplay,
    /// The lines that are updated in place, one for each operation.
    live: Option<(MultiProgress, Vec<ProgressBar>)>,
    /// Whether each line needs the name of its operation, because there are several.
    several: bool,
}

impl ProgressView {
    /// Creates the view for this number of operations.
    pub(crate) fn new(form: ProgressDisplay, print: &Print, operations: usize) -> Self {
        let is_live = form == ProgressDisplay::Live && operations <= LIVE_MAX;
        let live = is_live.then(|| live_lines(operations, print));
        Self { print: print.clone(), form, live, several: operations > 1 }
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
        let theme = self.print.err_theme();
        match self.form {
            ProgressDisplay::None => (),
            ProgressDisplay::Json if before == Some(current) => (),
            ProgressDisplay::Json => {
                // Cannot fail: an operation is our own type, and its keys are text.
                let text = serde_json::to_string(current).unwrap_or_default();
                self.print.note(&clean_json(&text));
            }
            ProgressDisplay::Plain | ProgressDisplay::Live => {
                for line in changes_since(before, current, clock, theme) {
                    self.print.note(&format!("{name}{line}"));
                }
                let Some((_, bars)) = &self.live else { return };
                let Some(bar) = bars.get(place) else { return };
                if current.state.is_final() {
                    bar.finish_and_clear();
                } else {
                    bar.set_message(format!("{name}{}", progress_line(current, clock, theme)));
                }
            }
        }
    }

    /// Removes the lines that are updated in place, so that later output stands alone.
    pub(crate) fn end(&self) {
        if let Some((all, _)) = &self.live {
            // Ignored: the terminal may be gone.
            drop(all.clear());
            self.print.set_live(None);
        }
    }
}

fn live_lines(operations: usize, print: &Print) -> (MultiProgress, Vec<ProgressBar>) {
    let theme = print.err_theme();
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
    (all, bars)
}
