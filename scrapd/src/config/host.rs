//! Reads the sections about the host backends: storage, runtime, network and fencing.

use std::collections::BTreeMap;
use std::path::PathBuf;

use scrap_host::os::fence::FenceDirs;
use scrap_host::runtime::jail::IS_EMULATED;
use scrap_host::storage::zfs::bad_root;
use scrap_schema::id::Name;
use scrap_schema::unit::Span;

use super::reader::{Section, WithLine};
use super::types::{DatasetsBackend, HostConfig, NetworkConfig, RuntimeBackend, ZfsConfig};
use super::values::{DATASETS, RUNTIMES, absolute_path};

/// Longer than the monthly interval in which Linux distributions scrub pools themselves.
const SCRUB_EVERY: Span = Span::from_secs(35 * 24 * 3600);
/// Maximum length of the name of a network interface.
const INTERFACE_MAX: usize = 15;
/// Environment variable that allows emulated jails. They are for tests, and do not protect the host.
const EMULATION: &str = "SCRAP_JAIL_EMULATION";

pub(super) fn host(root: &mut Section<'_, '_>, data_dir: Option<&PathBuf>) -> Option<HostConfig> {
    let mut section = root.section("host");
    let datasets = section.word("datasets", &DATASETS).unwrap_or(DatasetsBackend::Dir);
    let runtime = section.word("runtime", &RUNTIMES).unwrap_or(RuntimeBackend::Process);
    let keeper = absolute_path(&mut section, "keeper");
    let guard = absolute_path(&mut section, "guard");
    let watchdog = absolute_path(&mut section, "watchdog");
    let zfs = zfs(&mut section, datasets, data_dir);
    section.end();
    Some(HostConfig { datasets, runtime, keeper, guard, watchdog, zfs: zfs? })
}

/// Returns the settings of the `zfs` backend. The outer `Option` is `None` if an error was recorded.
fn zfs(
    section: &mut Section<'_, '_>,
    datasets: DatasetsBackend,
    data_dir: Option<&PathBuf>,
) -> Option<Option<ZfsConfig>> {
    let dataset = section.text("dataset");
    let mount = absolute_path(section, "mount");
    let scrub_every = section.parse::<Span>("scrub_every");
    match datasets {
        DatasetsBackend::Zfs => {
            let hint = "set the parent of all datasets of SCRAP, such as \"tank/scrap\"";
            let WithLine { line, value } = section.required("dataset", dataset, hint)?;
            if let Some(why) = bad_root(&value) {
                section.fault(
                    line,
                    "dataset",
                    format!("`{value}` is not a valid dataset: {why}"),
                    hint,
                );
                return None;
            }
            let mount = mount.or_else(|| data_dir.map(|folder| folder.join("pool")))?;
            let scrub_every = scrub_every.map_or(SCRUB_EVERY, |at| at.value);
            Some(Some(ZfsConfig { dataset: value, mount, scrub_every }))
        }
        DatasetsBackend::Dir | DatasetsBackend::Mem => {
            if let Some(WithLine { line, .. }) = dataset {
                let message = "only the `zfs` backend has a dataset".to_owned();
                section.fault(
                    line,
                    "dataset",
                    message,
                    "set `datasets = \"zfs\"`, or remove this key",
                );
            }
            if let Some(WithLine { line, .. }) = scrub_every {
                let message = "only the `zfs` backend has a pool to scrub".to_owned();
                section.fault(
                    line,
                    "scrub_every",
                    message,
                    "set `datasets = \"zfs\"`, or remove this key",
                );
            }
            Some(None)
        }
    }
}

pub(super) fn network(root: &mut Section<'_, '_>) -> NetworkConfig {
    let mut section = root.section("network");
    let written = section.text("uplink");
    let uplink = written.and_then(|interface| interface_name(&section, "uplink", interface));
    section.end();
    let others = second_networks(root, uplink.as_deref());
    NetworkConfig { uplink, others }
}

/// Reads the interfaces of the networks that are not on the uplink.
fn second_networks(root: &mut Section<'_, '_>, uplink: Option<&str>) -> BTreeMap<Name, String> {
    let mut section = root.section("second_networks");
    let mut others = BTreeMap::new();
    for (key, WithLine { line, value }) in section.all_texts() {
        let conflict = match uplink {
            None => Some(("grains have no first network", "set `uplink` under `[network]`")),
            Some(uplink) if uplink == value => {
                Some(("`uplink` names the same interface", "name the interface to another network"))
            }
            Some(_) => None,
        };
        if let Some((message, hint)) = conflict {
            section.fault(line, &key, message, hint);
            continue;
        }
        match key.parse::<Name>() {
            Ok(name) => {
                let interface = interface_name(&section, &key, WithLine { line, value });
                others.extend(interface.map(|interface| (name, interface)));
            }
            Err(error) => section.fault(line, &key, error.to_string(), ""),
        }
    }
    others
}

/// Returns the name of an interface, or records an error.
fn interface_name(
    section: &Section<'_, '_>,
    key: &str,
    WithLine { line, value }: WithLine<String>,
) -> Option<String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=INTERFACE_MAX).contains(&value.len())
        && value.bytes().all(allowed)
        && !value.starts_with(['-', '.']);
    if !is_valid {
        let message = format!("`{value}` is not a valid name of a network interface");
        section.fault(
            line,
            key,
            message,
            &format!("`{}` lists them", scrap_host::os::sys::advice::LIST_INTERFACES),
        );
    }
    is_valid.then_some(value)
}

pub(super) fn fence(root: &mut Section<'_, '_>) -> FenceDirs {
    let mut section = root.section("fence");
    let default = FenceDirs::default();
    let fence_dirs = FenceDirs {
        settings: absolute_path(&mut section, "settings").unwrap_or(default.settings),
        agents: absolute_path(&mut section, "agents").unwrap_or(default.agents),
        hooks: absolute_path(&mut section, "hooks").unwrap_or(default.hooks),
    };
    section.end();
    fence_dirs
}

/// Checks that the runtime fits this system and the network: only containers and jails have a network of their own.
pub(super) fn check_runtime_network(
    root: &Section<'_, '_>,
    host: &HostConfig,
    network: &NetworkConfig,
) -> bool {
    match host.runtime {
        RuntimeBackend::Process | RuntimeBackend::Mem if network.uplink.is_some() => {
            let message = "grains of this runtime have no network of their own";
            let runtime = system_runtime();
            let hint = &format!("remove `uplink`, or set `runtime = \"{runtime}\"` under `[host]`");
            root.fault(1, "network.uplink", message, hint);
            false
        }
        RuntimeBackend::Jail if IS_EMULATED && std::env::var_os(EMULATION).is_none() => {
            root.fault(1, "host.runtime", "jails need FreeBSD", "set `runtime = \"lxc\"`");
            false
        }
        RuntimeBackend::Jail if IS_EMULATED && network.uplink.is_some() => {
            root.fault(1, "network.uplink", "emulated jails have only loopback", "remove `uplink`");
            false
        }
        RuntimeBackend::Lxc if !IS_EMULATED => {
            root.fault(1, "host.runtime", "containers need Linux", "set `runtime = \"jail\"`");
            false
        }
        RuntimeBackend::Process
        | RuntimeBackend::Mem
        | RuntimeBackend::Lxc
        | RuntimeBackend::Jail => true,
    }
}

/// Returns the name of the runtime for whole systems on this kernel.
pub(crate) fn system_runtime() -> &'static str {
    if IS_EMULATED { "lxc" } else { "jail" }
}
