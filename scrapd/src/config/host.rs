//! Checks the sections about the host backends: storage, runtime, network and fencing.

use std::collections::BTreeMap;

use scrap_host::os::sys::advice::LIST_INTERFACES;
use scrap_host::runtime::jail::IS_EMULATED;
use scrap_host::storage::zfs::bad_root;
use scrap_schema::id::Name;
use scrap_schema::unit::Span;

use super::fault::{Faults, key_in};
use super::file::ConfigFile;
use super::types::{DatasetsBackend, HostConfig, NetworkConfig, RuntimeBackend, ZfsConfig};

/// Longer than the monthly interval in which Linux distributions scrub pools themselves.
const SCRUB_EVERY: Span = Span::from_secs(35 * 24 * 3600);
/// Maximum length of the name of a network interface.
const INTERFACE_MAX: usize = 15;
/// Environment variable that allows emulated jails. They are for tests, and do not protect the host.
const EMULATION: &str = "SCRAP_JAIL_EMULATION";
const IS_LINUX: bool = cfg!(target_os = "linux");

pub(super) fn host(file: &mut ConfigFile, faults: &mut Faults<'_>) -> HostConfig {
    let (host, fence) = (&file.host, &file.fence);
    for (key, path) in [
        ("/host/keeper", host.keeper.as_ref()),
        ("/host/guard", host.guard.as_ref()),
        ("/host/watchdog", host.watchdog.as_ref()),
        ("/host/mount", host.mount.as_ref()),
        ("/host/images", host.images.as_ref()),
        ("/fence/settings", Some(&fence.settings)),
        ("/fence/agents", Some(&fence.agents)),
        ("/fence/hooks", Some(&fence.hooks)),
    ] {
        faults.require_absolute(key, path);
    }
    check_runtime(host.runtime, file.network.uplink.is_some(), faults);
    HostConfig {
        datasets: host.datasets,
        runtime: host.runtime,
        keeper: host.keeper.clone(),
        guard: host.guard.clone(),
        watchdog: host.watchdog.clone(),
        images: host.images.clone(),
        zfs: zfs(file, faults),
    }
}

fn zfs(file: &mut ConfigFile, faults: &mut Faults<'_>) -> Option<ZfsConfig> {
    let host = &mut file.host;
    if host.datasets != DatasetsBackend::Zfs {
        let hint = "set `datasets = \"zfs\"`, or remove this key";
        if host.dataset.is_some() {
            faults.add("/host/dataset", "only the `zfs` backend has a dataset", hint);
        }
        if host.scrub_every.is_some() {
            faults.add("/host/scrub_every", "only the `zfs` backend has a pool to scrub", hint);
        }
        if !file.pools.is_empty() {
            faults.add("/pools", "only the `zfs` backend has pools", hint);
        }
        host.mount = None;
        return None;
    }
    let hint = "set the parent of all datasets of SCRAP, such as \"tank/scrap\"";
    let dataset = faults.require("/host/dataset", host.dataset.clone(), hint)?;
    if let Some(why) = bad_root(&dataset) {
        faults.add("/host/dataset", format!("`{dataset}` is not a valid dataset: {why}"), hint);
    }
    let mount = host.mount.get_or_insert(file.data_dir.as_ref()?.join("pool")).clone();
    check_pools(&dataset, &file.pools, faults);
    let (pools, scrub_every) = (file.pools.clone(), *host.scrub_every.get_or_insert(SCRUB_EVERY));
    Some(ZfsConfig { dataset, pools, mount, scrub_every })
}

fn check_pools(main: &str, pools: &BTreeMap<Name, String>, faults: &mut Faults<'_>) {
    let mut used = vec![main.split('/').next()];
    for (name, root) in pools {
        let (key, pool) = (&key_in("pools", name.as_str()), root.split('/').next());
        let hint = "name a new dataset in another ZFS pool, such as \"hdd/scrap\"";
        if let Some(why) = bad_root(root) {
            faults.add(key, format!("`{root}` is not a valid dataset: {why}"), hint);
        } else if used.contains(&pool) {
            faults.add(key, format!("SCRAP already uses the pool of `{root}`"), hint);
        }
        used.push(pool);
    }
}

