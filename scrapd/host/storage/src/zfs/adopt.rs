//! Takes an existing dataset as that of a volume, and gives it back. Both rename it, and copy nothing.
//!
//! **Invariant:** the dataset records its former name and properties before anything else changes. With this record it
//! is never destroyed.

use std::collections::BTreeMap;

use scrap_schema::id::{Epoch, GrainId};
use serde::{Deserialize, Serialize};

use super::dataset::ZfsDataset;
use super::names::encode_text;
use super::role::{option_properties, role_properties};
use super::{Result, ZfsBackend, remove_mountpoint};
use crate::datasets::{Cause, DatasetId, DatasetOptions, DatasetRole};

/// Key of the record among the texts of a dataset.
const RECORD: &str = "scrap:adopted";
/// The properties that SCRAP sets, and that a dataset can inherit.
const MANAGED: [&str; 7] =
    ["mountpoint", "readonly", "exec", "setuid", "devices", "sharenfs", "sharesmb"];
/// The others that it sets, with their defaults.
const NOT_INHERITED: [(&str, &str); 3] =
    [("canmount", "on"), ("quota", "none"), ("refquota", "none")];
/// Properties whose inherited values stay although the dataset gets another parent.
const KEPT: [&str; 14] = [
    "aclinherit",
    "aclmode",
    "acltype",
    "atime",
    "checksum",
    "compression",
    "copies",
    "dedup",
    "dnodesize",
    "recordsize",
    "snapdir",
    "special_small_blocks",
    "sync",
    "xattr",
];

/// A child must not return before its parent is mounted again.
static RENAMING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// What a dataset was before it was adopted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Adopted {
    name: String,
    /// The volume that has adopted its parent together with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    above: Option<GrainId>,
    /// The properties that were set on the dataset itself.
    properties: BTreeMap<String, String>,
    /// The file systems that were mounted, by their names after that of the dataset, with their `canmount`.
    mounted: BTreeMap<String, String>,
}

impl Adopted {
    pub(super) fn of(found: &ZfsDataset) -> Option<Self> {
        serde_json::from_str(found.custom_properties().get(RECORD)?).ok()
    }
}

fn is_own(property: &str) -> bool {
    property.starts_with("scrap:")
}

impl ZfsBackend {
    /// See `Datasets::adopt`.
    pub(super) async fn adopt(
        &self,
        id: DatasetId,
        epoch: Epoch,
        name: &str,
        above: Option<GrainId>,
        options: DatasetOptions,
    ) -> Result<()> {
        if self.find(id).await?.is_none() {
            let _alone = RENAMING.lock().await;
            let found = match above.zip(name.rsplit('/').next()) {
                None => self.adoptable(id, name).await?,
                Some((above, last)) => {
                    let present = format!("{}/{last}", self.names.of(DatasetId::Grain(above)));
                    self.get_named(id, &present).await?
                }
            };
            let record = Adopted { above, ..self.record(&found, name).await? };
            if let Err(cause) = self.take(&found, &record, epoch, options).await {
                let record = Adopted { name: found.name.clone(), ..record };
                self.restore_properties(id, &record).await?;
                self.finish_return(id, &record).await?;
                return Err(match cause {
                    Cause::Busy(_) => Cause::Adoption(format!(
                        "dataset {name} is in use; stop the programs and shares that use it"
                    )),
                    cause => cause,
                });
            }
        }
        self.set_options(id, options).await?;
        self.open_owner_head(id).await?;
        // The rename has also unmounted the children that have a mountpoint elsewhere.
        let found = self.get_existing(id).await?;
        let mounted = Adopted::of(&found).map(|it| it.mounted).unwrap_or_default();
        for rest in mounted.keys().filter(|rest| !rest.is_empty()) {
            if let Err(cause) = self.mount(&format!("{}{rest}", found.name)).await {
                tracing::warn!(dataset = %id, child = rest, %cause, "cannot mount a child of an adopted dataset");
            }
        }
        Ok(())
    }

