//! Runs the fencing programs that `scrap_decide::leader::power_fencing` requests, and commits their results. They end
//! when this node stops leading. The next leader starts again, because a power cut can be repeated safely.

use scrap_decide::leader::power_fencing::FencingRequest;
use scrap_host::os::clock;
use scrap_host::os::fence;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::NodeId;
use tokio::task::JoinSet;
use tracing::{info, warn};

use super::state::Leader;
use crate::consensus::Consensus;
use crate::logging::chain;

/// Starts the requested power cuts. Their programs are killed when `running` is dropped.
pub(super) fn start(leader: &Leader, running: &mut JoinSet<()>, requests: Vec<FencingRequest>) {
    while running.try_join_next().is_some() {}
    for request in requests {
        info!(node = %request.name, program = %request.how.program, "cutting the power of the node");
        leader.memory.change(|it| it.observed.record_fencing_started(request.node, request.boot));
        running.spawn(fence_node(leader.clone(), request));
    }
}

async fn fence_node(leader: Leader, request: FencingRequest) {
    let Leader { consensus, memory, me, fence_dirs } = &leader;
    let why = match fence::power_off(fence_dirs, &request.name, &request.how).await {
        Ok(()) => match confirm(&leader, &request).await {
            Ok(()) => return,
            Err(why) => why,
        },
        Err(error) => format!("{} ({})", chain(&error), error.hint()),
    };
    warn!(node = %request.name, program = %request.how.program, why, "cannot confirm that the power of the node is off");
    let now = clock::boot_time();
    let first = memory.change(|leader_memory| {
        leader_memory.observed.record_fencing_failed(request.node, request.boot, why.clone(), now)
    });
    if first {
        report_failure(consensus, *me, &request, &why).await;
    }
}

/// Commits that the node is off.
async fn confirm(leader: &Leader, request: &FencingRequest) -> Result<(), String> {
    let Leader { consensus, memory, me, .. } = leader;
    let now = clock::now();
    let until = memory.with(|observed, _| observed.latest_wall_clock(request.node, now));
    let from = consensus.read(|cluster| cluster.nodes.get(me).map(|node| node.name.clone()));
    let from = from.ok_or("this node is not a member any more")?;
    let by = ConfirmedBy::Agent { program: request.how.program.clone(), from };
    let command = Command::ConfirmNodeOff { node: request.node, boot: request.boot, until, by };
    let proposal = Proposal::own(now.wall, command);
    let committed = consensus.decide(proposal).await.map_err(|error| error.to_string())?;
    committed.outcome.map(|_| ()).map_err(|refusal| refusal.to_string())
}

/// Reports a failed power cut as an event, once while the node is unresponsive, because the operator relies on the
/// device.
async fn report_failure(consensus: &Consensus, me: NodeId, request: &FencingRequest, why: &str) {
    let boot = consensus.read(|cluster| cluster.nodes.get(&me).and_then(|node| node.boot));
    let Some(boot) = boot else { return };
    let what = format!("cannot cut the power of node {}: {why}", request.name);
    let command = Command::ReportHostAlert { node: me, boot, what, harmless: false, crash: None };
    let proposal = Proposal::own(clock::wall(), command);
    if let Err(error) = consensus.decide(proposal).await {
        warn!(%error, "cannot report the failed power cut");
    }
}
