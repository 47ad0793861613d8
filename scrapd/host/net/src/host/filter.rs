//! Finds the interfaces of grains that have no filter.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::TC;
use crate::error::NetError;

#[derive(Deserialize)]
struct Qdisc {
    kind: String,
    dev: Option<String>,
}

/// Returns those of the interfaces that have no `clsact` queue, and therefore no filter.
pub(super) async fn find_unfiltered(
    interfaces: &BTreeSet<String>,
) -> Result<BTreeSet<String>, NetError> {
    if interfaces.is_empty() {
        return Ok(BTreeSet::new());
    }
    let answer = TC.run(&["-j", "qdisc", "show"], "").await?;
    let queues: Vec<Qdisc> = serde_json::from_str(&answer)
        .map_err(|source| NetError::Answer { program: TC.name, source })?;
    let prepared = queues.into_iter().filter(|queue| queue.kind == "clsact");
    let prepared: BTreeSet<String> = prepared.filter_map(|queue| queue.dev).collect();
    Ok(interfaces.difference(&prepared).cloned().collect())
}
