//! Creates the configuration file of a machine that becomes a node. Never changes a file that exists.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use scrap_host::os::machine;
use scrap_host::os::sys::advice::LIST_INTERFACES;
use scrap_host::os::sys::paths::{DATA_DIR, RUN_DIR};
use scrap_schema::api::InvitationView;
use scrap_schema::id::Name;
use scrap_schema::node::NodeRole;
use scrap_schema::strict::decode_text;

use super::args::MachineOptions;
use super::setup::usage;
use super::storage;
use crate::config::{DEFAULT_PATH, system_runtime};
use crate::data_dir::write_whole;

/// The settings of a new file.
#[derive(Debug)]
struct Settings {
    name: Name,
    role: NodeRole,
    interface: String,
    /// `None`: the backend `dir`.
    dataset: Option<String>,
    containers: bool,
}

/// A new configuration file. It is removed when this is dropped, so that a failed command can be repeated with other
/// options.
#[derive(Debug)]
pub(super) struct CreatedConfig(Option<Settings>);

impl CreatedConfig {
    /// Keeps the file, and returns a description of it for the operator.
    pub(super) fn keep(mut self) -> String {
        self.0.take().map(|settings| settings.description()).unwrap_or_default()
    }
}

impl Drop for CreatedConfig {
    fn drop(&mut self) {
        if self.0.is_some() {
            let _ = fs::remove_file(DEFAULT_PATH);
        }
    }
}

/// Returns whether the file has to be created. A missing file at another path than the default is more likely a typing
/// error. Returns an error if there are options that would have no effect.
pub(super) fn is_needed(path: &Path, options: &MachineOptions) -> anyhow::Result<bool> {
    let is_missing = path.symlink_metadata().is_err();
    if is_missing && path == Path::new(DEFAULT_PATH) {
        return Ok(true);
    }
    let MachineOptions {
        name,
        interface,
        dataset,
        erase,
        layout: _,
        pool_file,
        directories,
        containers,
        no_isolation,
    } = options;
    let given = [
        name.as_ref().map(|_| "--name"),
        interface.as_ref().map(|_| "--interface"),
        dataset.as_ref().map(|_| "--dataset"),
        containers.then_some("--containers"),
        erase.first().map(|_| "--erase"),
        pool_file.map(|_| "--pool-file"),
        directories.then_some("--directories"),
        no_isolation.then_some("--no-isolation"),
    ];
    let Some(option) = given.into_iter().flatten().next() else { return Ok(false) };
    let path = path.display();
    Err(match is_missing {
        true => usage(
            format!("`{option}` is for a new `{DEFAULT_PATH}`, but the configuration is `{path}`"),
            format!("omit `--config`, or write `{path}` yourself and omit `{option}`"),
        ),
        false => usage(
            format!("`{option}` is for a new configuration, but `{path}` exists"),
            format!(
                "`scrapctl status` shows whether this machine is a node already. If it is not, change the setting in this file, and omit `{option}`"
            ),
        ),
    })
}

/// Returns an error unless the options name the backends for evaluation that the other nodes use.
pub(super) fn check_fits(options: &MachineOptions, invited: &InvitationView) -> anyhow::Result<()> {
    let needs_directories = !invited.zfs && invited.role != NodeRole::Witness;
    if needs_directories && !options.directories {
        return Err(usage(
            "the other nodes store grains in ordinary directories, and could not copy them to ZFS",
            "to evaluate SCRAP in this way, add `--directories`, and omit the options for ZFS. Real services need a cluster on ZFS",
        ));
    }
    if invited.zfs && invited.role != NodeRole::Witness && options.directories {
        let what = "the other nodes use ZFS, and could not copy grains to ordinary directories";
        return Err(usage(what, "omit `--directories`"));
    }
    let names_runtime = options.containers || options.no_isolation;
    if invited.role == NodeRole::Data && !invited.containers && !names_runtime {
        return Err(usage(
            "the other nodes run no containers, so their grains would run as root on this machine",
            "to allow this, add `--no-isolation`. To run only containers here, add `--containers`",
        ));
    }
    Ok(())
}

/// Returns an error if the configuration of a new node gets a backend for evaluation without naming it.
pub(super) fn require_backends(role: NodeRole, path: &Path) -> anyhow::Result<()> {
    let file: toml::Table = decode_text(&std::fs::read(path)?)?.parse()?;
    let lacks = |key: &str| file.get("host").and_then(|host| host.get(key)).is_none();
    let (key, default, risk, safe) = match role {
        NodeRole::Data | NodeRole::Storage if lacks("datasets") => {
            ("datasets", "dir", "snapshots would not be atomic", "zfs")
        }
        NodeRole::Data if lacks("runtime") => {
            ("runtime", "process", "grains would run without isolation", system_runtime())
        }
        NodeRole::Data | NodeRole::Storage | NodeRole::Witness => return Ok(()),
    };
    Err(usage(
        format!("`{}` has no `{key}`, so {risk}", path.display()),
        format!(
            "under `[host]`, set `{key} = \"{safe}\"`, or `{key} = \"{default}\"` for evaluation"
        ),
    ))
}

