//! Describes work that the planner cannot do yet, for responses of the API. Pure.

use scrap_decide::explain::health::ViewInput;
use scrap_decide::leader::Blocked;
use scrap_schema::api::WaitingView;

/// Returns what waits, why, and how an operator can solve this.
pub(super) fn blocked(input: &ViewInput<'_>, blocked: &Blocked) -> WaitingView {
    WaitingView {
        subject: blocked.subject_in_words(input.cluster),
        reason: blocked.reason.to_string(),
        hint: blocked.hint(input.cluster),
    }
}
