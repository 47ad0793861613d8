//! The metrics about the loss of each node and each zone, which only the leader has. Pure.

use scrap_decide::explain::forecast::Forecast;

use super::exposition::{Exposition, sample};

/// Adds the metrics of the forecasts.
pub(super) fn add(metrics: &mut Exposition, forecasts: &[Forecast]) {
    let samples = |value: fn(&Forecast) -> usize| {
        forecasts.iter().map(move |forecast| {
            let (kind, name) = forecast.failure.kind_and_name();
            sample([("kind", kind), ("name", name)], value(forecast))
        })
    };
    let help = "Grains that would not run again automatically if this node or zone were lost";
    metrics.gauge("scrap_forecast_grains_down", help, samples(Forecast::grains_down));
    let help = "Grains whose policy would be broken if this node or zone were lost";
    metrics.gauge("scrap_forecast_broken_policies", help, samples(Forecast::broken_policies));
}
