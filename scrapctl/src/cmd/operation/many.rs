//! Reads the states of many operations with few requests. One request for each would exceed the limits of a node.

use std::collections::BTreeMap;

use scrap_schema::api::OperationView;
use scrap_schema::id::OperationId;

use super::follow::{RETRY_FOR, describe_lost_contact};
use crate::client::call::ApiCall;
use crate::cmd::Ctx;
use crate::failure::Result;

/// Up to this number, each operation has its own requests.
pub(super) const FEW: usize = 16;
/// Number of operations of other clients that a list has room for.
const OTHERS: usize = 500;

/// Returns the operations with these ids, in the same order. `begun` is the number of operations that the command has
/// started, because the list also contains those that have ended.
pub(crate) async fn read_all(
    ctx: &Ctx,
    ids: &[OperationId],
    begun: usize,
) -> Result<Vec<OperationView>> {
    let mut listed = BTreeMap::new();
    if let Some(first) = ids.first().filter(|_| ids.len() > FEW) {
        let call = ApiCall::get(&["operations"]).query("limit", begun.saturating_add(OTHERS));
        let newest = ctx.client.send_for_json(&call.with_total_limit(RETRY_FOR)).await;
        let newest: Vec<OperationView> = newest.map_err(|it| describe_lost_contact(it, *first))?;
        listed.extend(newest.into_iter().map(|operation| (operation.id, operation)));
    }
    let mut operations = Vec::new();
    for id in ids {
        let call = ApiCall::get(&["operations", &id.to_string()]).with_total_limit(RETRY_FOR);
        let read = match listed.remove(id) {
            Some(operation) => Ok(operation),
            None => ctx.client.send_for_json(&call).await,
        };
        operations.push(read.map_err(|it| describe_lost_contact(it, *id))?);
    }
    Ok(operations)
}
