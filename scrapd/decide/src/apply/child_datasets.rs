//! Reports of nodes about datasets that administrators have created below those of grains.

use scrap_schema::codes::EventCode;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::ChildDatasets;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::Outcome;
use crate::state::refusal::Refusal;

/// Records the child datasets of a grain on a node. `None`: there are none any more.
pub(super) fn record(
    change: &mut StateChange<'_>,
    id: GrainId,
    node: NodeId,
    datasets: Option<&ChildDatasets>,
) -> Result<Outcome, Refusal> {
    let node_name = change.node(node)?.name.clone();
    let grain = change.grain(id)?;
    let (name, before) = (grain.name.clone(), grain.child_datasets.get(&node).cloned());
    if before.as_ref() == datasets {
        return Ok(Outcome::Unchanged);
    }
    let all = &mut change.grain_mut(id)?.child_datasets;
    match datasets {
        Some(datasets) => all.insert(node, datasets.clone()),
        None => all.remove(&node),
    };
    let about = EventSubject { node: Some(node), ..EventSubject::grain(id) };
    match datasets {
        // Only their size has changed.
        Some(now) if before.as_ref().is_some_and(|before| before.names == now.names) => (),
        Some(now) => {
            let message = format!(
                "grain {name}: {now} on node {node_name} is not copied to other nodes, because SCRAP did not create it"
            );
            change.emit_warning(EventCode::DataNotCopied, about, message);
        }
        None => {
            let message =
                format!("grain {name}: node {node_name} has no data any more that is not copied");
            change.emit_info(EventCode::AllDataCopied, about, message);
        }
    }
    Ok(Outcome::Done)
}
