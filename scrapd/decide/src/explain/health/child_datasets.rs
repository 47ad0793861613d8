//! The datasets that administrators have created below those of grains.

use scrap_schema::codes::{Finding, FindingCode};

use super::input::ViewInput;
use super::text::{about_grain, by_message};
use crate::state::rules::uncopied_data;

/// Returns a finding for the data of each grain that only one node has, because SCRAP does not copy it. An operator
/// has created the dataset, so the cluster is healthy.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let grains = input.cluster.live_grains();
    let places = grains.flat_map(|it| it.child_datasets.keys().map(move |node| (it, *node)));
    by_message(places.filter_map(|(grain, node)| {
        let (name, data) = (&grain.name, uncopied_data(input.cluster, grain, node)?);
        let text = format!(
            "grain {name}: {data} is not copied to other nodes (docs/storage.md#datasets-of-your-own)"
        );
        Some(about_grain(FindingCode::DataNotCopied, grain, text))
    }))
}
