//! Datasets that administrators have created below those of SCRAP, with `zfs create`. SCRAP does not copy them and
//! never destroys them. Those of an owner are mounted in its head. Those of a copy are not mounted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use scrap_schema::id::GrainId;
use scrap_schema::spec::{CHILDREN_MAX, FoundChild};
use scrap_schema::unit::Bytes;

use super::dataset::ZfsDataset;
use super::role::{is_mountpoint, pairs};
use super::{Result, ZfsBackend, output, remove_mountpoint};
use crate::datasets::{Cause, DatasetId, OtherDatasets};

/// A child dataset whose mountpoint is inside that of its parent.
#[derive(Debug, PartialEq, Eq)]
struct ChildFileSystem {
    name: String,
    is_mounted: bool,
    /// Whether ZFS mounts it at every opportunity, such as a boot.
    is_automatic: bool,
    mountpoint: PathBuf,
}

/// Parses rows with the columns `name,canmount,mounted,mountpoint`. The first one is that of the parent. Returns its
/// children that are mounted below `head`, or would be. By default this is the mountpoint of the parent.
fn parse_children(out: &str, head: Option<&Path>) -> Vec<ChildFileSystem> {
    let parse = |line: &str| {
        let mut parts = line.split('\t').map(str::trim);
        let (name, canmount) = (parts.next()?.to_owned(), parts.next()?);
        let (mounted, mountpoint) = (parts.next()?, PathBuf::from(parts.next()?));
        let (is_mounted, is_automatic) = (mounted == "yes", canmount == "on");
        Some(ChildFileSystem { name, is_mounted, is_automatic, mountpoint })
    };
    let mut rows = out.lines().filter_map(parse);
    let Some(parent) = rows.next() else { return Vec::new() };
    let head = head.unwrap_or(&parent.mountpoint);
    // A child of a copy inherits `none`.
    let is_inside = |path: &Path| path.starts_with(head) || path == Path::new("none");
    rows.filter(|child| is_inside(&child.mountpoint)).collect()
}

impl ZfsBackend {
    /// See `Datasets::other_datasets`.
    pub(super) async fn other_datasets(&self) -> Result<OtherDatasets> {
        let root = self.names.root();
        let list = ["list", "-H", "-t", "filesystem,volume", "-r", "-o", "name", root];
        let listing = self.query_root(&list).await?;
        let incomplete = listing.lines().filter_map(|name| self.names.parse_incoming(name));
        let children: Vec<(GrainId, &str)> = listing
            .lines()
            .filter_map(|name| Some((self.names.parse(name.rsplit_once('/')?.0)?.grain()?, name)))
            .collect();
        let sizes = self.sizes(&children).await?;
        let mut others =
            OtherDatasets { incomplete: incomplete.collect(), children: BTreeMap::new() };
        for (grain, name) in children {
            let found = others.children.entry(grain).or_default();
            found.names.push(name.to_owned());
            let used = sizes.get(name).copied().unwrap_or(0);
            found.used = Bytes(found.used.0.saturating_add(used));
        }
        Ok(others)
    }

    /// See `Datasets::adoptable_children`. Programs of the node can write to one that is mounted elsewhere.
    pub(super) async fn adoptable_children(
        &self,
        id: DatasetId,
        name: &str,
    ) -> Result<Vec<FoundChild>> {
        let mut all = Vec::<FoundChild>::new();
        if !cfg!(target_os = "linux") || self.find(id).await?.is_some() {
            return Ok(all);
        }
        let top = self.adoptable(id, name).await?;
        let head = Path::new(top.effective("mountpoint").unwrap_or("none"));
        for child in self.child_file_systems(name, None).await? {
            let dataset = child.name.replacen(&format!("{name}/"), "", 1);
            let has_parent = dataset
                .rsplit_once('/')
                .is_none_or(|(above, _)| all.iter().any(|it| it.dataset == above));
            let is_elsewhere = child.is_mounted && child.mountpoint == head;
            if all.len() == CHILDREN_MAX || !has_parent || is_elsewhere {
                continue;
            }
            match self.adoptable(id, &child.name).await {
                Err(Cause::Adoption(_)) => continue,
                found => found?,
            };
            let path = match child.mountpoint == head {
                // Both have `none` or `legacy`.
                true => Some(dataset.clone()),
                false => {
                    child.mountpoint.strip_prefix(head).ok().map(|it| it.display().to_string())
                }
            };
            all.push(FoundChild {
                dataset,
                path: path.filter(|_| child.is_mounted || child.is_automatic),
            });
        }
        Ok(all)
    }