    /// Reads a dataset that is about to be adopted.
    pub(super) async fn adoptable(&self, id: DatasetId, name: &str) -> Result<ZfsDataset> {
        let refuse = |why: &str| Err(Cause::Adoption(format!("dataset {name} {why}")));
        let (root, pool) = (self.names.root(), self.names.pool());
        let instead = "offer it as a directory (docs/volumes.md#directories-of-a-node), or copy its files into a new volume";
        let is_below = |one: &str, other: &str| format!("{one}/").starts_with(&format!("{other}/"));
        if !is_below(name, pool) {
            return refuse(&format!(
                "is in a pool that SCRAP does not use; add that pool to the node (docs/pools.md), {instead}"
            ));
        }
        if is_below(name, root) || is_below(root, name) {
            return refuse(&format!(
                "overlaps {root}, which has the grains of this node; name another one"
            ));
        }
        let Some(found) = self.find_named(id, name).await? else {
            return refuse("does not exist; `zfs list` on the node shows the names");
        };
        let root_of_key = found.effective("encryptionroot").filter(|it| *it != "-");
        if found.effective("type").is_some_and(|it| it != "filesystem") {
            refuse("is not a file system; name one")
        } else if found.clone_of().is_some() {
            refuse("is a clone; run `zfs promote` for it first")
        } else if root_of_key.is_some_and(|key| !is_below(root, key)) {
            refuse(&format!(
                "has another encryption key than {root}, which its copies would lack; {instead}"
            ))
        } else if let Some(own) =
            found.snaps.permanent.iter().map(|it| &it.full).chain(&found.snaps.temporary).next()
        {
            refuse(&format!(
                "has the snapshot {own}, which SCRAP would take for one of its own; rename it"
            ))
        } else {
            Ok(found)
        }
    }

    /// Returns the record for a dataset. An attempt that was interrupted has left the right one.
    async fn record(&self, found: &ZfsDataset, name: &str) -> Result<Adopted> {
        if let Some(record) = Adopted::of(found).filter(|it| it.name == name) {
            return Ok(record);
        }
        let list =
            ["list", "-H", "-t", "filesystem", "-r", "-o", "name,mounted,canmount", &found.name];
        let listing = self.tools.zfs(&list).await?;
        let mounted = listing
            .lines()
            .filter_map(|line| line.strip_prefix(&found.name)?.split_once("\tyes\t"));
        let local = found
            .properties
            .iter()
            .filter(|(name, it)| it.is_local && !it.is_computed && !is_own(name));
        Ok(Adopted {
            name: name.to_owned(),
            above: None,
            properties: local.map(|(name, it)| (name.clone(), it.value.clone())).collect(),
            mounted: mounted
                .map(|(name, canmount)| (name.to_owned(), canmount.to_owned()))
                .collect(),
        })
    }

    async fn take(
        &self,
        found: &ZfsDataset,
        record: &Adopted,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        let text = serde_json::to_string(record).map_err(|it| Cause::Adoption(it.to_string()))?;
        self.set(&found.name, &encode_text(RECORD, &text)).await?;
        self.unmount(&found.name).await?;
        let parent = self.get_named(found.id, &self.names.parent("grains")).await?;
        let kept = KEPT.iter().filter_map(|name| Some((*name, found.properties.get(*name)?)));
        let kept = kept.filter(|(name, it)| !it.is_local && !parent.has_property(name, &it.value));
        let mut properties: Vec<_> =
            kept.map(|(name, it)| (name.to_owned(), it.value.clone())).collect();
        properties.extend(option_properties(options)?);
        properties.extend(role_properties(DatasetRole::Owner, epoch));
        self.set(&found.name, &properties).await?;
        self.rename(&found.name, &self.names.of(found.id)).await
    }

    /// Gives an adopted dataset back, without the snapshots and bookmarks of SCRAP.
    pub(super) async fn give_back(&self, found: &ZfsDataset, record: &Adopted) -> Result<()> {
        let (name, _alone) = (&record.name, RENAMING.lock().await);
        if let Some(above) = record.above
            && self.find(DatasetId::Grain(above)).await?.is_some()
        {
            return Err(Cause::Busy(format!("{name} returns after its parent")));
        }
        if self.find_named(found.id, name).await?.is_some() {
            let own = &found.name;
            return Err(Cause::Adoption(format!(
                "another dataset has the name {name} now; rename it, then {own} gets this name"
            )));
        }
        let parent = name.rsplit_once('/').map_or("", |it| it.0);
        if self.find_named(found.id, parent).await?.is_none() {
            return Err(Cause::Adoption(format!(
                "{name} needs its parent {parent}; release or create it"
            )));
        }
        let needed = self.dependents(&found.name).await?;
        let mut own: Vec<_> = found.snaps.permanent.iter().collect();
        own.retain(|it| needed.iter().all(|(_, origin)| *origin != it.full));
        self.release_before_destroy(&own).await?;
        let own: Vec<String> =
            own.iter().map(|it| it.full.clone()).chain(found.snaps.temporary.clone()).collect();
        self.unmount(&found.name).await?;
        self.destroy_snapshots(&found.name, &own).await?;
        for bookmark in &found.snaps.bookmarks {
            self.tools.zfs(&["destroy", &bookmark.full]).await?;
        }
        let mut former = Adopted { name: found.name.clone(), ..record.clone() };
        // Grains can have left setuid programs of any user of the node.
        former.properties.insert("setuid".to_owned(), "off".to_owned());
        self.restore_properties(found.id, &former).await?;
        self.tools.zfs(&["rename", &found.name, name]).await?;
        remove_mountpoint(self.names.mountpoint(found.id)).await?;
        self.finish_return(found.id, record).await
    }

