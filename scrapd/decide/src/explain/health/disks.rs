//! Reports disks that fail or wear out, and how to replace them.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::node::{DiskFacts, DiskHealth, MemberRole, NodeRole, PoolMember, PoolState};

use super::input::ViewInput;
use super::text::{about_node, subjects};
use crate::facts::disks::describe_defects;
use crate::facts::observed::NodeReport;
use crate::state::cluster::Node;

const GUIDE: &str = "docs/reference/replace-a-disk.md";
/// The used share of its rated endurance from which an SSD gets a notice.
const WORN_PERCENT: u64 = 90;
/// The same for the number of old defects.
const WORN_DEFECTS: u64 = 10;

/// Returns one reason for all failing disks of a node. Disks are replaced one at a time, so the hint concerns the most
/// urgent one.
pub(super) fn reason(input: &ViewInput<'_>, node: &Node) -> Option<Finding> {
    let NodeReport { disks, pool: main, pools, .. } = input.observed.nodes.get(&node.id)?;
    let mut failing = Vec::from_iter(disks.iter().filter(|it| it.health == DiskHealth::Failing));
    failing.sort_by_key(|disk| match disk.member.as_ref().map(|it| (it.role, it.is_open())) {
        Some((MemberRole::Essential, true)) | None => 0,
        Some((MemberRole::Replacing, _)) => 1,
        Some((MemberRole::Essential | MemberRole::Redundant, false)) => 2,
        Some((MemberRole::Redundant, true) | (MemberRole::Optional, _)) => 3,
    });
    let is_suspended = |pool: &str| {
        let other = pools.values().find(|it| it.dataset.split('/').next() == Some(pool));
        other
            .map(|it| &it.storage)
            .or(main.as_ref())
            .is_some_and(|it| it.state == PoolState::Suspended)
    };
    let first = failing.first()?;
    let hint = Some(match &first.member {
        Some(PoolMember { pool, .. }) if is_suspended(pool) => format!(
            "check the cables, and run `zpool clear {pool}` on {}. If the disk is broken, follow {GUIDE}",
            node.name
        ),
        Some(_) | None if failing.len() > 1 => {
            format!("begin with {}: {}", first.label(), hint(input, node, first))
        }
        Some(_) | None => hint(input, node, first),
    });
    let sentence = |disk: &&DiskFacts| {
        format!("on node {}, {} is failing: {}", node.name, disk.label(), disk.problems.join(", "))
    };
    let text = Vec::from_iter(failing.iter().map(sentence)).join("; ");
    // A new subject causes a new notification.
    let disks = subjects("disks", failing.iter().map(|disk| format!("{}/{}", node.name, disk.id)));
    let about = [subjects("nodes", [&node.name]), disks].concat();
    Some(Finding { hint, ..Finding::new(FindingCode::DiskFailing, about, text) })
}

fn hint(input: &ViewInput<'_>, node: &Node, disk: &DiskFacts) -> String {
    let name = &node.name;
    let is_alone =
        !input.cluster.online_nodes().any(|it| it.id != node.id && it.role == NodeRole::Data);
    let rescue = match is_alone {
        true => "make sure that `scrapctl backup ls` shows current backups".to_owned(),
        false => format!("move the grains away with `scrapctl node drain {name}`"),
    };
    let Some(member @ PoolMember { pool, guid, .. }) = &disk.member else {
        return format!("the system is on this disk: {rescue}, and follow {GUIDE}");
    };
    let command = format!("zpool replace {pool} {guid}");
    let replace = match &disk.replacement {
        // A bare disk would lack the boot loader, or store the data without encryption.
        _ if disk.is_system || !disk.is_direct => format!(
            "give a new disk the partitions, encryption and boot loader of the old one, and run `{command} DEVICE` on {name}"
        ),
        Some(empty) => {
            format!("run `{command} {empty}` on {name}, which overwrites this empty disk")
        }
        None => format!(
            "connect an empty disk that is at least as large to {name}; `scrapctl status` then shows the path for `{command} DISK`"
        ),
    };
    let dismiss = match (member.state.as_str(), member.errors().iter().any(|it| it.1 > 0)) {
        ("OFFLINE" | "REMOVED" | "UNAVAIL", _) => {
            format!(
                ". If it was only disconnected, connect it and run `zpool online {pool} {guid}`"
            )
        }
        ("FAULTED" | "DEGRADED", _) | (_, true) => {
            format!(". If a cable was the cause, run `zpool clear {pool}`")
        }
        (_, false) => String::new(),
    };
    match member.role {
        MemberRole::Redundant => format!("{replace}{dismiss}"),
        MemberRole::Essential => {
            format!(
                "no other disk has its data, so leave it connected, and {rescue}. Then {replace}{dismiss}"
            )
        }
        MemberRole::Replacing => {
            "wait for the end of the replacement: docs/disks.md#replace-a-failing-disk".to_owned()
        }
        MemberRole::Optional => {
            format!("the pool does not need it: run `zpool remove {pool} {guid}` on {name}")
        }
    }
}

pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let mut all = Vec::new();
    for node in input.cluster.online_nodes() {
        let (name, Some(report)) = (&node.name, input.observed.nodes.get(&node.id)) else {
            continue;
        };
        for (pool, facts) in report.all_pools() {
            let Some(percent) = facts.resilvered_percent else { continue };
            let pool = pool.map_or_else(|| "the pool".to_owned(), |name| format!("pool {name}"));
            let text = format!("{pool} of node {name} is being resilvered: {percent} % done");
            all.push(about_node(FindingCode::Resilvering, name, text));
        }
        for disk in report.disks.iter().filter(|it| it.health != DiskHealth::Failing) {
            let Some(smart) = &disk.smart else { continue };
            let wear = smart.wear_percent.filter(|it| *it >= WORN_PERCENT);
            let wear = wear.map(|it| format!("has used {it} % of its rated endurance"));
            let old = describe_defects(smart)
                .filter(|_| smart.reallocated.max(smart.uncorrectable) >= Some(WORN_DEFECTS));
            for what in wear.into_iter().chain(old.map(|it| format!("has defects ({it})"))) {
                let text = format!("on node {name}, {} {what}", disk.label());
                all.push(about_node(FindingCode::DiskWorn, name, text));
            }
        }
    }
    all
}
