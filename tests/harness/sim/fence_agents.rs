//! Simulates fence agents, which cut the power of a machine independently of the network.

use scrap_decide::leader::power_fencing::FencingRequest;
use scrap_schema::command::Command;
use scrap_schema::fence::{ConfirmedBy, FenceProtocol, FenceSpec};
use scrap_schema::unit::Span;
use serde::Deserialize;

use super::{NoLeader, Sim};

/// Time that a fence agent needs.
const CUT_MS: u64 = 1_000;
/// Time after which a fence agent that hangs is killed.
const TIMEOUT: Span = Span::from_secs(20);

/// Behaviour of a fence agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FenceAgent {
    /// It cuts the power.
    Works,
    /// It reports a failure.
    Fails,
    /// It does not answer.
    Hangs,
}

/// A running fence agent.
#[derive(Debug, Clone)]
pub struct FencingRun {
    due: u64,
    leader: usize,
    request: FencingRequest,
    agent: FenceAgent,
}

impl FenceAgent {
    /// Returns the fencing settings of a node that has a fence agent.
    #[must_use]
    pub fn spec() -> Option<FenceSpec> {
        let program = "fence_plug".parse().ok()?;
        Some(FenceSpec { program, protocol: FenceProtocol::Agent, timeout: TIMEOUT })
    }
}

impl Sim {
    /// Starts the fence agents that the leader has planned.
    pub(super) fn start_fence_agents(&mut self, leader: usize, requests: Vec<FencingRequest>) {
        for request in requests {
            let Some(at) = self.machine_of(request.node) else { continue };
            let agent = self.machines[at].fence_agent.unwrap_or(FenceAgent::Fails);
            let duration_ms = if agent == FenceAgent::Hangs { TIMEOUT.ms() } else { CUT_MS };
            let name = self.machines[leader].name.clone();
            self.log_line(
                &format!("{name}/power"),
                &format!("{} cuts the power of {}", request.how.program, request.name),
            );
            if let Some(leader_state) = self.machines[leader].leader_state.as_mut() {
                leader_state.observed.record_fencing_started(request.node, request.boot);
            }
            self.fencing_runs.push(FencingRun {
                due: self.now + duration_ms,
                leader,
                request,
                agent,
            });
        }
    }

    /// Ends the fence agents that are due. An agent has no effect if its leader does not run or lead any more.
    pub(super) fn finish_fence_agents(&mut self) {
        let now = self.now;
        let due: Vec<FencingRun> = self.fencing_runs.extract_if(.., |run| run.due <= now).collect();
        for run in due {
            self.finish_fence_agent(run);
        }
    }

    /// Applies the result of a fence agent. If it has worked, the machine is off and the leader confirms this in the
    /// log.
    fn finish_fence_agent(&mut self, FencingRun { leader, request, agent, .. }: FencingRun) {
        if self.machines[leader].leader_state.is_none() || !self.machines[leader].is_running() {
            return;
        }
        let clocks = self.machines[leader].now(self.now);
        let source = format!("{}/power", self.machines[leader].name);
        let failure = |error: &str| Some(error.to_owned());
        let error = match agent {
            FenceAgent::Works => None,
            FenceAgent::Fails => failure("`fence_plug off` ended with status 1"),
            FenceAgent::Hangs => failure("`fence_plug off` did not end within 20 s"),
        };
        let Some(leader_state) = self.machines[leader].leader_state.as_mut() else { return };
        if let Some(error) = error {
            leader_state.observed.record_fencing_failed(
                request.node,
                request.boot,
                error.clone(),
                clocks.boot,
            );
            return self.log_line(&source, &error);
        }
        let until = leader_state.observed.latest_wall_clock(request.node, clocks);
        if let Some(at) = self.machine_of(request.node) {
            self.kill(at);
        }
        let by = ConfirmedBy::Agent {
            program: request.how.program,
            from: self.machines[leader].name.clone(),
        };
        let command = Command::ConfirmNodeOff { node: request.node, boot: request.boot, until, by };
        match self.propose(Some(leader), command) {
            Err(NoLeader) => (),
            Ok(applied) => self.log_events(&source, &applied.events),
        }
    }
}
