//! Finds or creates the ZFS pool of a machine that becomes a node.

use scrap_host::os::disks::{self, Disk};
use scrap_host::os::sys::advice::ENABLE_ZFS;
use scrap_host::os::sys::paths::DISKS;
use scrap_host::storage::zfs;
use scrap_schema::text::shell_word;

use super::args::MachineOptions;
use super::layout::Layout;
use super::setup::{refusal, usage};
use super::stdout::print_line;
use crate::logging::chain;

/// Returns the imported pools.
pub(super) async fn pools() -> anyhow::Result<Vec<String>> {
    zfs::imported_pools().await.map_err(|error| {
        usage(
            format!("this node needs ZFS, but its pools cannot be listed: {}", chain(&error)),
            format!("install ZFS, so that `zpool list` works. {ENABLE_ZFS}"),
        )
    })
}

/// Returns the dataset of the node: the chosen one, or one in the only pool.
pub(super) fn dataset(chosen: Option<&str>, pools: &[String]) -> anyhow::Result<String> {
    let Some(first) = pools.first() else {
        return Err(usage(
            "this node needs ZFS, but this machine has no pool",
            format!(
                "create one on an empty disk, then repeat this command: `zpool create -o ashift=12 tank {DISKS}/DISK`"
            ),
        ));
    };
    let hint = format!("choose one of the pools {}: `--dataset {first}/scrap`", pools.join(", "));
    let Some(chosen) = chosen else {
        let what = "the cluster uses ZFS, and this machine has several pools";
        return if pools.len() == 1 {
            Ok(format!("{first}/scrap"))
        } else {
            Err(usage(what, hint))
        };
    };
    if let Some(why) = zfs::bad_root(chosen) {
        return Err(usage(format!("`{chosen}` is not a valid dataset: {why}"), hint));
    }
    let pool = chosen.split('/').next().unwrap_or(chosen);
    match pools.iter().any(|imported| imported == pool) {
        true => Ok(chosen.to_owned()),
        false => Err(usage(format!("this machine has no pool `{pool}`"), hint)),
    }
}

/// Returns the dataset in a new pool whose name differs from those of these pools.
pub(super) fn dataset_in_new_pool(pools: &[String]) -> String {
    let mut names = ["tank".to_owned()].into_iter().chain((2..).map(|n: u32| format!("tank{n}")));
    format!("{}/scrap", names.find(|name| !pools.contains(name)).unwrap_or_default())
}

/// Creates the pool of a dataset on empty disks, and returns the dataset.
pub(super) async fn create_pool(options: &MachineOptions) -> anyhow::Result<String> {
    let paths = &options.erase;
    let layout = options.layout.or((paths.len() > 1).then_some(Layout::Mirror));
    if let Some(layout) = layout.filter(|it| paths.len() < it.disks_min()) {
        let what =
            format!("the layout `{}` needs {} disks or more", layout.word(), layout.disks_min());
        return Err(usage(what, "repeat `--erase` for each disk, or omit `--layout`"));
    }
    let dataset = options.dataset.as_deref().unwrap_or("tank/scrap");
    let pool = dataset.split('/').next().unwrap_or(dataset);
    if let Some(why) = zfs::bad_root(dataset) {
        let what = format!("`{dataset}` is not a valid dataset: {why}");
        return Err(usage(what, "write for example `--dataset tank/scrap`"));
    }
    let pools = pools().await?;
    if pools.iter().any(|imported| imported == pool) {
        let other = dataset_in_new_pool(&pools);
        return Err(usage(
            format!("this machine has a pool `{pool}` already"),
            format!(
                "to use it, replace `--erase` with `--dataset {dataset}`. For another pool, add `--dataset {other}`"
            ),
        ));
    }
    let mut empty = Vec::new();
    for path in paths {
        empty.push(empty_disk(path).await?);
    }
    disks::create_pool(pool, layout.map(Layout::word), &empty).await.map_err(|error| {
        refusal(
            format!("cannot create pool `{pool}`: {error}"),
            "choose another disk, or create the pool yourself and use `--dataset`",
        )
    })?;
    let names: Vec<String> = empty.iter().map(Disk::description).collect();
    print_line(format!("pool `{pool}` created on {}", names.join(" and ")));
    layout.inspect(|it| print_line(it.describe(&empty)));
    Ok(dataset.to_owned())
}

async fn empty_disk(path: &std::path::Path) -> anyhow::Result<Disk> {
    let disk = disks::find(path).await.map_err(|error| {
        usage(format!("cannot use `{}`: {error}", path.display()), "`lsblk -p` lists the disks")
    })?;
    let Some(obstacle) = disk.obstacle() else { return Ok(disk) };
    let path = shell_word(disk.path.display());
    let way = match disk.is_random {
        true => format!(
            "If you are sure that it has no encrypted files, `dd if=/dev/zero of={path} bs=1M count=1`"
        ),
        false => {
            format!("If you need nothing of what `lsblk -f {path}` shows, `wipefs --all {path}`")
        }
    };
    Err(usage(
        format!("disk {} {obstacle}, so it was not changed", disk.description()),
        format!("choose an empty disk. {way} empties this one"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dataset_is_in_an_imported_pool() {
        for (chosen, pools, expected) in [
            (None, &["tank"][..], Ok("tank/scrap")),
            (Some("fast/a"), &["tank", "fast"], Ok("fast/a")),
            (None, &["bpool", "rpool"], Err("several pools")),
            (None, &[], Err("has no pool")),
            (Some("tan/scrap"), &["tank"], Err("no pool `tan`")),
            (Some("tank/a b"), &["tank"], Err("not a valid dataset")),
        ] {
            let pools: Vec<String> = pools.iter().map(|pool| (*pool).to_owned()).collect();
            match (dataset(chosen, &pools), expected) {
                (Ok(dataset), Ok(expected)) => assert_eq!(dataset, expected),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (result, _) => panic!("{chosen:?} in {pools:?}: {result:?}"),
            }
        }
    }
}