    /// Returns the space that datasets use, with everything below them.
    async fn sizes(&self, datasets: &[(GrainId, &str)]) -> Result<BTreeMap<String, u64>> {
        if datasets.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mut get = vec!["get", "-Hp", "-o", "name,value", "used"];
        get.extend(datasets.iter().map(|(_, name)| *name));
        let out = self.tools.zfs(&get).await?;
        let rows = out.lines().filter_map(|line| line.split_once('\t'));
        let rows = rows
            .filter_map(|(name, used)| Some((name.to_owned(), output::parse_number(used.trim())?)));
        Ok(rows.collect())
    }

    /// Returns the names of the datasets directly below another one.
    pub(super) async fn child_names(&self, name: &str) -> Result<Vec<String>> {
        let list = ["list", "-H", "-t", "filesystem,volume", "-r", "-d", "1", "-o", "name", name];
        let out = self.tools.zfs(&list).await?;
        Ok(out.lines().filter(|line| *line != name).map(str::to_owned).collect())
    }

    async fn child_file_systems(
        &self,
        name: &str,
        head: Option<&Path>,
    ) -> Result<Vec<ChildFileSystem>> {
        let columns = "name,canmount,mounted,mountpoint";
        let list = ["list", "-H", "-t", "filesystem", "-r", "-o", columns, name];
        Ok(parse_children(&self.tools.zfs(&list).await?, head))
    }

    /// Mounts the head of an owner, and its child datasets in it. After a boot, ZFS has mounted these already, below
    /// the head, where the grain does not find them.
    pub(super) async fn mount_head(&self, found: &ZfsDataset) -> Result<()> {
        if !found.may_have_children() {
            return self.mount(&found.name).await;
        }
        let head = self.names.mountpoint(found.id);
        let children = self.child_file_systems(&found.name, Some(&head)).await?;
        for child in children.iter().rev() {
            if child.is_mounted {
                self.tools.zfs(&["unmount", &child.name]).await?;
            }
            if is_mountpoint(&head).await {
                continue;
            }
            // Old versions of ZFS mount nothing over a folder that is not empty.
            let folders = child.mountpoint.ancestors();
            for folder in folders.take_while(|path| path.starts_with(&head) && *path != head) {
                remove_mountpoint(folder.to_owned()).await?;
            }
        }
        self.mount(&found.name).await?;
        for child in children.iter().filter(|child| child.is_automatic) {
            if let Err(cause) = self.mount(&child.name).await {
                // The next attempt would find a mounted head, and the grain would start without these files.
                self.unmount(&found.name).await?;
                return Err(cause);
            }
        }
        Ok(())
    }

    /// Unmounts the child datasets that are mounted inside a dataset. Returns whether there were any.
    pub(super) async fn unmount_children(&self, name: &str) -> Result<bool> {
        let children = self.child_file_systems(name, None).await?;
        let mounted: Vec<_> = children.iter().rev().filter(|child| child.is_mounted).collect();
        for child in &mounted {
            self.tools.zfs(&["unmount", &child.name]).await?;
        }
        Ok(!mounted.is_empty())
    }

    /// Ensures that the child datasets of a copy are not mounted when the copy becomes the owner. They are from an
    /// earlier time, and would hide newer files of the grain.
    pub(super) async fn disable_child_mounts(&self, found: &ZfsDataset) -> Result<()> {
        if !found.may_have_children() {
            return Ok(());
        }
        let head = self.names.mountpoint(found.id);
        let children = self.child_file_systems(&found.name, Some(&head)).await?;
        for child in children.iter().filter(|child| child.is_automatic) {
            self.set(&child.name, &pairs(&[("canmount", "noauto")])).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_elsewhere_are_skipped() {
        let head = Path::new("/m/g");
        let names = |out: &str| -> Vec<String> {
            parse_children(out, Some(head)).into_iter().map(|child| child.name).collect()
        };
        let owner = "t/g\tnoauto\tyes\t/m/g\nt/g/db\ton\tyes\t/m/g/db\nt/g/x\ton\tyes\t/srv/x\n";
        assert_eq!(names(owner), ["t/g/db"]);
        let copy = "t/g\tnoauto\tno\tnone\nt/g/a\ton\tno\tnone\nt/g/b\ton\tno\t/m/g/b\nt/g/x\ton\tyes\t/srv/x\n";
        assert_eq!(names(copy), ["t/g/a", "t/g/b"]);
        assert_eq!(names("t/g\tnoauto\tyes\t/m/g\n"), [""; 0]);
        let [child] = parse_children(owner, None).try_into().unwrap();
        let expected = ChildFileSystem {
            name: "t/g/db".to_owned(),
            is_mounted: true,
            is_automatic: true,
            mountpoint: Path::new("/m/g/db").to_owned(),
        };
        assert_eq!(child, expected);
    }
}
