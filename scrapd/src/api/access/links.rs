//! The one-time links that were not opened yet. Only the memory of the leader contains them. So a link works at most
//! once, and ends if the leader changes. The link of a family member also ends with the removal of this member.

use std::collections::BTreeMap;
use std::sync::Mutex;

use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_host::os::sync::lock;
use scrap_schema::access::{Grant, Role};
use scrap_schema::spec::has_all;
use scrap_schema::time::{BootTime, Timestamp};

use super::principal::Principal;

/// Maximum number of links.
pub(crate) const LINKS_MAX: usize = 100;

/// The links, by the hash of their code.
#[derive(Default)]
pub(crate) struct Links(Mutex<BTreeMap<[u8; 32], Link>>);

/// A link that signs a browser in.
pub(crate) struct Link {
    pub(crate) grant: Grant,
    /// The name that the admin has given to the device.
    pub(crate) device: Option<String>,
    /// When the passkeys of the device expire.
    pub(crate) passkeys_until: Timestamp,
    /// The admin who has created it.
    pub(crate) creator: Principal,
    pub(crate) ends: BootTime,
    /// Whether it is for a family member who exists, by [`is_for_member`].
    pub(crate) has_member: bool,
}

/// Returns whether a grant is for an owner who has a grain or a token. The dashboard lists these as family members.
pub(crate) fn is_for_member(cluster: &Cluster, grant: &Grant) -> bool {
    let mut grains =
        cluster.grains.values().filter(|it| it.trashed_until.is_none() && !it.is_volume());
    let mut grants = cluster.tokens.values().map(|it| &it.grant);
    grant.role == Role::Owner
        && (grains.any(|it| has_all(&it.labels, &grant.grains))
            || grants.any(|it| it.role == Role::Owner && it.grains == grant.grains))
}

impl Links {
    /// Adds a link. Returns `false` if there are too many.
    pub(crate) fn add(&self, code: &str, link: Link) -> bool {
        self.with(|links| links.len() < LINKS_MAX && links.insert(key_of(code), link).is_none())
    }

    /// Removes and returns a link.
    pub(crate) fn take(&self, code: &str) -> Option<Link> {
        self.with(|links| links.remove(&key_of(code)))
    }

    /// Removes the links of the family members that a change has removed.
    pub(crate) fn follow(&self, cluster: &Cluster) {
        self.with(|links| {
            links.retain(|_, link| {
                let had_member =
                    std::mem::replace(&mut link.has_member, is_for_member(cluster, &link.grant));
                link.has_member || !had_member
            });
        });
    }

    fn with<R>(&self, f: impl FnOnce(&mut BTreeMap<[u8; 32], Link>) -> R) -> R {
        let (mut links, now) = (lock(&self.0), clock::boot_time());
        links.retain(|_, link| link.ends > now);
        f(&mut links)
    }
}

fn key_of(code: &str) -> [u8; 32] {
    blake3::hash(code.as_bytes()).into()
}
