//! Describes forecasts in one sentence: for `scrapctl cluster`, and as a notice of `scrapctl status`.

use std::collections::BTreeSet;

use scrap_schema::api::ForecastOutcome;
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::Name;

use super::{Forecast, GrainForecast};
use crate::leader::plan::BlockedReason;
use crate::state::rules::join_first;

/// Maximum number of names in one sentence.
const NAMES_SHOWN: usize = 3;

impl Forecast {
    /// Returns the effects in one sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut text = match self.keeps_quorum {
            true => "the quorum is kept".to_owned(),
            false => "the quorum is lost until it returns".to_owned(),
        };
        let parts = [
            (ForecastOutcome::Starts, "fails over automatically", "fail over automatically"),
            (ForecastOutcome::Waits, "waits for an operator", "wait for an operator"),
            (ForecastOutcome::Down, "is down until it returns", "are down until it returns"),
            (
                ForecastOutcome::Stops,
                "stops when its lease expires",
                "stop when their leases expire",
            ),
            (ForecastOutcome::Silent, "does not answer", "do not answer"),
        ];
        for (outcome, one, many) in parts {
            let grains = self.grains.iter().filter(|grain| grain.outcome == outcome);
            match grains.map(|grain| &grain.name).collect::<Vec<_>>().as_slice() {
                [] => (),
                [only] => text.push_str(&format!("; {only} {one}")),
                all => text.push_str(&format!("; {} {many}", join_first(all, NAMES_SHOWN))),
            }
        }
        text
    }
}

impl GrainForecast {
    /// Returns why the grain does not run. `None`: it starts on another node.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        let without_leader = match self.outcome {
            ForecastOutcome::Starts => return None,
            ForecastOutcome::Silent => {
                return Some("its answers wait until it has a synchronous copy again".to_owned());
            }
            ForecastOutcome::Waits | ForecastOutcome::Down => "nothing fails over",
            ForecastOutcome::Stops => "its lease is not renewed",
        };
        Some(match &self.blocked {
            Some(reason) => reason.to_string(),
            None => format!("no majority of the voters is left, so {without_leader}"),
        })
    }

    /// Returns why the policy is broken, unless the cause has a finding of its own: too few voters, missing copies, and
    /// a disarmed cluster.
    fn unreported_risk(&self) -> Option<&'static str> {
        match self.blocked.as_ref().map(BlockedReason::cause) {
            _ if !self.breaks_policy => None,
            None => self.start.as_ref().map(|_| "the loss can exceed `maxDataLoss`"),
            Some(BlockedReason::LossTooLarge { .. }) => Some("the loss can exceed `maxDataLoss`"),
            Some(BlockedReason::NoPlace { .. }) => Some("no node with a copy could take over"),
            Some(BlockedReason::TooManyNodesSilent { .. }) => {
                Some("more than half of the data nodes would be unresponsive")
            }
            Some(_) => None,
        }
    }
}

/// Returns the notice about the first failure that breaks a policy. It leaves out the grains whose copies one of the
/// `others` describes.
#[must_use]
pub fn finding<'a>(
    forecasts: &[Forecast],
    others: impl Iterator<Item = &'a Finding>,
) -> Option<Finding> {
    let about_copies = others.filter(|finding| {
        matches!(finding.code, FindingCode::PolicyNotMet | FindingCode::NoOtherNodeCanRun)
    });
    let subjects = about_copies.flat_map(|finding| &finding.subjects);
    let described: BTreeSet<&str> = subjects.filter_map(|it| it.strip_prefix("grains/")).collect();
    let mut risks = forecasts.iter().filter_map(|forecast| {
        let grains = forecast.grains.iter().filter(|it| !described.contains(it.name.as_str()));
        let (names, causes): (Vec<&Name>, BTreeSet<&str>) =
            grains.filter_map(|grain| Some((&grain.name, grain.unreported_risk()?))).unzip();
        (!names.is_empty()).then_some((&forecast.failure, names, causes))
    });
    let (failure, names, causes) = risks.next()?;
    let (kind, name) = failure.kind_and_name();
    let (more, command) = match risks.count() {
        0 => (String::new(), format!("scrapctl forecast --{kind} {name}")),
        1 => ("; 1 other failure breaks a policy, too".to_owned(), "scrapctl forecast".to_owned()),
        more => {
            (format!("; {more} other failures break a policy, too"), "scrapctl forecast".to_owned())
        }
    };
    let noun = if names.len() == 1 { "grain" } else { "grains" };
    let causes = causes.into_iter().collect::<Vec<_>>().join(", and ");
    let message = format!(
        "if {failure} is lost, {noun} {} may not fail over: {causes}{more} (`{command}`)",
        join_first(&names, NAMES_SHOWN)
    );
    let subjects = names.iter().map(|name| format!("grains/{name}")).collect();
    Some(Finding::new(FindingCode::FailoverAtRisk, subjects, message))
}
