//! The datasets that administrators have created below those of grains.

use scrap_schema::codes::{Finding, FindingCode};

use super::input::ViewInput;
use super::text::about_grain;
use crate::state::cluster::Grain;
use crate::state::rules::uncopied_data;

/// Returns a finding for the data of each grain that only one node has, because SCRAP does not copy it. An operator
/// has created the dataset, so the cluster is healthy.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let describe = |grain: &Grain| {
        let nodes = grain.child_datasets.keys();
        let data = nodes.filter_map(|node| uncopied_data(input.cluster, grain, *node));
        let sentences = data.map(|data| {
            format!(
                "grain {}: {data} is not copied to other nodes (docs/storage.md#datasets-of-your-own)",
                grain.name
            )
        });
        sentences
            .map(|text| about_grain(FindingCode::DataNotCopied, grain, text))
            .collect::<Vec<_>>()
    };
    let grains = input.cluster.live_grains();
    let mut notices: Vec<Finding> = grains.flat_map(describe).collect();
    notices.sort_by(|one, other| one.message.cmp(&other.message));
    notices
}
