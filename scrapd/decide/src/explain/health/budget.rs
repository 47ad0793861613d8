//! The grains whose downtime budget is nearly used up.

use scrap_schema::availability::Month;
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::{about_grain, with_end};
use crate::facts::availability::downtime;
use crate::state::cluster::Grain;

/// Describes a grain that has used at least 80 % of the downtime that its policy permits in this month.
pub(super) fn budget_warning(input: &ViewInput<'_>, grain: &Grain) -> Option<Finding> {
    let budget = input.cluster.policy_of(grain).availability.as_ref()?.downtime;
    let total = downtime(input.cluster, grain, input.now.wall).filter(|total| total.is_low())?;
    let (name, used) = (&grain.name, Span::from_ms(total.used_ms));
    let (code, share) = match total.used_ms.saturating_mul(100).checked_div(budget.ms()) {
        Some(percent) if used <= budget => {
            (FindingCode::DowntimeBudgetLow, format!("{percent} % of"))
        }
        Some(_) | None => (FindingCode::DowntimeBudgetExceeded, "more than".to_owned()),
    };
    let used = used.rounded_up();
    let text =
        format!("grain {name} was down for {used} this month, {share} its budget of {budget}");
    Some(with_end(about_grain(code, grain, text), Some(Month::of(input.now.wall).end())))
}
