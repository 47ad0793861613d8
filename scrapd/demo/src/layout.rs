//! Directories, ports and configurations of the three nodes of a demo. It starts no processes.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use scrap_host::os::files::ignore_not_found;
use scrap_schema::api::API_PORT;
use scrap_schema::id::Name;
use serde::{Deserialize, Serialize};

use crate::args::DemoCli;
use crate::failure::error_with_hint;
use crate::{paths, programs};

/// The nodes. The first one forms the cluster.
const NAMES: [&str; 3] = ["ada", "ben", "cleo"];
/// Difference between the first ports of two consecutive nodes.
const STRIDE: u16 = 10;
/// Difference between the first port of the first node and the port of the guestbook.
const GUESTBOOK: u16 = 28;
/// Name of the file that marks the directory of a demo.
const DEMO_FILE: &str = "demo.json";
/// The output of `scrapctl ui`, and the record of its process.
pub(super) const DASHBOARD_FILES: [&str; 2] = ["ui.log", "ui.pid"];
/// Name of the configuration in the directory of a node.
const CONFIG_FILE: &str = "scrapd.toml";
/// Maximum length of `run_dir` in a configuration, in bytes. `scrapd` rejects longer ones.
const RUN_DIR_MAX: usize = 70;

/// The content of the file [`DEMO_FILE`].
#[derive(Debug, Serialize, Deserialize)]
struct DemoFile {
    port_base: u16,
}

/// The directories and ports of a demo.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// The directory of the demo.
    pub(super) dir: PathBuf,
    /// The first port of the first node.
    pub(super) port_base: u16,
    /// The nodes.
    pub(super) nodes: Vec<DemoNode>,
}

/// The directories and addresses of a node.
#[derive(Debug, Clone)]
pub(super) struct DemoNode {
    /// Its name.
    pub(super) name: Name,
    /// The directory with all its files.
    pub(super) dir: PathBuf,
    /// The directory of its pid files and sockets. It can be outside `dir`, because paths of sockets must be short.
    pub(super) run_dir: PathBuf,
    /// The address of its API.
    pub(super) api: SocketAddr,
    /// Its address for other nodes.
    pub(super) peer: SocketAddr,
}

impl Layout {
    /// Returns the layout for a command line. A demo that was started once keeps its ports.
    pub(super) fn of(args: &DemoCli) -> anyhow::Result<Self> {
        let dir = paths::resolve(&args.dir)
            .with_context(|| format!("cannot resolve the directory `{}`", args.dir.display()))?;
        let remembered =
            paths::read_json::<DemoFile>(&dir.join(DEMO_FILE))?.map(|mark| mark.port_base);
        let port_base = match (args.port_base, remembered) {
            (Some(wanted), Some(is)) if wanted != is => {
                let message =
                    format!("the demo in `{}` already uses port base {is}", dir.display());
                let demo = programs::demo(&dir);
                let hint = format!("remove it with `{demo} stop --purge`, or use another `--dir`");
                return Err(error_with_hint(message, hint));
            }
            (Some(port), _) | (None, Some(port)) => port,
            (None, None) => API_PORT,
        };
        if port_base < 1024 || port_base.checked_add(GUESTBOOK).is_none() {
            let message = format!("port base {port_base} is out of range");
            return Err(error_with_hint(message, "use a port base from 1024 to 65000"));
        }
        let names = NAMES.iter().zip([0, STRIDE, 2 * STRIDE]);
        let node = |(name, offset): (&&str, u16)| -> anyhow::Result<DemoNode> {
            let port = |more| SocketAddr::from((Ipv4Addr::LOCALHOST, port_base + offset + more));
            let (folder, run_dir) = node_paths(&dir.join(name), name);
            Ok(DemoNode { name: name.parse()?, run_dir, dir: folder, api: port(0), peer: port(1) })
        };
        let nodes = names.map(node).collect::<anyhow::Result<_>>()?;
        Ok(Self { dir, port_base, nodes })
    }

    /// Returns the beginning of a command line for this demo, as the user can type it.
    pub(super) fn command(&self) -> String {
        programs::demo(&self.dir)
    }

    /// Returns whether the directory contains a demo.
    pub(super) fn exists(&self) -> bool {
        self.dir.join(DEMO_FILE).exists()
    }

    /// Returns a node by its name.
    pub(super) fn node(&self, name: &Name) -> anyhow::Result<&DemoNode> {
        self.nodes.iter().find(|node| node.name == *name).ok_or_else(|| {
            let hint = format!("the nodes are {}", NAMES.join(", "));
            error_with_hint(format!("the demo has no node `{name}`"), hint)
        })
    }

    /// Returns the port of the guestbook.
    pub(super) fn guestbook_port(&self) -> u16 {
        self.port_base.saturating_add(GUESTBOOK)
    }

