//! Formats the result of a dry run.

use scrap_schema::api::DryRun;

use super::operations::loss;
use super::text::{LocalClock, Theme, Tone, hint, span};

/// Returns the steps of the plan, the expected downtime and the possible data loss.
pub(crate) fn text(plan: &DryRun, clock: &LocalClock, theme: Theme) -> String {
    text_with_loss_of("", plan, clock, theme)
}

/// Returns the same for the grains of a node that is off. The data loss is a limit for each of them.
pub(crate) fn node_text(plan: &DryRun, clock: &LocalClock, theme: Theme) -> String {
    text_with_loss_of("each grain that starts elsewhere ", plan, clock, theme)
}

fn text_with_loss_of(loser: &str, plan: &DryRun, clock: &LocalClock, theme: Theme) -> String {
    let mut text = String::new();
    if let Some(refused) = &plan.refused {
        let refused = clock.localize(refused);
        let result = if plan.waits { "would wait" } else { "refused" };
        text.push_str(&format!("{}: {refused}\n", theme.paint(Tone::Bad, result)));
        if let Some(words) = &plan.hint {
            text.push_str(&hint(&clock.localize(words), theme));
        }
        if !plan.steps.is_empty() {
            text.push_str(match plan.waits {
                true => "the steps would be:\n",
                false => "without the refusal, the steps would be:\n",
            });
        }
    }
    for step in &plan.steps {
        text.push_str(&format!("  {}\n", clock.localize(step)));
    }
    if let Some(downtime) = plan.expected_downtime_ms {
        text.push_str(&format!("expected downtime {} {}\n", theme.about(), span(downtime)));
    }
    if let Some(lost) = &plan.loss {
        let lost = match lost.keeps_acknowledged {
            true => "no acknowledged write would be lost".to_owned(),
            false => loss(lost, clock).replacen("lost", &format!("{loser}would lose"), 1),
        };
        text.push_str(&format!("{}\n", theme.paint(Tone::Warn, &lost)));
    }
    if text.is_empty() {
        text.push_str("nothing would happen\n");
    }
    text
}
