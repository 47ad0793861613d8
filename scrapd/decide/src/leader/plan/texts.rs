//! The parts of the reasons to wait whose wording depends on their values.

use scrap_schema::unit::{Bytes, Span};

use crate::state::rules::UNKNOWN_LOSS;

pub(super) fn countdown(ticks: u32, tick: Span) -> String {
    Span::from_ms(tick.ms().saturating_mul(ticks.into())).rounded_up()
}

pub(super) fn no_place(load: &str, refusals: &str) -> String {
    match refusals {
        "" => format!("there is no node to take {load}"),
        refusals => format!("no node can take {load}: {refusals}"),
    }
}

pub(super) fn loss_too_large(loss: Span, limit: Span, node: &str, is_at_risk: bool) -> String {
    let (copy, lost) = (format!("the freshest copy, on {node},"), loss.rounded_up());
    if is_at_risk {
        format!(
            "no synchronous copy can take it over, and the copy on {node} may lack acknowledged writes of {lost}"
        )
    } else if loss >= UNKNOWN_LOSS {
        format!("{copy} has an unknown age, because the clocks of the nodes disagree")
    } else {
        format!("{copy} would lose {lost} of writes, the limit is {limit}")
    }
}

pub(super) fn starting(problem: Option<&str>) -> String {
    match problem {
        Some(problem) => format!("cannot start it yet: {problem}"),
        None => "is starting it".to_owned(),
    }
}

pub(super) fn removing(problem: Option<&str>) -> String {
    match problem {
        Some(problem) => format!("cannot delete the orphan yet: {problem}"),
        None => "is deleting the orphan".to_owned(),
    }
}

pub(super) fn progress(done: Bytes, size: Option<Bytes>) -> String {
    match size {
        Some(size) => format!("{} of {}", size.min(done).rounded(), size.rounded()),
        None => done.rounded(),
    }
}

pub(super) fn why_too_few(refusals: &str) -> &str {
    if refusals.is_empty() { "there is no other node" } else { refusals }
}
