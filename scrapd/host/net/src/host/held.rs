//! Keeps the list of the grains whose packets are held, and the rules of iptables that queue them.

use std::collections::BTreeSet;

use scrap_host_os::sync::lock;
use scrap_schema::id::GrainId;

use super::{HostNet, NFT};
use crate::error::NetError;
use crate::program::NetProgram;
use crate::{hold, host_name};

const IPTABLES: [NetProgram; 2] = [
    NetProgram { name: "iptables", package: "iptables" },
    NetProgram { name: "ip6tables", package: "iptables" },
];

/// The interfaces whose packets are held.
#[derive(Debug, Default)]
pub(super) struct HeldInterfaces {
    pub(super) wanted: BTreeSet<String>,
    /// Those in the table that was last loaded.
    pub(super) loaded: BTreeSet<String>,
    /// Those that an earlier daemon has left in the table, until `wanted` is up to date. `None`: not read yet.
    inherited: Option<BTreeSet<String>>,
}

impl HeldInterfaces {
    /// Returns the interfaces for the next table.
    pub(super) fn required(&self) -> BTreeSet<String> {
        self.wanted.iter().chain(self.inherited.iter().flatten()).cloned().collect()
    }
}

impl HostNet {
    /// Sets the grains whose packets are held from the next [`Self::apply`] on. Unless the list `is_current`, those that
    /// an earlier daemon has held stay held, too.
    pub fn set_held(&self, grains: &BTreeSet<GrainId>, is_current: bool) {
        let mut held = lock(&self.held);
        held.wanted = grains.iter().copied().map(host_name).collect();
        if is_current {
            held.inherited = Some(BTreeSet::new());
        }
    }

    /// Returns whether the kernel holds the packets of a grain.
    #[must_use]
    pub fn holds(&self, grain: GrainId) -> bool {
        lock(&self.held).loaded.contains(&host_name(grain))
    }

    /// Reads which packets an earlier daemon has held, before its table is replaced.
    pub(super) async fn inherit_held(&self) {
        if lock(&self.held).inherited.is_none() {
            // The chain exists only while packets are held.
            let listing =
                NFT.run(&["list", "chain", "inet", &self.settings.table, "hold"], "").await;
            let found = hold::listed_interfaces(&listing.unwrap_or_default()).collect();
            lock(&self.held).inherited.get_or_insert(found);
        }
    }

    /// Adds the missing rules that lead held packets into the [`crate::PacketQueue`], or removes them.
    ///
    /// # Errors
    /// If iptables is missing or fails.
    pub async fn set_queue_rules(&self, are_wanted: bool) -> Result<(), NetError> {
        let changes = hold::queue_rules(if are_wanted { "-A" } else { "-D" });
        for program in IPTABLES.iter().take(if self.kernel.has_v6() { 2 } else { 1 }) {
            let run =
                async |line: &str| program.run(&line.split(' ').collect::<Vec<_>>(), "").await;
            for (check, change) in hold::queue_rules("-C").iter().zip(&changes) {
                if run(check).await.is_ok() != are_wanted {
                    run(change).await?;
                }
            }
        }
        Ok(())
    }
}