    /// Returns the path of the supervisor's log when it runs in the background.
    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("demo.log")
    }

    /// Creates the directories and writes the configurations.
    pub(super) fn write(&self) -> anyhow::Result<()> {
        let message = || format!("cannot set up the demo in `{}`", self.dir.display());
        let mark = serde_json::to_string(&DemoFile { port_base: self.port_base })?;
        std::fs::create_dir_all(&self.dir).with_context(message)?;
        std::fs::write(self.dir.join(DEMO_FILE), mark).with_context(message)?;
        for node in &self.nodes {
            std::fs::create_dir_all(&node.dir).with_context(message)?;
            std::fs::write(node.config_path(), node.config()?).with_context(message)?;
        }
        Ok(())
    }

    /// Returns the addresses of all nodes for `scrapctl`.
    pub(super) fn servers(&self) -> String {
        let sockets = self.nodes.iter().map(|it| format!("unix:{}", it.socket_path().display()));
        sockets.collect::<Vec<String>>().join(",")
    }

    /// Removes the files of the demo, and its directory if nothing else is in it.
    pub(super) fn purge(&self) -> anyhow::Result<()> {
        for node in &self.nodes {
            // Both are in memory. Only links in the run directory lead to them.
            scrap_host::runtime::secrets::SecretsDir::of(&node.run_dir).remove_all().with_context(
                || format!("cannot remove the secrets of `{}`", node.run_dir.display()),
            )?;
            scrap_host::runtime::guard::remove_shared_state(&node.run_dir)
                .with_context(|| format!("cannot remove `{}/guard`", node.run_dir.display()))?;
            remove_dir(&node.run_dir)?;
            remove_dir(&node.dir)?;
        }
        for file in DASHBOARD_FILES.into_iter().chain(["demo.log", "demo.pid", "lock", DEMO_FILE]) {
            let path = self.dir.join(file);
            ignore_not_found(std::fs::remove_file(&path))
                .with_context(|| format!("cannot remove `{}`", path.display()))?;
        }
        match std::fs::remove_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            other => ignore_not_found(other)
                .with_context(|| format!("cannot remove `{}`", self.dir.display())),
        }
    }
}

fn remove_dir(path: &Path) -> anyhow::Result<()> {
    ignore_not_found(std::fs::remove_dir_all(path))
        .with_context(|| format!("cannot remove `{}`", path.display()))
}

/// Returns the directory of a node and its run directory. The paths in its configuration come first if they lead there,
/// because its processes have them: it may have been started through another mount, or with another `TMPDIR`.
fn node_paths(folder: &Path, name: &str) -> (PathBuf, PathBuf) {
    #[derive(Deserialize)]
    struct Configured {
        data_dir: PathBuf,
        run_dir: PathBuf,
    }
    let configured = || {
        let text = std::fs::read_to_string(folder.join(CONFIG_FILE)).ok()?;
        let configured: Configured = toml::from_str(&text).ok()?;
        let used = configured.data_dir.parent().filter(|it| paths::is_same_file(it, folder))?;
        // `purge` removes the run directory, so it must be one that a demo has chosen.
        let expected = run_dir(used, name);
        let is_own = configured.run_dir == expected
            || (!expected.starts_with(used)
                && configured.run_dir.file_name() == expected.file_name());
        Some((used.to_owned(), if is_own { configured.run_dir } else { expected }))
    };
    configured().unwrap_or_else(|| (folder.to_owned(), run_dir(folder, name)))
}

/// Returns the run directory of a node. It is in the node's directory if the path is short enough for sockets,
/// otherwise in the directory for temporary files.
fn run_dir(folder: &Path, name: &str) -> PathBuf {
    let beside = folder.join("run");
    if beside.as_os_str().len() <= RUN_DIR_MAX {
        return beside;
    }
    let hash = blake3::hash(folder.as_os_str().as_encoded_bytes()).to_hex();
    std::env::temp_dir().join(format!("scrap-demo-{name}-{}", hash.get(..12).unwrap_or_default()))
}

impl DemoNode {
    /// Returns the path of its configuration.
    pub(super) fn config_path(&self) -> PathBuf {
        self.dir.join(CONFIG_FILE)
    }

    /// Returns the path of its log.
    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("scrapd.log")
    }

    /// Returns the path of the record of its daemon.
    pub(super) fn pid_path(&self) -> PathBuf {
        self.dir.join("scrapd.pid")
    }

    /// Returns the directory of its databases and of the data of its grains.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns whether it belongs to a cluster. `scrapd` writes this file as the last step of `init` and `join`.
    pub(super) fn is_member(&self) -> anyhow::Result<bool> {
        let path = self.data_dir().join("node.json");
        path.try_exists().with_context(|| format!("cannot read `{}`", path.display()))
    }

    /// Returns the path of its socket for users of this machine.
    pub(super) fn socket_path(&self) -> PathBuf {
        self.run_dir.join("scrapd.sock")
    }

    /// Returns its configuration. All other settings are the defaults, so it has the same lease timeouts as a real
    /// cluster. The capacity is that of the whole machine, because its usage is measured for the whole machine, too.
    pub(super) fn config(&self) -> anyhow::Result<String> {
        let settings = NodeConfig {
            data_dir: &self.data_dir(),
            run_dir: &self.run_dir,
            name: &self.name,
            on_shutdown: "stop",
            catalogue: std::env::var("SCRAP_CATALOGUE").ok(),
            labels: BTreeMap::from([("zone", format!("zone-{}", self.name))]),
            listen: BTreeMap::from([("api", self.api), ("peer", self.peer)]),
            host: BTreeMap::from([("datasets", "dir"), ("runtime", "process")]),
        };
        toml::to_string(&settings).context("cannot write the configuration of a node")
    }
}

