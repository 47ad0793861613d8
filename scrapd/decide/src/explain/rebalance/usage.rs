//! The measured memory and processor time of grains and nodes. All shares are in thousandths of a node.

use scrap_schema::id::Name;
use scrap_schema::node::RunReport;

use crate::facts::observed::NodeReport;
use crate::state::cluster::Node;

/// A move must leave the whole usage of its target at or below this share.
const FULL: u64 = 900;
/// A grain that adds less than this share does not count for [`FULL`].
const NEGLIGIBLE: u64 = 10;

/// Memory in bytes, and processor time in thousandths of a core.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    memory: u64,
    cpu: u64,
}

impl Usage {
    pub(super) fn of(run: &RunReport) -> Self {
        Self { memory: run.memory.0, cpu: run.cpu.0 }
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self { memory: with(self.memory, other.memory), cpu: with(self.cpu, other.cpu) }
    }
}

/// What a node has, and what is used of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeUse {
    capacity: Usage,
    /// The usage of its grains.
    grains: Usage,
    /// The usage of its other programs.
    others: Usage,
}

impl NodeUse {
    /// Creates the usage of a node whose grains are not counted yet.
    pub(super) fn new(node: &Node, report: &NodeReport) -> Self {
        Self {
            capacity: Usage { memory: node.facts.memory.0, cpu: node.facts.cpu.0 },
            grains: Usage::default(),
            others: Usage { memory: report.usage.memory.0, cpu: report.usage.cpu.0 },
        }
    }

    /// Counts a grain that the report of the node contains.
    pub(super) fn count(&mut self, grain: Usage) {
        *self =
            Self { others: self.others.combine(grain, u64::saturating_sub), ..self.with(grain) };
    }

    pub(super) fn with(self, grain: Usage) -> Self {
        Self { grains: self.grains.combine(grain, u64::saturating_add), ..self }
    }

    pub(super) fn without(self, grain: Usage) -> Self {
        Self { grains: self.grains.combine(grain, u64::saturating_sub), ..self }
    }

    /// Returns the load that the grains cause.
    pub(super) fn load(self) -> u64 {
        self.share(self.grains)
    }

    /// Returns the larger share of this node that a usage takes.
    pub(super) fn share(self, usage: Usage) -> u64 {
        let shares = self.shares(usage);
        shares.memory.max(shares.cpu)
    }

    fn shares(self, usage: Usage) -> Usage {
        usage.combine(self.capacity, |part, all| {
            part.saturating_mul(1000).checked_div(all).unwrap_or(0)
        })
    }

    /// Returns why the node is too busy for a grain, as the end of a sentence.
    pub(super) fn check_room(self, grain: Usage) -> Result<(), String> {
        let all = self.shares(self.with(grain).grains.combine(self.others, u64::saturating_add));
        let added = self.shares(grain);
        let resources = [("memory", all.memory, added.memory), ("CPU", all.cpu, added.cpu)];
        match resources.into_iter().find(|(_, all, added)| *all > FULL && *added >= NEGLIGIBLE) {
            Some((what, all, _)) => Err(format!("would use {} % of its {what}", all.div_ceil(10))),
            None => Ok(()),
        }
    }

    /// Describes how the move of a grain from this node changes the resource that its grains use most.
    pub(super) fn describe_move(
        self,
        from: &Name,
        target: Self,
        to: &Name,
        grain: Usage,
    ) -> String {
        let before = self.shares(self.grains);
        let is_memory = before.memory >= before.cpu;
        let percent = |node: Self| {
            let shares = node.shares(node.grains);
            (if is_memory { shares.memory } else { shares.cpu }).saturating_add(5) / 10
        };
        format!(
            "the {} usage of grains falls from {} % to {} % on {from}, and rises from {} % to {} % on {to}",
            if is_memory { "memory" } else { "CPU" },
            percent(self),
            percent(self.without(grain)),
            percent(target),
            percent(target.with(grain)),
        )
    }
}
