//! Part of `agent`: reports an alert if this machine has a battery and the cluster cuts its power with a fence agent.
//! If the agent only switches an outlet, it reports success although the machine continues to run.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::host_alerts::HostAlert;
use scrap_host::os::machine;
use scrap_schema::fence::{FenceProtocol, FenceSpec};
use tokio_util::sync::CancellationToken;

use crate::local::LocalNode;
use crate::local::host_alerts::propose_alert;

/// Pause after an alert that was not committed, for example because this start is not registered yet.
const RETRY: Duration = Duration::from_secs(5);

/// Reports the alert once for each fence agent that is configured for this node, until `shutdown` is cancelled. Returns
/// immediately if the machine has no battery.
pub(super) async fn report_battery(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let Some(battery) = machine::battery() else { return };
    let mut changes = local.consensus.changes();
    let mut reported = None;
    while !shutdown.is_cancelled() {
        let alert = local.consensus.read(|cluster| {
            let fence = cluster.nodes.get(&local.me)?.spec.fence.as_ref()?;
            alert_text(&battery, fence)
        });
        if alert != reported {
            let is_committed = match alert.clone() {
                Some(what) => propose_alert(&local, HostAlert { what, harmless: false }).await,
                None => true,
            };
            if is_committed {
                reported.clone_from(&alert);
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY), if alert != reported => (),
            () = shutdown.cancelled() => (),
        }
    }
}

/// Returns the alert for a machine with a battery. A hook needs none, because the operator wrote it for this machine,
/// and it has to check that the machine is off.
fn alert_text(battery: &str, fence: &FenceSpec) -> Option<String> {
    match fence.protocol {
        FenceProtocol::Agent => Some(format!(
            "it has a battery ({battery}). If `{}` only switches an outlet, the machine continues to run, and its grains could run twice: remove the battery, or use a hook that checks that the machine is off",
            fence.program
        )),
        FenceProtocol::Hook => None,
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::unit::Span;

    use super::*;

    #[test]
    fn battery_is_reported_for_fence_agents_only() {
        for (program, protocol, expected) in [
            ("fence_tasmota", FenceProtocol::Agent, true),
            ("cut-power", FenceProtocol::Hook, false),
        ] {
            let program = program.parse().unwrap();
            let fence = FenceSpec { program, protocol, timeout: Span::from_secs(20) };
            let text = alert_text("BAT0", &fence);
            assert_eq!(text.is_some_and(|text| text.contains("BAT0")), expected, "{fence:?}");
        }
    }
}
