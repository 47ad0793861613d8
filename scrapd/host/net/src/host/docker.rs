//! Lets the packets of grains pass the firewall of a Docker on the same machine, which drops all other forwarded ones.
//!
//! **Never:** change another chain than the one that Docker leaves to its users.

use super::{NetProgram, NetworkPlan};
use crate::rules::MARK;

const BRIDGE: &str = "docker0";
const CHAIN: &str = "DOCKER-USER";

/// Accepts the packets that the table of SCRAP has checked. `problems` reports a firewall that still drops them.
pub(super) async fn accept_grains(plan: &NetworkPlan) {
    if plan.grain_interfaces.is_empty() || !plan.interfaces.all.contains_key(BRIDGE) {
        return;
    }
    let mark = format!("{MARK:#x}/{MARK:#x}");
    let rule = |verb| ["-w", "2", verb, CHAIN, "-m", "mark", "--mark", &mark, "-j", "ACCEPT"];
    for name in ["iptables", "ip6tables"] {
        let program = NetProgram { name, package: "iptables" };
        if program.run(&rule("-C"), "").await.is_err() {
            // Docker can create its bridge first, and keeps an existing chain.
            let _exists = program.run(&["-w", "2", "-N", CHAIN], "").await;
            match program.run(&rule("-I"), "").await {
                Ok(_) => tracing::info!(name, "added a rule for grains to the chain {CHAIN}"),
                Err(error) => tracing::debug!(%error, "cannot add a rule to the chain {CHAIN}"),
            }
        }
    }
}
