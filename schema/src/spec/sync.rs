//! The keys of a policy for synchronous replication.

use serde::{Deserialize, Serialize};

use super::{Failover, Policy, Replicate};
use crate::id::Name;
use crate::unit::Span;

/// When a write is acknowledged to the client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicationMode {
    /// At once. A failover loses the writes since the last copy.
    #[default]
    Async,
    /// When another node has the write. For containers and applications on Linux with ZFS.
    Sync,
}

/// What a grain with synchronous replication does while no copy can be reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WithoutCopy {
    /// It answers after `timeout`. A failover can then lose acknowledged writes.
    #[default]
    Continue,
    /// It stays silent until a copy has its writes.
    Wait,
}

impl Replicate {
    /// Returns whether answers wait for a copy.
    #[must_use]
    pub fn is_sync(&self) -> bool {
        self.mode == ReplicationMode::Sync
    }

    /// Returns whether the grain answers while no copy can be reached.
    #[must_use]
    pub fn continues_without_copy(&self) -> bool {
        self.without_copy.unwrap_or_default() == WithoutCopy::Continue
    }

    /// Returns how long answers wait for a copy that makes no progress.
    #[must_use]
    pub fn sync_timeout(&self) -> Span {
        self.timeout.unwrap_or(Span::from_secs(5))
    }
}

impl Policy {
    /// Returns the built-in policy `lossless`. A cluster has it as soon as all nodes can decode it.
    #[must_use]
    pub fn lossless() -> (Name, Self) {
        let replicate = Replicate {
            mode: ReplicationMode::Sync,
            without_copy: Some(WithoutCopy::Wait),
            ..Replicate::default()
        };
        let failover = Failover { after: Span::ZERO, ..Failover::default() };
        let name = "lossless".parse().unwrap_or_else(|_| unreachable!("a valid name"));
        (name, Self { replicate, failover, ..Self::standard() })
    }
}
