//! Reports findings about this host to the cluster, which records them as events. A finding is a problem with a part of
//! the host, such as the storage or the network, or the end of one.
//!
//! The agent's state contains the last reports.
//!
//! **Invariant:** a finding is reported again only if it has changed, or after a while.
//!
//! **Never:** decide which step is due. `scrap-decide` does that.

use scrap_decide::facts::host_alerts::{HostAlert, pool_alert, should_report};
use scrap_host::os::clock;
use scrap_schema::api::ServiceRestarts;
use scrap_schema::command::{Command, Crash};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::PoolFacts;
use scrap_schema::time::BootTime;
use tracing::warn;

use super::LocalNode;
use super::agent_state::RaisedAlerts;

/// Reports a problem, unless the last report about `subject` has the same message and is recent. `subject` is the part
/// of the host that has the problem, such as `network`. The event contains only the message.
pub(crate) async fn report_problem(local: &LocalNode, subject: &str, message: String) {
    let now = clock::boot_time();
    let is_due = local.agent.with(|state| is_due(&state.raised_alerts, subject, &message, now));
    if is_due && propose_alert(local, HostAlert { what: message.clone(), harmless: false }).await {
        local.agent.with(|state| record_report(&mut state.raised_alerts, subject, message, now));
    }
}

/// Reports how the state of the storage differs from the last reported one. If the report is not committed, the next
/// call repeats it. The main pool has no `name`.
pub(crate) async fn report_pool(local: &LocalNode, name: Option<&Name>, pool: &PoolFacts) {
    let reported = local.agent.with(|state| state.raised_alerts.pools.get(&name.cloned()).cloned());
    if let Some(alert) = pool_alert(name, &reported.unwrap_or_default(), pool)
        && !propose_alert(local, alert).await
    {
        return;
    }
    local.agent.with(|state| state.raised_alerts.pools.insert(name.cloned(), pool.clone()));
}

/// Proposes an alert to the cluster, which records it as an event. Returns whether it was committed. Does nothing and
/// returns `false` while this start of the daemon is not registered.
pub(crate) async fn propose_alert(local: &LocalNode, alert: HostAlert) -> bool {
    propose(local, alert, None).await
}

/// Reports a crash of a grain. While the grain `is_unstable`, the same report is not repeated at once.
pub(crate) async fn report_crash(local: &LocalNode, crash: Crash, is_unstable: bool) {
    let (name, now) = (local.grain_name(crash.grain), clock::boot_time());
    let what = match &crash.exit {
        Some(exit) => format!("the program of grain {name} has ended ({exit})"),
        None => format!("the kernel killed a process of grain {name} for too much memory"),
    };
    let subject = format!("crash {}", crash.grain);
    // The kernel can kill the other processes of a grain at any rate.
    let is_limited = is_unstable || crash.exit.is_none();
    if is_limited && !local.agent.with(|state| is_due(&state.raised_alerts, &subject, &what, now)) {
        return;
    }
    if propose(local, HostAlert { what: what.clone(), harmless: false }, Some(crash)).await {
        local.agent.with(|state| record_report(&mut state.raised_alerts, &subject, what, now));
    }
}

/// Reports the restart of a service, unless the last report about this service is recent. Returns whether it has.
pub(crate) async fn report_service_restart(
    local: &LocalNode,
    grain: GrainId,
    service: &str,
    ServiceRestarts { count, reason, .. }: ServiceRestarts,
) -> bool {
    // The message changes with each restart, so it does not count for the pause.
    let (subject, now) = (format!("service {grain} {service}"), clock::boot_time());
    if !local.agent.with(|state| is_due(&state.raised_alerts, &subject, "", now)) {
        return false;
    }
    let name = local.grain_name(grain);
    let what = format!(
        "service {service} of grain {name} is restarted ({reason}); restarts since the start of the grain: {count}"
    );
    // The keeper reports a lack of memory with an event of its own.
    let crash = Crash { grain, exit: Some(reason), out_of_memory: false };
    let is_reported = propose(local, HostAlert { what, harmless: false }, Some(crash)).await;
    if is_reported {
        local
            .agent
            .with(|state| record_report(&mut state.raised_alerts, &subject, String::new(), now));
    }
    is_reported
}

async fn propose(local: &LocalNode, alert: HostAlert, crash: Option<Crash>) -> bool {
    let Some(boot) = local.agent.with(|state| state.boot) else { return false };
    let HostAlert { what, harmless } = alert;
    let command = Command::ReportHostAlert { node: local.me, boot, what, harmless, crash };
    let result = local.consensus.propose_own(command).await;
    if let Err(error) = &result {
        warn!(%error, "cannot report an alert to the cluster");
    }
    result.is_ok()
}

/// Returns whether a message about `subject` differs from the last one, or may be repeated.
fn is_due(alerts: &RaisedAlerts, subject: &str, message: &str, now: BootTime) -> bool {
    let previous = alerts.messages.get(subject).map(|(text, at)| (text.as_str(), *at));
    should_report(previous, message, now)
}

fn record_report(alerts: &mut RaisedAlerts, subject: &str, message: String, now: BootTime) {
    // Remove reports that may be repeated, so that the map does not grow without limit.
    alerts.messages.retain(|_, (text, at)| !should_report(Some((text, *at)), text, now));
    alerts.messages.insert(subject.to_owned(), (message, now));
}