    /// Sets the properties of the dataset that a record names to those of the record. The admin's later changes of other
    /// properties stay.
    async fn restore_properties(&self, id: DatasetId, record: &Adopted) -> Result<()> {
        let found = self.get_named(id, &record.name).await?;
        let is_new =
            |name: &str| found.value(name).is_some() && !record.properties.contains_key(name);
        for name in MANAGED.into_iter().chain(KEPT).filter(|name| is_new(name)) {
            self.unset(&found.name, name).await?;
        }
        let mut defaults = Vec::new();
        for (name, default) in NOT_INHERITED.into_iter().filter(|(name, _)| is_new(name)) {
            // Only this option resets them, and old versions of ZFS refuse it.
            let reset = self.tools.zfs(&["inherit", "-S", name, &found.name]).await;
            defaults.extend(reset.is_err().then_some((name, default)));
        }
        let is_managed =
            |name: &str| MANAGED.contains(&name) || NOT_INHERITED.iter().any(|(it, _)| *it == name);
        let former = record.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let former = former.filter(|(name, value)| {
            found.value(name).is_none_or(|it| it != *value && is_managed(name))
        });
        let changed = defaults.into_iter().chain(former).map(|(name, value)| {
            let is_unlimited =
                value == "0" && (name.ends_with("quota") || name.ends_with("reservation"));
            (name.to_owned(), if is_unlimited { "none" } else { value }.to_owned())
        });
        self.set(&found.name, &changed.collect::<Vec<_>>()).await
    }

    /// Mounts what was mounted, and removes the properties of SCRAP from a dataset that has its own name.
    async fn finish_return(&self, id: DatasetId, record: &Adopted) -> Result<()> {
        let found = self.get_named(id, &record.name).await?;
        for (name, _) in found.properties.iter().filter(|(name, it)| it.is_local && is_own(name)) {
            self.unset(&found.name, name).await?;
        }
        for (rest, canmount) in &record.mounted {
            let name = format!("{}{rest}", record.name);
            let Some(present) = self.find_named(id, &name).await? else { continue };
            if !present.has_property("canmount", canmount) {
                self.restore_canmount(id, &name, canmount).await?;
            }
            if let Err(cause) = self.mount(&name).await {
                tracing::warn!(dataset = name, %cause, "cannot mount a dataset that was given back");
            }
        }
        Ok(())
    }

    /// Gives a child its former `canmount`, without a local value if the default or a received one is the same.
    async fn restore_canmount(&self, id: DatasetId, name: &str, canmount: &str) -> Result<()> {
        let is_reset = self.tools.zfs(&["inherit", "-S", "canmount", name]).await.is_ok();
        let found = self.find_named(id, name).await?;
        if is_reset && found.is_some_and(|it| it.has_property("canmount", canmount)) {
            return Ok(());
        }
        self.set(name, &[("canmount".to_owned(), canmount.to_owned())]).await
    }

    /// Moves the child datasets of an adopted dataset that has become an orphan to its clone, which replaces it.
    pub(super) async fn take_over_children(&self, clone: &ZfsDataset) -> Result<()> {
        let origin = clone.clone_of().and_then(|full| full.split_once('@'));
        let Some((orphan, _)) = origin.filter(|_| Adopted::of(clone).is_some()) else {
            return Ok(());
        };
        for child in self.child_names(orphan).await? {
            self.rename(&child, &child.replacen(orphan, &clone.name, 1)).await?;
        }
        Ok(())
    }
}