/// Creates the file, for the first node of a cluster or for an invited one.
pub(super) async fn create(
    options: &MachineOptions,
    invitation: Option<&InvitationView>,
) -> anyhow::Result<CreatedConfig> {
    let role = invitation.map(|invitation| invitation.role).unwrap_or_default();
    require_root()?;
    let name = name(options, invitation)?;
    let interface = interface(options.interface.as_deref())?;
    let dataset = match role == NodeRole::Witness || options.directories {
        true => None,
        false => Some(storage::choose(options).await?),
    };
    let containers = role == NodeRole::Data && !options.no_isolation;
    let settings = Settings { name, role, interface, dataset, containers };
    write(Path::new(DEFAULT_PATH), &settings.text())?;
    Ok(CreatedConfig(Some(settings)))
}

/// Returns the name of the node.
pub(super) fn name(
    options: &MachineOptions,
    invitation: Option<&InvitationView>,
) -> anyhow::Result<Name> {
    let name = options.name.as_ref().or(invitation.and_then(|it| it.name.as_ref()));
    let host_name = || name_of_host(&rustix::system::uname().nodename().to_string_lossy());
    name.cloned().map_or_else(host_name, Ok)
}

pub(super) fn require_root() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(usage(
            format!("`{DEFAULT_PATH}` does not exist, and only root can create it"),
            "run this command as root, or name your own file with `--config`",
        ));
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let message = || format!("cannot create `{}`", path.display());
    let name = path.file_name().and_then(|name| name.to_str());
    let (folder, name) = path.parent().zip(name).with_context(message)?;
    fs::create_dir_all(folder).with_context(message)?;
    write_whole(folder, name, text)?;
    // The file contains no secret, and every user may check it.
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).with_context(message)
}

/// Returns the name of a node with this host name.
fn name_of_host(host: &str) -> anyhow::Result<Name> {
    let short = host.split('.').next().unwrap_or(host).to_ascii_lowercase();
    let hint = "choose a name: add for example `--name ada`";
    if short == "localhost" {
        return Err(usage("this machine has no host name for its node", hint));
    }
    short.parse().map_err(|error| {
        usage(format!("the host name cannot be the name of this node: {error}"), hint)
    })
}

/// Returns the interface on which the node listens.
pub(super) fn interface(chosen: Option<&str>) -> anyhow::Result<String> {
    let hint = &format!(
        "add `--interface NAME` with an interface that has an IPv4 address in `{LIST_INTERFACES}`. With the loopback interface, other machines cannot reach this node"
    );
    let found = match chosen {
        Some(chosen) => Some(chosen.to_owned()),
        None => machine::main_interface().context("cannot read the routes of this machine")?,
    };
    let Some(interface) = found else {
        return Err(usage("this machine has no default route", hint));
    };
    match machine::ipv4_addresses(&interface).context("cannot list the network interfaces")? {
        Some(addresses) if !addresses.is_empty() => Ok(interface),
        Some(_) => Err(usage(format!("interface `{interface}` has no IPv4 address"), hint)),
        None => Err(usage(format!("this machine has no interface `{interface}`"), hint)),
    }
}

/// Returns the interface for grains. A VPN has no MAC address, so it can carry only the traffic of the node.
pub(super) fn uplink(interface: &str) -> String {
    let length = fs::read_to_string(format!("/sys/class/net/{interface}/addr_len"));
    let is_vpn = length.is_ok_and(|it| it.trim() == "0");
    is_vpn
        .then(|| machine::main_interface().ok().flatten())
        .flatten()
        .unwrap_or_else(|| interface.to_owned())
}

impl Settings {
    fn text(&self) -> String {
        let Self { name, role, interface, dataset, containers } = self;
        let quote = |text: &str| toml::Value::from(text).to_string();
        let (role, api, peer) =
            (role.word(), quote(&format!("{interface}:7272")), quote(&format!("{interface}:7273")));
        let mut text = format!(
            "# The configuration of this node. `man scrapd.toml` describes all keys, `scrapd check-config` checks them.
data_dir = \"{DATA_DIR}\"
run_dir = \"{RUN_DIR}\"
name = \"{name}\"
role = \"{role}\"

# An interface stands for its present IPv4 address. Reserve this address in your DHCP server.
[listen]
api = {api}
peer = {peer}
"
        );
        if self.role != NodeRole::Witness {
            let runtime = if *containers { system_runtime() } else { "process" };
            text +=
                "\n# Do not change these backends while the node has grains or copies.\n[host]\n";
            text += &match dataset {
                Some(dataset) => format!("datasets = \"zfs\"\ndataset = {}\n", quote(dataset)),
                None => "datasets = \"dir\"\n".to_owned(),
            };
            text += &format!("runtime = \"{runtime}\"\n");
        }
        if *containers && interface != "lo" {
            text += "\n# The interface to the network in which grains get addresses.\n[network]\n";
            text += &format!("uplink = {}\n", quote(&uplink(interface)));
        }
        text
    }

