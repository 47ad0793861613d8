//! Unmounts a dataset that contains the root of a dying jail. Never uses force if a live jail has its root there.
//!
//! A removed jail keeps a reference to its root until the kernel frees it. A closed TCP connection delays that for a
//! minute, other references without a limit. An ordinary unmount fails during this time.

use std::path::Path;

use scrap_host_os::jail_kernel::Jail;

use super::{Result, ZfsBackend};

impl ZfsBackend {
    /// Runs `zfs unmount`, with force if the dataset contains dying jails and no others. `jails` are those of this
    /// machine.
    pub(super) async fn unmount_despite(&self, name: &str, jails: &[Jail]) -> Result<()> {
        if !self.contains_only_dying_jails(name, jails).await? {
            return self.tools.zfs(&["unmount", name]).await.map(drop);
        }
        // Force would leave them mounted where no path leads to them.
        self.unmount_children(name).await?;
        self.tools.zfs(&["unmount", "-f", name]).await.map(drop)
    }

    async fn contains_only_dying_jails(&self, name: &str, jails: &[Jail]) -> Result<bool> {
        if !self.tools.ssh.is_empty() || !jails.iter().any(|jail| jail.is_dying) {
            return Ok(false);
        }
        let property = self.tools.zfs(&["get", "-Hp", "-o", "value", "mountpoint", name]).await?;
        // `none` and `legacy` are no paths.
        let path = Path::new(property.trim_end_matches('\n'));
        let real = tokio::fs::canonicalize(path).await.ok().filter(|_| path.is_absolute());
        let Some(real) = real else { return Ok(false) };
        let mut inside = jails.iter().filter(|jail| jail.root.starts_with(&real)).peekable();
        Ok(inside.peek().is_some() && inside.all(|jail| jail.is_dying))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::zfs::ZfsSettings;

    /// Replaces `zfs` for a dataset that is mounted at the folder of this script, and that is in use.
    const ZFS: &str = r#"#!/bin/sh
case "$1 $2" in
'get -Hp') echo "${0%/*}" ;;
'unmount tank/a') echo 'cannot unmount: pool or dataset is busy' >&2; exit 1 ;;
esac"#;

    #[tokio::test]
    async fn force_is_used_only_against_dying_jails() {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = ZfsSettings::new("tank/scrap", folder.path().join("mounts"));
        settings.zfs = folder.path().join("zfs").into();
        settings.time_limit = std::time::Duration::from_millis(1);
        fs::write(&settings.zfs, ZFS).unwrap();
        fs::set_permissions(&settings.zfs, fs::Permissions::from_mode(0o755)).unwrap();
        let backend = ZfsBackend::new(&settings).unwrap();
        let root = folder.path().canonicalize().unwrap().join("rootfs");
        let inside = |is_dying| Jail { root: root.clone(), is_dying };
        let other = |is_dying| Jail { root: "/jails/other".into(), is_dying };
        for (jails, is_unmounted) in [
            (vec![inside(true), other(false)], true),
            (vec![inside(true), inside(false)], false),
            (vec![other(true)], false),
            (vec![], false),
        ] {
            let result = backend.unmount_despite("tank/a", &jails).await;
            assert_eq!(result.is_ok(), is_unmounted, "{jails:?}: {result:?}");
        }
    }
}
