//! Implements `--watch`: repeats a command that shows something.

use std::time::Duration;

use super::{Ctx, operation};
use crate::cli::{ScrapctlCommand, shows_state};
use crate::failure::{CommandFailure, Result};

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);

/// Runs a command again and again until the user presses Ctrl-C. `parse` returns the command once more, because each
/// run consumes it.
pub(crate) async fn watch(
    ctx: &Ctx,
    first: ScrapctlCommand,
    parse: impl Fn() -> Option<ScrapctlCommand>,
) -> Result<()> {
    if !shows_state(&first) {
        return Err(CommandFailure::usage_with_hint(
            "--watch only repeats commands that show the current state",
            "`events --follow` and `logs --follow` print what is new; `wait` ends when a condition is met",
        ));
    }
    let interrupted = operation::wait_for_interrupt();
    let rounds = async {
        let mut next = Some(first);
        while let Some(command) = next {
            ctx.old.set(false);
            if ctx.settings.environment.stdout_tty {
                ctx.print.clear_before_next();
            }
            match super::run(ctx, command).await {
                Err(lost @ CommandFailure::Unreachable { .. })
                    if !operation::has_passed(ctx.client.deadline()) =>
                {
                    ctx.print_failure(&lost);
                }
                // The command has printed what it found, or the deadline has aborted it.
                Ok(()) | Err(CommandFailure::Status(_) | CommandFailure::Unreachable { .. }) => (),
                Err(other) => return Err(other),
            }
            tokio::time::sleep(PAUSE).await;
            next = parse();
        }
        Ok(())
    };
    tokio::select! {
        ended = rounds => ended,
        () = interrupted => Ok(()),
        () = operation::wait_for_deadline(ctx.client.deadline()) => Ok(()),
    }
}