/// The configuration of a node.
#[derive(Serialize)]
struct NodeConfig<'a> {
    data_dir: &'a Path,
    run_dir: &'a Path,
    name: &'a Name,
    on_shutdown: &'static str,
    catalogue: Option<String>,
    labels: BTreeMap<&'static str, String>,
    listen: BTreeMap<&'static str, SocketAddr>,
    host: BTreeMap<&'static str, &'static str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demo(dir: &Path, port_base: Option<u16>) -> anyhow::Result<Layout> {
        Layout::of(&DemoCli { dir: dir.to_owned(), port_base, verb: None })
    }

    #[test]
    fn ports_are_the_documented_ones() {
        let dir = tempfile::tempdir().unwrap();
        let layout = demo(dir.path(), None).unwrap();
        let apis: Vec<u16> = layout.nodes.iter().map(|node| node.api.port()).collect();
        let peers: Vec<u16> = layout.nodes.iter().map(|node| node.peer.port()).collect();
        assert_eq!((apis, peers), (vec![7272, 7282, 7292], vec![7273, 7283, 7293]));
        assert_eq!(layout.guestbook_port(), 7300);
    }

    /// `scrapd` checks with this file that it accepts the configuration. The path of `run_dir` is as long as possible.
    #[test]
    fn configuration_is_the_one_that_scrapd_checks() {
        let layout = demo(Path::new(&format!("/srv/{}", "d".repeat(57))), None).unwrap();
        let ada = &layout.nodes[0];
        assert_eq!(ada.run_dir.as_os_str().len(), RUN_DIR_MAX);
        expect_test::expect_file!["ada.toml"].assert_eq(&ada.config().unwrap());
    }

    #[test]
    fn demo_keeps_its_ports_until_it_is_purged() {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("demo");
        demo(&place, Some(17272)).unwrap().write().unwrap();
        assert_eq!(demo(&place, None).unwrap().port_base, 17272);
        assert!(demo(&place, Some(18000)).unwrap_err().to_string().contains("port base 17272"));
        demo(&place, None).unwrap().purge().unwrap();
        assert!(!place.exists());
    }

    #[test]
    fn node_keeps_the_paths_of_its_configuration_unless_the_demo_is_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let (place, copy) = (dir.path().join("demo"), dir.path().join("copy"));
        let mut first = demo(&place, None).unwrap();
        let written = place.join("../demo/ada");
        (first.nodes[0].run_dir, first.nodes[0].dir) = (written.join("run"), written.clone());
        first.write().unwrap();
        assert_eq!(demo(&place, None).unwrap().nodes[0].run_dir, written.join("run"));
        std::fs::create_dir_all(copy.join("ada")).unwrap();
        std::fs::copy(written.join(CONFIG_FILE), copy.join("ada").join(CONFIG_FILE)).unwrap();
        assert!(demo(&copy, None).unwrap().nodes[0].run_dir.ends_with("copy/ada/run"));
    }

    #[test]
    fn purge_keeps_files_that_demo_did_not_create() {
        let dir = tempfile::tempdir().unwrap();
        let layout = demo(dir.path(), None).unwrap();
        layout.write().unwrap();
        std::fs::write(dir.path().join("notes.txt"), "mine").unwrap();
        layout.purge().unwrap();
        let left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().flatten().collect();
        assert_eq!(left.len(), 1);
    }

    #[test]
    fn purge_removes_the_memory_of_the_guards() {
        let dir = tempfile::tempdir().unwrap();
        let layout = demo(&dir.path().join("demo"), None).unwrap();
        layout.write().unwrap();
        let memory = dir.path().join("memory");
        std::fs::write(&memory, "").unwrap();
        let run_dir = &layout.nodes[0].run_dir;
        std::fs::create_dir_all(run_dir).unwrap();
        std::os::unix::fs::symlink(&memory, run_dir.join("guard")).unwrap();
        let owned = scrap_host::runtime::secrets::SecretsDir::of(run_dir);
        let secrets =
            owned.write_grain(scrap_schema::id::GrainId(1), None, &Default::default()).unwrap();
        layout.purge().unwrap();
        assert!(!memory.exists());
        assert!(!secrets.exists(), "secrets stay in memory");
    }

    #[test]
    fn long_path_gets_short_socket_folder() {
        let long =
            Path::new("/home/somebody/with/a/very/long/path/to/their/projects/scrap/.demo/ada");
        let run_dir = run_dir(long, "ada");
        assert!(run_dir.as_os_str().len() <= RUN_DIR_MAX, "{run_dir:?}");
    }
}
