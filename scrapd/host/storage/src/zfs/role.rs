//! Roles of datasets, as properties and mounts. Every step checks the current state first, so that any of them can be
//! the first one after a crash.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use scrap_host_os::jail_kernel;
use scrap_schema::id::Epoch;
use scrap_schema::unit::Bytes;

use super::dataset::ZfsDataset;
use super::names::{EPOCH, LIMIT, ROLE, SHARED};
use super::{DatasetLockGuard, Result, ZfsBackend, blocking, path_error};
use crate::datasets::{Cause, Dataset, DatasetId, DatasetOptions, DatasetRole, check};

/// Maximum record size. Larger records need a feature that both ends of a stream must have.
pub(super) const RECORD_MAX: u64 = 128 << 10;

/// Disables NFS and SMB sharing, whatever the pool's owner has set for the rest of the pool. Datasets inherit it from
/// their parents, so that it applies at once even if a receive cannot set it.
pub(super) const UNSHARED: [(&str, &str); 2] = [("sharenfs", "off"), ("sharesmb", "off")];

/// Properties of a dataset that cannot be written, executed or mounted.
pub(super) const STANDBY_PROPERTIES: [(&str, &str); 8] = [
    ("readonly", "on"),
    ("canmount", "noauto"),
    ("mountpoint", "none"),
    ("exec", "off"),
    ("setuid", "off"),
    ("devices", "off"),
    UNSHARED[0],
    UNSHARED[1],
];

/// Properties of a standby that datasets inherit while they are in `incoming`, because not every version can set them
/// during a receive.
pub(super) const INHERITED_IN_INCOMING: [&str; 4] = ["readonly", "exec", "setuid", "devices"];

/// Converts pairs to the type that commands take.
pub(super) fn pairs(of: &[(&str, &str)]) -> Vec<(String, String)> {
    of.iter().map(|(property, value)| ((*property).to_owned(), (*value).to_owned())).collect()
}

pub(super) fn role_text(role: DatasetRole) -> &'static str {
    match role {
        DatasetRole::Owner => "owner",
        DatasetRole::Standby => "standby",
        DatasetRole::Orphan => "orphan",
        DatasetRole::Template => "template",
    }
}

/// Returns epoch and role as properties. The role comes last, because it completes a change.
pub(super) fn role_properties(role: DatasetRole, epoch: Epoch) -> Vec<(String, String)> {
    vec![(EPOCH.to_owned(), epoch.to_string()), (ROLE.to_owned(), role_text(role).to_owned())]
}

fn limit_text(bytes: u64) -> String {
    if bytes == 0 { "none".to_owned() } else { bytes.to_string() }
}

/// Returns the pool's limits for an owner that may have `limit` bytes of files in addition to the `shared` ones of its
/// template. `refquota` counts files only. `quota` is not set, because it counts snapshots, too, which the grain cannot
/// remove.
pub(super) fn owner_limits(limit: Bytes, shared: u64) -> Vec<(String, String)> {
    let files = if limit.0 == 0 { 0 } else { limit.0.saturating_add(shared) };
    vec![("refquota".to_owned(), limit_text(files)), ("quota".to_owned(), limit_text(0))]
}

/// Returns the limit, the reservation and the record size as properties. Zero means no limit, or the default. The pool
/// enforces the limit by [`owner_limits`].
pub(super) fn option_properties(options: DatasetOptions) -> Result<Vec<(String, String)>> {
    let record = if options.record_size.0 == 0 { RECORD_MAX } else { options.record_size.0 };
    if !record.is_power_of_two() || !(512..=RECORD_MAX).contains(&record) {
        let what = format!(
            "the record size of {record} bytes is not a power of two from 512 B to 128 KiB"
        );
        return Err(Cause::Io { what, source: std::io::ErrorKind::InvalidInput.into() });
    }
    let limit = (LIMIT.to_owned(), options.quota.0.to_string());
    Ok(match options.is_shared {
        // A volume has no settings for the others, and an adopted dataset keeps its own.
        true => [vec![limit], pairs(&[(SHARED, "yes"), ("setuid", "off")])].concat(),
        false => vec![
            limit,
            ("reservation".to_owned(), limit_text(options.reservation.0)),
            ("recordsize".to_owned(), record.to_string()),
        ],
    })
}

/// Returns true if a separate file system is mounted at this path. Runs no program.
pub(super) async fn is_mountpoint(path: &Path) -> bool {
    let device = async |path: &Path| {
        tokio::fs::symlink_metadata(path).await.ok().map(|metadata| metadata.dev())
    };
    let Some(parent) = path.parent() else { return false };
    let (path_device, parent_device) = (device(path).await, device(parent).await);
    path_device.is_some() && path_device != parent_device
}