pub(super) fn check_registries(file: &ConfigFile, faults: &mut Faults<'_>) {
    let is_url = |text: &String| {
        reqwest::Url::parse(text).is_ok_and(|it| ["http", "https"].contains(&it.scheme()))
    };
    for (name, _) in
        file.registries.iter().filter(|(_, urls)| urls.is_empty() || !urls.iter().all(is_url))
    {
        let hint = "list its base URLs, such as [\"https://mirror.example.org\"]";
        faults.add(
            &key_in("registries", name),
            format!("registry `{name}` has no valid addresses"),
            hint,
        );
    }
}

/// Checks the paths that grains can request by name.
pub(super) fn check_offers(file: &ConfigFile, faults: &mut Faults<'_>) {
    for (name, path) in &file.devices {
        faults.require_absolute(&key_in("devices", name.as_str()), Some(path));
    }
    let own = [&file.data_dir, &file.run_dir, &file.host.mount];
    for (name, path) in &file.directories {
        let key = &key_in("directories", name.as_str());
        faults.require_absolute(key, Some(path));
        if own.iter().copied().flatten().any(|own| own.starts_with(path) || path.starts_with(own)) {
            let message = format!("`{}` overlaps the files of scrapd", path.display());
            faults.add(key, message, "name a directory that has only the files for grains");
        }
    }
}

pub(super) fn network(file: &ConfigFile, faults: &mut Faults<'_>) -> NetworkConfig {
    let (uplink, others) = (file.network.uplink.clone(), file.second_networks.clone());
    if let Some(uplink) = &uplink {
        check_interface("/network/uplink", uplink, faults);
    }
    for (name, interface) in &others {
        let key = &key_in("second_networks", name.as_str());
        match &uplink {
            None => {
                faults.add(key, "grains have no first network", "set `uplink` under `[network]`")
            }
            Some(uplink) if uplink == interface => {
                let hint = "name the interface to another network";
                faults.add(key, "`uplink` names the same interface", hint);
            }
            Some(_) => check_interface(key, interface, faults),
        }
    }
    NetworkConfig { uplink, others }
}

fn check_interface(key: &str, name: &str, faults: &mut Faults<'_>) {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=INTERFACE_MAX).contains(&name.len())
        && name.bytes().all(allowed)
        && !name.starts_with(['-', '.']);
    if !is_valid {
        let message = format!("`{name}` is not a valid name of a network interface");
        faults.add(key, message, &format!("`{LIST_INTERFACES}` lists them"));
    }
}

/// Checks that the runtime fits this system and the network: only containers and jails have a network of their own.
fn check_runtime(runtime: RuntimeBackend, has_uplink: bool, faults: &mut Faults<'_>) {
    let may_emulate = IS_EMULATED && std::env::var_os(EMULATION).is_some();
    let native = &format!("set `runtime = \"{}\"`", system_runtime());
    match runtime {
        RuntimeBackend::Process if has_uplink => {
            let hint = &format!("remove `uplink`, or {native} under `[host]`");
            faults.add(
                "/network/uplink",
                "grains of this runtime have no network of their own",
                hint,
            );
        }
        RuntimeBackend::Jail if IS_LINUX && !may_emulate => {
            faults.add("/host/runtime", "jails need FreeBSD", native);
        }
        RuntimeBackend::Jail if IS_EMULATED && has_uplink => {
            faults.add("/network/uplink", "emulated jails have only loopback", "remove `uplink`");
        }
        RuntimeBackend::Lxc if !IS_LINUX => {
            faults.add("/host/runtime", "containers need Linux", native);
        }
        RuntimeBackend::Process | RuntimeBackend::Lxc | RuntimeBackend::Jail => (),
    }
}

/// Returns the name of the runtime for whole systems on this kernel.
pub(crate) fn system_runtime() -> &'static str {
    if IS_LINUX { "lxc" } else { "jail" }
}
