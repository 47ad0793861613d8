//! `/v1/nodes/{name}/confirm-off` and `…/fence-test`: confirms that a node is off, and tests its fence device.

use scrap_decide::explain::preview;
use scrap_decide::state::cluster::Node;
use scrap_host::os::{clock, fence};
use scrap_schema::api::{ConfirmOffBody, DryRun, FenceTest};
use scrap_schema::command::Command;
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::problem::Code;

use super::{absent_voter, show};
use crate::api::openapi::NodeOrPlan;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::{Api, find_node, json_response};
use crate::api::view::ViewInput;
use crate::logging::chain;

/// Maximum length of a person's name, in bytes.
const BY_MAX: usize = 80;

/// Confirms that an unresponsive node is off, so that its grains can start elsewhere immediately.
///
/// If it is the only voter, the node that receives the request starts its own grains instead.
#[utoipa::path(post, path = "/v1/nodes/{name}/confirm-off", tag = "nodes",
    request_body(content = ConfirmOffBody, description = "May be left out"),
    responses((status = 200, description = "What would happen with each of its grains (`dryRun`), or the node", body = NodeOrPlan)))]
pub(crate) async fn confirm_off(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: ConfirmOffBody = request.json_or_default()?;
    let confirmation = ConfirmedBy::Person { by: person_name(body.by.as_deref())? };
    if let Some(voter) = api.absent_voter() {
        return absent_voter::confirm(&api, voter, &name, &confirmation, body.dry_run);
    }
    if body.dry_run {
        api.ensure_linearizable().await?;
        return api.respond(|input| {
            let node = find_node(input.cluster, &name)?;
            let command = confirm_off_command(input, node, confirmation);
            let plan = preview::confirmed_off(input.planner_input(), node.id, command);
            Ok(plan.unwrap_or_else(|refusal| ApiError::from(refusal).refuse(DryRun::default())))
        });
    }
    let command = api.with_view_input(|input| {
        find_node(input.cluster, &name).map(|node| confirm_off_command(input, node, confirmation))
    })?;
    api.propose(&request, command).await?;
    show(&api, &name)
}

/// Returns the command that confirms it, for the current start of the node's daemon.
fn confirm_off_command(input: &ViewInput<'_>, node: &Node, by: ConfirmedBy) -> Command {
    // A node that never registered has no boot id. The command is rejected for such nodes, so the default does no harm.
    let boot = node.boot.unwrap_or_default();
    let until = input.observed.latest_wall_clock(node.id, input.now);
    Command::ConfirmNodeOff { node: node.id, boot, until, by }
}

/// Asks the fence device of a node whether the node has power.
///
/// The node that handles the request runs the query with its own settings. It changes nothing.
#[utoipa::path(post, path = "/v1/nodes/{name}/fence-test", tag = "nodes",
    responses((status = 200, description = "The power state that the fence device reports", body = FenceTest)))]
pub(crate) async fn fence_test(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    let (index, node, settings, spec) = api.read(|cluster| {
        let node = find_node(cluster, &name)?;
        let (settings, spec) = (node.joined_name().clone(), node.spec.fence.clone());
        Ok::<_, ApiError>((cluster.index, node.name.clone(), settings, spec))
    })?;
    let Some(spec) = spec else {
        let detail = format!("no fence device is configured for node `{node}`");
        let hint = format!("add `spec.fence` to its manifest: `scrapctl edit node {node}`");
        return Err(ApiError::new(Code::WrongState, detail).hint(hint));
    };
    let began = clock::boot_time();
    let power = fence::power_status(&api.daemon.fence, &settings, &spec).await;
    let took_ms = clock::boot_time().since(began).ms();
    let from = api.node_name();
    let power = power.map_err(|error| {
        let detail = format!("the fence test on node `{from}` failed: {}", chain(&error));
        ApiError::new(Code::OperationFailed, detail).hint(error.hint())
    })?;
    Ok(json_response(index, FenceTest { node, from, program: spec.program, power, took_ms }))
}

/// Returns the name of a person, which is only displayed. It must be one short line.
pub(crate) fn person_name(name: Option<&str>) -> ApiResult<String> {
    let name = name.unwrap_or("an operator").trim();
    if name.is_empty() || name.len() > BY_MAX || name.chars().any(char::is_control) {
        let detail = format!("`by` must be one line of 1 to {BY_MAX} bytes");
        return Err(ApiError::invalid("/by", &detail));
    }
    Ok(name.to_owned())
}