    fn description(&self) -> String {
        let storage = match &self.dataset {
            Some(dataset) => format!("below the ZFS dataset {dataset}"),
            None => "in ordinary directories".to_owned(),
        };
        let work = match (self.role, self.containers) {
            (NodeRole::Witness, _) => "only votes".to_owned(),
            (NodeRole::Storage, _) => format!("keeps copies {storage}"),
            (NodeRole::Data, true) => format!("runs grains as containers, {storage}"),
            (NodeRole::Data, false) => {
                format!("runs grains as root without isolation, {storage}. This is for evaluation")
            }
        };
        format!("{DEFAULT_PATH} created: this node listens on {}, and {work}", self.interface)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, DatasetsBackend, RuntimeBackend};

    #[test]
    fn new_configuration_is_valid_and_has_the_settings() {
        for (role, dataset, containers, datasets, runtime) in [
            (NodeRole::Data, Some("tank/scrap"), true, DatasetsBackend::Zfs, RuntimeBackend::Lxc),
            (NodeRole::Data, None, false, DatasetsBackend::Dir, RuntimeBackend::Process),
            (NodeRole::Storage, Some("a/b"), false, DatasetsBackend::Zfs, RuntimeBackend::Process),
            (NodeRole::Witness, None, false, DatasetsBackend::Dir, RuntimeBackend::Process),
        ] {
            let (name, interface) = ("ada".parse().unwrap(), "lo".to_owned());
            let dataset = dataset.map(str::to_owned);
            let settings = Settings { name, role, interface, dataset, containers };
            let config = Config::parse(&settings.text()).unwrap();
            assert_eq!((config.name, config.role), (settings.name, role));
            assert_eq!((config.host.datasets, config.host.runtime), (datasets, runtime));
            assert_eq!(config.host.zfs.map(|zfs| zfs.dataset), settings.dataset);
        }
    }

    #[test]
    fn new_node_gets_no_backend_for_evaluation_that_its_file_omits() {
        for (more, missing) in [
            ("", Some("datasets")),
            ("host.runtime = 'lxc'", Some("datasets")),
            ("host = {datasets = 'zfs', dataset = 'a/b'}", Some("runtime")),
            ("host = {datasets = 'dir', runtime = 'process'}", None),
            ("role = 'storage'", Some("datasets")),
            ("role = 'storage'\nhost.datasets = 'dir'", None),
            ("role = 'witness'", None),
        ] {
            let (file, text) = (
                tempfile::NamedTempFile::new().unwrap(),
                format!("data_dir = '/a'\nname = 'ada'\n{more}"),
            );
            std::fs::write(&file, &text).unwrap();
            let role = Config::parse(&text).unwrap().role;
            let refusal = require_backends(role, file.path()).err().map(|it| it.to_string());
            assert_eq!(refusal.as_ref().and_then(|it| it.split('`').nth(3)), missing, "{more}");
        }
    }

    #[test]
    fn invited_node_follows_a_cluster_for_evaluation_only_with_options() {
        for (role, zfs, containers, words, refusal) in [
            (NodeRole::Data, true, true, "", None),
            (NodeRole::Data, true, true, "directories", Some("use ZFS")),
            (NodeRole::Data, false, true, "containers", Some("ordinary directories")),
            (NodeRole::Data, false, true, "directories", None),
            (NodeRole::Data, false, false, "directories", Some("as root")),
            (NodeRole::Data, false, false, "directories no-isolation", None),
            (NodeRole::Data, true, false, "containers", None),
            (NodeRole::Storage, true, false, "", None),
            (NodeRole::Storage, false, false, "", Some("ordinary directories")),
            (NodeRole::Witness, false, false, "", None),
        ] {
            let options = MachineOptions {
                directories: words.contains("directories"),
                containers: words.contains("containers"),
                no_isolation: words.contains("no-isolation"),
                ..MachineOptions::default()
            };
            let invited = InvitationView { name: None, role, zfs, containers };
            match (check_fits(&options, &invited), refusal) {
                (Ok(()), None) => (),
                (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
                (result, _) => panic!("{role:?} {zfs} {containers} {words}: {result:?}"),
            }
        }
    }

    #[test]
    fn node_is_named_after_its_host() {
        for (host, expected) in [
            ("ada", Some("ada")),
            ("NUC.fritz.box", Some("nuc")),
            ("localhost.localdomain", None),
            ("old_server", None),
        ] {
            let name = name_of_host(host).ok();
            assert_eq!(name.as_ref().map(Name::as_str), expected, "{host}");
        }
    }

    #[test]
    fn options_are_rejected_if_the_file_is_not_created() {
        let existing = tempfile::NamedTempFile::new().unwrap();
        let options = MachineOptions { dataset: Some("tank/a".to_owned()), ..Default::default() };
        for path in [existing.path(), Path::new("/no/such.toml")] {
            assert!(!is_needed(path, &MachineOptions::default()).unwrap());
            let error = is_needed(path, &options).unwrap_err();
            assert!(error.to_string().starts_with("`--dataset` is for a new"), "{error}");
        }
    }
}
