//! Describes whether clients reach the grains after a failure: names need the proxy, and connected grains need one house.

use super::{ForecastInput, GrainForecast};
use crate::placement::{Anchors, PlacementPurpose, PlacementRequest, are_apart, place};
use crate::state::cluster::{Cluster, Grain};
use crate::state::routes::{proxy, routes_of};

impl GrainForecast {
    /// Adds the notes for a grain that starts on another node. `after` is the state after all failovers.
    pub(super) fn add_reach(
        &mut self,
        input: ForecastInput<'_>,
        after: &Cluster,
        anchors: &Anchors,
        before: &Grain,
    ) {
        let Some(grain) = after.grains.get(&before.id) else { return };
        let nodes = input.cluster.owner_of(before).zip(after.owner_of(grain));
        if nodes.is_some_and(|(old, new)| are_apart(old, new)) {
            self.notes.extend(match (&grain.program().tunnel, &grain.program().proxy) {
                (Some(tunnel), _) => {
                    Some(format!("it stays public in the other house, through its tunnel to {}", tunnel.endpoint.host()))
                }
                (None, Some(_)) => Some(
                    "it starts behind another router, so its public names need a tunnel: docs/two-houses.md".to_owned(),
                ),
                (None, None) => None,
            });
        }
        let is_down = |(proxy, _): (&Grain, _)| proxy.owner.is_some_and(|it| !after.is_online(it));
        if routes_of(grain).next().is_some() && proxy(after).is_some_and(is_down) {
            self.notes.push("its names stay down, because the proxy does not start".to_owned());
        }
        let stays =
            |it: &&Grain| input.cluster.grains.get(&it.id).is_some_and(|old| old.owner == it.owner);
        for member in [grain].into_iter().chain(anchors.followers(after, grain).filter(stays)) {
            let Some(anchor) = anchors.misplaced(after, member).and(anchors.anchor(after, member))
            else {
                continue;
            };
            let ranking =
                place(after, input.observed, PlacementRequest::of(member, PlacementPurpose::Run));
            let (name, anchor) = (&member.name, &anchor.name);
            self.breaks_policy |= ranking.best().is_none();
            self.notes.push(match ranking.best().map(|to| after.node_name(to)) {
                Some(to) => format!(
                    "{name} is unreachable until it has moved to {to}, into the house of {anchor}"
                ),
                None => format!(
                    "{name} stays unreachable, because it cannot follow {anchor}: {}",
                    ranking.refusals(after)
                ),
            });
        }
    }
}
