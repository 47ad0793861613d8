//! Describes which nodes are suitable for a grain, and why the others are not. Pure.

use scrap_decide::explain::health::ViewInput;
use scrap_decide::placement::{RankedNode, Ranking, Unfit};
use scrap_schema::api::{CandidateView, PlacementView};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::problem;

/// Returns all nodes: the suitable ones first, in the order of `ranking`, then the others by name. `current` is the
/// node on which the grain runs.
pub(crate) fn placement(
    input: &ViewInput<'_>,
    ranking: &Ranking,
    current: Option<NodeId>,
) -> PlacementView {
    let view = |id, score, reasons| {
        Some(CandidateView {
            node: input.node_name(id)?,
            score,
            reasons,
            current: current == Some(id),
        })
    };
    let suitable =
        ranking.fit.iter().filter_map(|it| view(it.node, Some(it.score), score_parts(it)));
    let unsuitable =
        ranking.unfit.iter().filter_map(|(id, why)| view(*id, None, unfit_reasons(why)));
    let mut unsuitable: Vec<_> = unsuitable.collect();
    unsuitable.sort_by(|one, other| one.node.cmp(&other.node));
    PlacementView { nodes: suitable.chain(unsuitable).collect() }
}

/// Returns why each unsuitable node was rejected, for an error response.
pub(crate) fn candidates(input: &ViewInput<'_>, ranking: &Ranking) -> Vec<problem::Candidate> {
    let candidate = |(node, reasons): (&NodeId, &Vec<Unfit>)| {
        let node: Name = input.node_name(*node)?;
        Some(problem::Candidate { node, reasons: unfit_reasons(reasons) })
    };
    ranking.unfit.iter().filter_map(candidate).collect()
}

/// Returns the points that the score consists of, each with its reason.
fn score_parts(candidate: &RankedNode) -> Vec<String> {
    candidate.parts.iter().map(|part| format!("{:+} {}", part.points, part.what)).collect()
}

fn unfit_reasons(reasons: &[Unfit]) -> Vec<String> {
    reasons.iter().map(ToString::to_string).collect()
}
