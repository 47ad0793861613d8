//! Policies: the rules for the copies, the failover and the snapshots of grains.

use serde::{Deserialize, Serialize};

use super::backup::BackupPolicy;
use super::sync::{ReplicationMode, WithoutCopy};
use super::updates::UpdateWindow;
use crate::availability::Availability;
use crate::id::Name;
use crate::unit::Span;

/// Rules for the copies, the failover, the snapshots and the backups of a class of grains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Policy {
    /// How copies are made.
    pub replicate: Replicate,
    /// Conditions for a failover when the owner of a grain fails.
    pub failover: Failover,
    /// Which replication snapshots are kept.
    pub snapshots: SnapshotRetention,
    /// Backups to storage outside of the cluster. The default is `backup` of the `standard` policy. If that is missing
    /// or disabled, all targets get nightly backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupPolicy>,
    /// When applications get the current images of their tags. By default they never do by themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdateWindow>,
    /// The downtime budget of each grain. By default there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
}

/// How copies are made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Replicate {
    /// With `sync`, the grain acknowledges a write only after another node has it.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub mode: ReplicationMode,
    /// With `mode: sync`: what the grain does while no copy can be reached. The default is `continue`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without_copy: Option<WithoutCopy>,
    /// With `mode: sync`: how long a copy may make no progress before `withoutCopy` applies. The default is 5s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// Longest time between a write and the snapshot that carries it to the copies.
    pub every: Span,
    /// Number of copies on other nodes.
    pub copies: u32,
    /// Node label over whose values the copies are spread, such as `zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// Age from which on a copy is reported as too old.
    pub alert_after: Span,
}

impl Default for Replicate {
    fn default() -> Self {
        Self {
            mode: ReplicationMode::Async,
            without_copy: None,
            timeout: None,
            every: Span::from_secs(15),
            copies: 2,
            spread: Some("zone".to_owned()),
            alert_after: Span::from_secs(120),
        }
    }
}

/// Conditions for a failover when the owner of a grain fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Failover {
    /// Whether the cluster fails the grain over automatically.
    pub mode: FailoverMode,
    /// Shortest time that the owner must be unresponsive before the grain is started on another node.
    pub after: Span,
    /// Maximum data loss of an automatic failover. A failover that would lose more waits for an operator.
    pub max_data_loss: Span,
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            mode: FailoverMode::Auto,
            after: Span::from_secs(180),
            max_data_loss: Span::from_secs(60),
        }
    }
}

/// Whether a failover is automatic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FailoverMode {
    /// The grain runs under the lease of its node. When this lease has expired, the cluster starts the grain on another
    /// node.
    #[default]
    Auto,
    /// The grain runs without a lease, and continues without quorum. Only an operator starts it on another node.
    Manual,
}

crate::text::display_as_serialized!(FailoverMode);

/// Which replication snapshots the owner keeps, in addition to those that copies need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename = "Keep", deny_unknown_fields, rename_all = "kebab-case", default)]
#[schema(as = Keep)]
pub struct SnapshotRetention {
    /// Number of newest snapshots that are kept.
    pub keep_last: u32,
    /// Number of most recent hours whose last snapshot is kept.
    pub keep_hourly: u32,
    /// Number of most recent days whose last snapshot is kept.
    pub keep_daily: u32,
}

impl Default for SnapshotRetention {
    fn default() -> Self {
        Self { keep_last: 12, keep_hourly: 48, keep_daily: 14 }
    }
}

impl Policy {
    /// Returns the name of the policy that a grain has if its manifest names none.
    #[must_use]
    pub fn standard_name() -> Name {
        "standard".parse().unwrap_or_else(|_| unreachable!("a valid name"))
    }

    /// Returns the policy for services such as mail and calendars, which must not lose data but can be down for some
    /// minutes.
    #[must_use]
    pub fn standard() -> Self {
        Self::default()
    }

    /// Returns the backup settings that apply: its own, those of the cluster's `standard` policy, or the defaults.
    #[must_use]
    pub fn effective_backup<'a>(&'a self, standard: Option<&'a Self>) -> &'a BackupPolicy {
        let inherited = standard.and_then(|it| it.backup.as_ref()).filter(|it| !it.is_disabled());
        self.backup.as_ref().or(inherited).unwrap_or(&BackupPolicy::DEFAULT)
    }

    /// Returns the policies of every new cluster: `relaxed`, `standard`, `prompt`.
    #[must_use]
    pub fn built_in() -> Vec<(Name, Self)> {
        let relaxed = Self {
            replicate: Replicate {
                every: Span::from_secs(300),
                copies: 1,
                alert_after: Span::from_secs(1800),
                ..Replicate::default()
            },
            failover: Failover {
                mode: FailoverMode::Auto,
                after: Span::from_secs(600),
                max_data_loss: Span::from_secs(3600),
            },
            snapshots: SnapshotRetention { keep_last: 4, keep_hourly: 24, keep_daily: 7 },
            ..Self::standard()
        };
        let prompt = Self {
            failover: Failover {
                mode: FailoverMode::Auto,
                after: Span::from_secs(0),
                max_data_loss: Span::from_secs(300),
            },
            snapshots: SnapshotRetention { keep_last: 4, keep_hourly: 24, keep_daily: 7 },
            ..Self::standard()
        };
        let named = [("relaxed", relaxed), ("standard", Self::standard()), ("prompt", prompt)];
        named.into_iter().filter_map(|(name, policy)| Some((name.parse().ok()?, policy))).collect()
    }
}
