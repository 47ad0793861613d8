//! Validates the tunnel of a grain.

use crate::spec::{GrainDocument, Peers, Protocol, Tunnel, TunnelPort};
use crate::strict::Faults;

const PORTS_MAX: usize = 64;

impl GrainDocument {
    /// Adds the errors in a tunnel of this grain.
    pub(super) fn tunnel_faults(&self, tunnel: &Tunnel, faults: &mut Faults) {
        let Tunnel { endpoint, ports, outbound } = tunnel;
        if self.network.is_none() {
            let hint = "use a container, and add for example: network: {name: grains}";
            faults.add_with_hint("", "a tunnel needs a `network`", hint);
        }
        if ports.is_empty() && outbound.is_empty() {
            faults.add_with_hint("", "the tunnel has no ports", "add for example `ports: [443]`");
        }
        for (key, list) in [("/ports", ports), ("/outbound", outbound)] {
            let mut rest = list.iter().zip(1..).map(|(port, next)| (port, list.iter().skip(next)));
            if list.len() > PORTS_MAX {
                let detail = format!("the list has more than {PORTS_MAX} entries");
                faults.add_with_hint(key, detail, "combine ports into ranges");
            } else if let Some((port, other)) = rest
                .find_map(|(port, mut later)| Some((port, later.find(|it| it.overlaps(*port))?)))
            {
                let detail = format!("{port} and {other} have a port in common");
                faults.add_with_hint(key, detail, "remove one entry");
            }
        }
        if ports.iter().any(|it| it.overlaps(endpoint.as_port())) {
            let detail = format!("the tunnel itself uses port {} of the VPS", endpoint.as_port());
            let hint = "use another port for the service, or in `endpoint`";
            faults.add_with_hint("/ports", detail, hint);
        }
        if let Some(port) = outbound.iter().find(|it| it.is_udp) {
            faults.add_with_hint("/outbound", format!("{port} is not TCP"), "remove it");
        } else if let Some(port) = outbound.iter().find(|it| !self.may_reach_internet(**it)) {
            let detail =
                format!("`egress` does not allow connections to port {port} in the internet");
            faults.add_with_hint("/outbound", detail, "add a rule for it with `to: internet`");
        }
    }

    fn may_reach_internet(&self, port: TunnelPort) -> bool {
        self.egress.iter().any(|rule| {
            matches!(rule.to, Peers::Any | Peers::Internet)
                && matches!(rule.protocol, Protocol::Tcp | Protocol::Any)
                && rule.range().is_none_or(|it| it.0 <= port.range.first && port.range.last <= it.1)
        })
    }
}