impl ZfsBackend {
    /// Returns the properties of a dataset that a grain runs on, or that a template is unpacked into.
    pub(super) fn writable_properties(&self, id: DatasetId, setuid: &str) -> Vec<(String, String)> {
        let mountpoint = self.names.mountpoint(id).display().to_string();
        pairs(&[
            ("readonly", "off"),
            ("canmount", "noauto"),
            ("mountpoint", &mountpoint),
            ("exec", "on"),
            ("setuid", setuid),
            ("devices", "off"),
            UNSHARED[0],
            UNSHARED[1],
        ])
    }

    /// Returns the properties of a new owner. Each occurs once, because OpenZFS rejects a command that repeats one.
    pub(super) fn owner_properties(
        &self,
        id: DatasetId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<Vec<(String, String)>> {
        let mut properties = self.writable_properties(id, "on");
        properties.retain(|(name, _)| name != "setuid" || !options.is_shared);
        properties.extend(option_properties(options)?);
        properties.extend(role_properties(DatasetRole::Owner, epoch));
        Ok(properties)
    }

    /// Returns the writable properties of an existing dataset, which can be that of a volume.
    fn head_properties(&self, found: &ZfsDataset) -> Vec<(String, String)> {
        let setuid = if found.value(SHARED).is_some() { "off" } else { "on" };
        self.writable_properties(found.id, setuid)
    }

    /// Sets the properties that have another value, or would have one after the dataset has left `incoming`.
    pub(super) async fn enforce_properties(
        &self,
        found: &ZfsDataset,
        properties: &[(String, String)],
    ) -> Result<()> {
        let is_incoming = found.name == self.names.incoming(found.id);
        let is_temporary = |property: &str| {
            is_incoming
                && INHERITED_IN_INCOMING.contains(&property)
                && !found.properties.get(property).is_some_and(|value| value.is_local)
        };
        let differ = properties.iter().filter(|(property, value)| {
            !found.has_property(property, value) || is_temporary(property)
        });
        self.set_all(&found.name, &differ.cloned().collect::<Vec<_>>()).await
    }

    /// Makes a head writable and mounts it.
    pub(super) async fn mount_writable(&self, found: &ZfsDataset) -> Result<()> {
        self.enforce_properties(found, &self.head_properties(found)).await?;
        self.enforce_limits(found).await?;
        // Every grain gets here when the daemon starts, and each command takes time.
        if found.is_mounted() && is_mountpoint(&self.names.mountpoint(found.id)).await {
            return Ok(());
        }
        self.mount_head(found).await
    }

    /// Sets the limits of an owner. If its files exceed its limit, the owner keeps its current limits, because it must
    /// run anyway. [`Self::enforce_pending_limit`] sets the limit when they fit.
    async fn enforce_limits(&self, found: &ZfsDataset) -> Result<()> {
        self.store_limit(found).await?;
        match self.enforce_properties(found, &found.limits(DatasetRole::Owner)).await {
            Err(Cause::Program { message, .. }) if message.contains("less than current used") => {
                let limit = found.quota().rounded();
                tracing::warn!(dataset = %found.id, %limit, "cannot enforce the limit: the files are larger");
                Ok(())
            }
            set => set,
        }
    }

    /// Sets the limit of an owner that has none in the pool because its files exceeded it. `files` is their present
    /// size, including what they share with a template.
    pub(super) async fn enforce_pending_limit(&self, found: &mut ZfsDataset, files: Bytes) {
        let limit = found.quota().0;
        let is_pending = limit > 0 && found.has_property("refquota", "none");
        if !is_pending || files.0 > limit.saturating_add(found.shared_size()) {
            return;
        }
        let mut limits = found.limits(DatasetRole::Owner);
        limits.push((LIMIT.to_owned(), limit.to_string()));
        match self.enforce_limits(found).await {
            Ok(()) => found.record_properties(&limits),
            Err(cause) => tracing::warn!(dataset = %found.id, %cause, "cannot enforce the limit"),
        }
    }

    /// Stores the limit of a dataset that has it only in `quota`. Must happen before `quota` is cleared.
    async fn store_limit(&self, found: &ZfsDataset) -> Result<()> {
        if found.value(LIMIT).is_some() || found.quota().0 == 0 {
            return Ok(());
        }
        self.set(&found.name, &[(LIMIT.to_owned(), found.quota().0.to_string())]).await
    }

    /// Makes a dataset read-only and removes its limits. Only streams change it then, and only the owner's limit bounds
    /// their size.
    pub(super) async fn enforce_standby_properties(&self, found: &ZfsDataset) -> Result<()> {
        self.store_limit(found).await?;
        let mut shut = pairs(&STANDBY_PROPERTIES);
        shut.extend(found.limits(DatasetRole::Standby));
        self.enforce_properties(found, &shut).await
    }

    /// Makes the head of an existing owner writable and mounts it.
    pub(super) async fn open_owner_head(&self, id: DatasetId) -> Result<()> {
        let found = self.get_existing(id).await?;
        check::role(found.role()?, DatasetRole::Owner)?;
        self.mount_writable(&found).await
    }

    /// Unmounts a dataset and makes it read-only.
    pub(super) async fn unmount_readonly(&self, found: &ZfsDataset) -> Result<()> {
        self.unmount(&found.name).await?;
        self.enforce_standby_properties(found).await
    }

    pub(super) async fn mount(&self, name: &str) -> Result<()> {
        match self.tools.zfs(&["mount", name]).await {
            Err(Cause::Program { message, .. }) if message.contains("already mounted") => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("not empty") => {
                Err(Cause::Foreign { what: format!("the content of the mountpoint of {name}") })
            }
            result => result.map(|_| ()),
        }
    }

    /// Unmounts a dataset. Retries for a limited time while it is in use.
    pub(super) async fn unmount(&self, name: &str) -> Result<()> {
        #[cfg(target_os = "linux")]
        if let Some(id @ DatasetId::Grain(_)) = self.names.parse(name) {
            let names = self.names.clone();
            blocking(move || super::nested::unmount_all(&names, id)).await?;
        }
        let jails = jail_kernel::list()
            .map_err(|source| Cause::Io { what: "cannot list the jails".to_owned(), source })?;
        match self.unmount_despite(name, &jails).await {
            Err(Cause::Program { message, .. }) if message.contains("not currently mounted") => {
                Ok(())
            }
            // ZFS unmounts child datasets first, but not those with a mountpoint of their own.
            Err(busy @ Cause::Busy(_)) => match self.unmount_children(name).await? {
                true => self.tools.zfs(&["unmount", name]).await.map(drop),
                false => Err(busy),
            },
            result => result,
        }
    }

    /// Writes the dirty pages of memory-mapped files to the pool, because snapshots do not contain them otherwise.
    pub(super) async fn flush(&self, found: &ZfsDataset) -> Result<()> {
        let path = self.names.mountpoint(found.id);
        if !is_mountpoint(&path).await {
            return Ok(());
        }
        blocking(move || {
            let folder = std::fs::File::open(&path).map_err(path_error("open", &path))?;
            scrap_host_os::sys::files::flush_mapped_files(&folder)
                .map_err(path_error("sync", &path))
        })
        .await?;
        self.record_flush(found);
        Ok(())
    }

    /// See `Datasets::create`.
    pub(super) async fn create(
        &self,
        id: DatasetId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        if self.find(id).await?.is_some() {
            return Err(Cause::Exists);
        }
        let mut properties = self.owner_properties(id, epoch, options)?;
        properties.extend(owner_limits(options.quota, 0));
        self.stop_receives(id).await?;
        self.finish_or_discard_incoming(id).await?;
        self.create_in_place(&["create"], &properties, id).await?;
        self.mount(&self.names.of(id)).await
    }

    /// Runs `zfs create` or `zfs clone` for a permanent dataset. ZFS creates a dataset before it sets its properties,
    /// and a power failure can come in between. The dataset is therefore created in `incoming` and renamed once its
    /// properties are set. If that was interrupted, the next call or the next start removes it.
    pub(super) async fn create_in_place(
        &self,
        command: &[&str],
        properties: &[(String, String)],
        id: DatasetId,
    ) -> Result<()> {
        let (incoming, place) = (self.names.incoming(id), self.names.of(id));
        // The oldest tools mount a new dataset despite `canmount=noauto`. They unmount it in the background for the
        // rename, which then often finds it busy. So the dataset inherits `mountpoint=none` until it is renamed.
        let is_late =
            |(name, _): &(String, String)| name == "mountpoint" && !self.capabilities.batches;
        let (late, early): (Vec<_>, Vec<_>) = properties.iter().cloned().partition(is_late);
        self.create_dataset(command, &early, &incoming).await?;
        self.rename(&incoming, &place).await?;
        self.set(&place, &late).await
    }

    /// Runs `zfs create` or `zfs clone` with properties.
    pub(super) async fn create_dataset(
        &self,
        command: &[&str],
        properties: &[(String, String)],
        last: &str,
    ) -> Result<()> {
        let (word, sources) = command.split_first().unwrap_or((&"create", &[]));
        let mut arguments = vec![(*word).to_owned()];
        for (property, value) in properties {
            arguments.extend(["-o".to_owned(), format!("{property}={value}")]);
        }
        arguments.extend(sources.iter().map(|text| (*text).to_owned()));
        arguments.push(last.to_owned());
        self.tools.zfs(&arguments).await.map(|_| ())
    }

    /// See `Datasets::expect_promotion`. The pool commits each change of properties on its own, which takes longer than
    /// the rest of a promotion.
    pub(super) async fn expect_promotion(
        &self,
        held: &mut DatasetLockGuard,
        expected: bool,
    ) -> Result<()> {
        let Some(mut found) = held.find(self).await? else { return Ok(()) };
        if found.role()? == DatasetRole::Standby {
            let properties = match expected {
                true => self.head_properties(&found),
                false => pairs(&STANDBY_PROPERTIES),
            };
            if expected {
                self.disable_child_mounts(&found).await?;
            }
            self.enforce_properties(&found, &properties).await?;
            found.record_properties(&properties);
        }
        held.cache(found);
        Ok(())
    }

    /// See `Datasets::set_role`.
    pub(super) async fn set_role(
        &self,
        held: &mut DatasetLockGuard,
        id: DatasetId,
        role: DatasetRole,
        epoch: Epoch,
    ) -> Result<Dataset> {
        // Only standbys receive, and without a receive the dataset does not change after it was read.
        self.stop_receives(id).await?;
        let mut found = held.get_existing(self).await?;
        let is = found.role()?;
        match (role, is) {
            (DatasetRole::Orphan | DatasetRole::Template, _)
            | (_, DatasetRole::Orphan | DatasetRole::Template) => {
                return Err(Cause::WrongRole { is });
            }
            (DatasetRole::Owner, DatasetRole::Standby) => {
                self.discard_unfinished(&found).await?;
                self.disable_child_mounts(&found).await?;
                let open = self.head_properties(&found);
                self.enforce_properties(&found, &open).await?;
                found.record_properties(&open);
                // Runs in parallel, because a grain waits for this. An owner that was not mounted when this was
                // interrupted is mounted by the next attempt.
                let owner = role_properties(role, epoch);
                let (mounted, limited, set) = tokio::join!(
                    self.mount(&found.name),
                    self.enforce_limits(&found),
                    self.set(&found.name, &owner)
                );
                mounted.and(limited).and(set)?;
                found.record_properties(&owner);
                found.record_properties(&found.limits(DatasetRole::Owner));
                found.record_mounted(true);
            }
            (DatasetRole::Owner, DatasetRole::Owner) => {
                self.mount_writable(&found).await?;
                found.record_properties(&self.head_properties(&found));
                found.record_mounted(true);
            }
            (DatasetRole::Standby, DatasetRole::Owner) => {
                self.demote(&found).await?;
                found.record_properties(&pairs(&STANDBY_PROPERTIES));
                found.record_properties(&found.limits(DatasetRole::Standby));
                found.record_mounted(false);
            }
            (DatasetRole::Standby, DatasetRole::Standby) => (),
        }
        // Until this is set, an interrupted change leaves the old role, and the next start restores the properties for
        // it.
        let mut state = role_properties(role, epoch);
        state.retain(|(property, value)| found.value(property) != Some(value));
        self.set(&found.name, &state).await?;
        found.record_properties(&state);
        let dataset = self.describe_dataset(&found).await?;
        held.cache(found);
        Ok(dataset)
    }

    /// Closes a head that has no writes since its newest snapshot. Checks that after the unmount, when nothing can
    /// write any more and the last pages have reached the pool.
    async fn demote(&self, found: &ZfsDataset) -> Result<()> {
        self.unmount_views_of(found).await?;
        // Without a snapshot, only the files show whether anything was written, and they are visible only while
        // mounted.
        if found.newest().is_none() && self.increment_bound(found).await? > 0 {
            return Err(Cause::changed_since(found.newest_guid()));
        }
        self.unmount(&found.name).await?;
        let changed = match found.newest() {
            Some(_) => self.increment_bound(found).await,
            None => Ok(0),
        };
        if !matches!(changed, Ok(0)) {
            self.mount_head(found).await?;
        }
        if changed? > 0 {
            return Err(Cause::changed_since(found.newest_guid()));
        }
        self.enforce_standby_properties(found).await
    }

    /// See `Datasets::set_options`.
    pub(super) async fn set_options(&self, id: DatasetId, options: DatasetOptions) -> Result<()> {
        let found = self.get_existing(id).await?;
        let properties = option_properties(options)?;
        if found.role()? == DatasetRole::Owner {
            Cause::check_quota(found.unshared_size(), found.quota(), options.quota)?;
            let mut limited = found.clone();
            limited.record_properties(&properties);
            // Comes first, so that `LIMIT` keeps the old limit if this fails.
            self.enforce_limits(&limited).await?;
        }
        self.enforce_properties(&found, &properties).await
    }
}
