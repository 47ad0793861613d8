//! The metrics about host names and tunnels. Pure.

use scrap_decide::explain::health::{ViewInput, route_views, tunnel_view};
use scrap_schema::route::{RouteCheck, RouteView};
use scrap_schema::tunnel::TunnelState;

use super::exposition::{Exposition, sample};

pub(super) fn add(metrics: &mut Exposition, input: &ViewInput<'_>) {
    let all: Vec<RouteView> =
        input.cluster.grains.values().flat_map(|grain| route_views(input, grain)).collect();
    let samples = |value: fn(&RouteCheck) -> Option<i64>| {
        all.iter().filter_map(move |route| {
            let labels = [("host", route.host.as_str()), ("grain", route.grain.as_str())];
            Some(sample(labels, value(route.check.as_ref()?)?))
        })
    };
    let help = "Whether a name has answered its last check through the proxy";
    metrics.gauge("scrap_route_up", help, samples(|it| Some(it.failing_since.is_none().into())));
    let help = "End of the certificate of a name; 0 while it is missing";
    let end = samples(|it| {
        let end = it.certificate.as_ref().map(|certificate| certificate.expires.0 / 1000);
        end.or(it.no_certificate_since.map(|_| 0))
    });
    metrics.gauge("scrap_route_certificate_expiry_timestamp_seconds", help, end);
    let help = "Time before the end of the certificate of a name from which it is reported";
    let period =
        samples(|it| (it.certificate.as_ref()?.warning_period().ms() / 1000).try_into().ok());
    metrics.gauge("scrap_route_certificate_warning_seconds", help, period);
    let tunnels = input.cluster.grains.values().filter_map(|grain| {
        let view = tunnel_view(input, grain).filter(|it| it.state != TunnelState::Off)?;
        Some(sample([("grain", grain.name.as_str())], i64::from(view.problem.is_none())))
    });
    metrics.gauge("scrap_tunnel_up", "0 if the tunnel of a running grain is down", tunnels);
}
