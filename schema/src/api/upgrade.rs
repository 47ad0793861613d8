//! Clusters whose nodes run different versions of `scrapd`: the functions that wait for an upgrade.

use serde::{Deserialize, Serialize};

use crate::feature::Feature;
use crate::id::Name;
use crate::version::DaemonVersion;

/// Functions that wait for the upgrade of some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UpgradeView {
    /// Version of `scrapd` that these functions need on all nodes.
    pub version: String,
    /// The nodes that have an older version, by name.
    pub nodes: Vec<Name>,
    /// The functions.
    pub functions: Vec<String>,
}

/// Returns the functions that wait for an upgrade of nodes. `versions` contains the version of each node.
#[must_use]
pub fn missing_upgrades(mut versions: Vec<(Name, String)>) -> Vec<UpgradeView> {
    versions.sort();
    let upgrades = Feature::ALL.chunk_by(|a, b| a.since() == b.since()).filter_map(|features| {
        let version = features.first()?.since().to_string();
        let outdated = versions.iter().filter(|(_, present)| is_older(present, &version));
        let nodes = outdated.map(|(name, _)| name.clone()).collect();
        let functions = features.iter().map(|feature| feature.text().to_owned()).collect();
        Some(UpgradeView { version, nodes, functions })
    });
    upgrades.filter(|upgrade| !upgrade.nodes.is_empty()).collect()
}

/// Returns whether one version of the daemon is older than another one. A text that is no version counts as the oldest.
#[must_use]
pub fn is_older(version: &str, than: &str) -> bool {
    DaemonVersion::parse(version) < DaemonVersion::parse(than)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        for (version, than, expected) in [
            ("0.1.0", "0.1.1", true),
            ("0.1.1", "0.1.1", false),
            ("0.1.9", "0.1.10-rc1", true),
            ("1.0.0", "0.9.9", false),
            ("new", "0.0.1", true),
        ] {
            assert_eq!(is_older(version, than), expected, "{version} {than}");
        }
    }

    #[test]
    fn functions_wait_for_the_nodes_with_older_versions() {
        let missing = |versions: [&str; 3]| {
            let names: [Name; 3] = ["cy", "ben", "ada"].map(|name| name.parse().unwrap());
            let versions = versions.map(str::to_owned);
            let missing = missing_upgrades(names.into_iter().zip(versions).collect());
            missing.iter().flat_map(|it| &it.nodes).map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(missing(["0.1.7", "0.1.8", "0.1.7"]), ["ada", "cy"]);
        assert!(missing(["0.1.8", "0.1.9", "1.0.0"]).is_empty());
    }
}
