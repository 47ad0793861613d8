//! Finds or creates the ZFS pool of a machine that becomes a node.

use scrap_host::os::disks::{self, Disk, pool_file};
use scrap_host::os::sys::advice::ENABLE_ZFS;
use scrap_host::storage::zfs;
use scrap_schema::text::shell_word;
use scrap_schema::unit::Bytes;

use super::args::MachineOptions;
use super::layout::Layout;
use super::setup::{refusal, usage};
use super::stdout::print_line;
use crate::logging::chain;
use crate::startup::backends::import_pool_file;

/// The pool that a machine gets unless `--dataset` names another one.
const POOL: &str = "tank";

/// Returns the imported pools.
pub(super) async fn pools() -> anyhow::Result<Vec<String>> {
    zfs::imported_pools().await.map_err(|error| {
        usage(
            format!("this node needs ZFS, but its pools cannot be listed: {}", chain(&error)),
            format!(
                "to evaluate SCRAP without it, add `--directories`. Otherwise install ZFS, so that `zpool list` works. {ENABLE_ZFS}"
            ),
        )
    })
}

/// Returns the dataset of a new node. Creates its pool if the options request this, or if the machine has none.
pub(super) async fn choose(options: &MachineOptions) -> anyhow::Result<String> {
    let chosen = options.dataset.as_deref();
    if let Some((chosen, why)) = chosen.and_then(|it| Some((it, zfs::bad_root(it)?))) {
        let what = format!("`{chosen}` is not a valid dataset: {why}");
        return Err(usage(what, "write for example `--dataset tank/scrap`"));
    }
    let new = chosen.map_or_else(|| format!("{POOL}/scrap"), str::to_owned);
    let pool = new.split('/').next().unwrap_or(&new);
    // Reports a missing ZFS first.
    pools().await?;
    import_pool_file(&new).await.map_err(|error| {
        let path = pool_file::path(pool);
        let hint = format!("if you need nothing of `{}`, delete it", path.display());
        refusal(chain(&*error), hint)
    })?;
    let pools = pools().await?;
    if !options.creates_pool() && (chosen.is_some() || !pools.is_empty()) {
        return dataset(chosen, &pools);
    }
    if pools.iter().any(|imported| imported == pool) {
        let other = dataset_in_new_pool(&pools);
        return Err(usage(
            format!("this machine has a pool `{pool}` already"),
            format!(
                "to use it, replace `--erase` or `--pool-file` with `--dataset {new}`. For another pool, add `--dataset {other}`"
            ),
        ));
    }
    match options.erase.is_empty() {
        true => create_in_file(pool, options.pool_file).await?,
        false => create_on_disks(pool, options).await?,
    }
    Ok(new)
}

/// Returns the dataset of the node: the chosen one, or one in the only pool.
fn dataset(chosen: Option<&str>, pools: &[String]) -> anyhow::Result<String> {
    let Some(first) = pools.first() else {
        return Err(usage(
            "`--dataset` needs a pool, but this machine has no pool",
            "import it with `zpool import`. For a new one, omit `--dataset`, or add `--erase DISK`",
        ));
    };
    let hint = format!("choose one of the pools {}: `--dataset {first}/scrap`", pools.join(", "));
    let Some(chosen) = chosen else {
        let what = "this machine has several pools";
        return if pools.len() == 1 {
            Ok(format!("{first}/scrap"))
        } else {
            Err(usage(what, hint))
        };
    };
    let pool = chosen.split('/').next().unwrap_or(chosen);
    match pools.iter().any(|imported| imported == pool) {
        true => Ok(chosen.to_owned()),
        false => Err(usage(format!("this machine has no pool `{pool}`"), hint)),
    }
}

/// Returns the dataset in a new pool whose name differs from those of these pools.
pub(super) fn dataset_in_new_pool(pools: &[String]) -> String {
    let mut names = [POOL.to_owned()].into_iter().chain((2..).map(|n: u32| format!("{POOL}{n}")));
    format!("{}/scrap", names.find(|name| !pools.contains(name)).unwrap_or_default())
}

/// Returns the size of a new file for a pool, or why this machine has no room for it.
pub(super) fn file_size(chosen: Option<Bytes>, free: Bytes) -> Result<Bytes, String> {
    let (size, least) = (chosen.unwrap_or(pool_file::default_size(free)), pool_file::SIZE_MIN);
    if size < least {
        return Err(format!("a pool needs at least {least}"));
    }
    if size.0.saturating_add(least.0) > free.0 {
        let free = free.rounded();
        return Err(format!("a file of {size} would leave less than {least} of the free {free}"));
    }
    Ok(size)
}

async fn create_in_file(pool: &str, size: Option<Bytes>) -> anyhow::Result<()> {
    let path = pool_file::path(pool);
    let failed = |why: String| {
        refusal(
            format!("cannot create pool `{pool}` in `{}`: {why}", path.display()),
            "free some space, or choose another size with `--pool-file SIZE`. `--erase DISK` uses an empty disk, partition or logical volume",
        )
    };
    let free = pool_file::free_space().map_err(|error| failed(error.to_string()))?;
    let size = file_size(size, free).map_err(failed)?;
    pool_file::create(pool, size).await.map_err(|error| failed(error.to_string()))?;
    print_line(format!(
        "pool `{pool}` created in the file {} ({size}); to enlarge it or move it to a disk, see docs/disks.md",
        path.display()
    ));
    Ok(())
}

async fn create_on_disks(pool: &str, options: &MachineOptions) -> anyhow::Result<()> {
    let paths = &options.erase;
    let layout = options.layout.or((paths.len() > 1).then_some(Layout::Mirror));
    if let Some(layout) = layout.filter(|it| paths.len() < it.disks_min()) {
        let what =
            format!("the layout `{}` needs {} disks or more", layout.word(), layout.disks_min());
        return Err(usage(what, "repeat `--erase` for each disk, or omit `--layout`"));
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
    Ok(())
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
    fn pool_file_leaves_room_for_the_system() {
        for (chosen_mib, free_mib, expected_mib) in [
            (None, 10_240, Some(5120)),
            (None, 2047, None),
            (Some(9216), 10_240, Some(9216)),
            (Some(9217), 10_240, None),
            (Some(1023), 10_240, None),
        ] {
            let bytes = |mib: u64| Bytes(mib << 20);
            let size = file_size(chosen_mib.map(bytes), bytes(free_mib));
            assert_eq!(size.ok(), expected_mib.map(bytes), "{chosen_mib:?} of {free_mib}");
        }
    }

    #[test]
    fn dataset_is_in_an_imported_pool() {
        for (chosen, pools, expected) in [
            (None, &["tank"][..], Ok("tank/scrap")),
            (Some("fast/a"), &["tank", "fast"], Ok("fast/a")),
            (None, &["bpool", "rpool"], Err("several pools")),
            (None, &[], Err("has no pool")),
            (Some("tan/scrap"), &["tank"], Err("no pool `tan`")),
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
