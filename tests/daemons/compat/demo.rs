//! Starts the demo cluster whose data the first release has written. Its files are in a temporary directory, but its
//! ports are fixed: the addresses of the nodes are in the replicated log, whose entries have checksums. With other
//! addresses, the test would use data that the first release has not written.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use scrap_schema::api::TokenMade;
use scrap_tests::cluster::{program, wait_for};

use crate::archives;
use crate::home::Home;

/// Ports of the nodes and of the guestbook.
const PORTS: [u16; 7] = [27272, 27273, 27282, 27283, 27292, 27293, 27300];
/// First ports of the blocks that contain [`PORTS`]. Other tests use no block whose first port is in use
/// (`tests/harness/cluster/ports.rs`). This also makes a second run of this test wait.
const BLOCKS: [u16; 2] = [27216, 27280];
/// Time limit for other tests to release the ports.
const PORT_TIMEOUT: Duration = Duration::from_secs(150);
/// Number of lines of each log that are printed after a failure.
const TAIL: usize = 20;

/// Script that runs when the test ends, however it ends: `scrap-janitor` waits for this moment and kills the processes
/// of the cluster. Then the script deletes the files, and the secrets, which are in memory outside of the directory.
const CLEAN_UP: &str = r#"
"$0" || exit
for secrets in "$1"/*/*/run/secrets; do
    rm -rf "$secrets"/*
    rmdir "$(readlink "$secrets")"
done
rm -rf "$1"
"#;

/// The demo cluster.
pub(crate) struct RunningDemo {
    /// Home directory of the operator, inside the directory of the cluster.
    pub(crate) home: Home,
    dir: PathBuf,
    cleaner: Child,
    _ports: Vec<TcpListener>,
}

impl RunningDemo {
    /// Unpacks the data of the cluster. Starts no node.
    pub(crate) async fn unpack() -> anyhow::Result<Self> {
        let ports = reserve_ports().await?;
        // The name of the directory is short, because the path of a socket may have only about 100 bytes.
        let root = tempfile::Builder::new().prefix("scrap-").rand_bytes(6).tempdir_in("/tmp")?;
        let dir = root.path().join("scrap-v1");
        std::fs::create_dir(&dir)?;
        let cleaner = start_cleaner(root.path(), &dir)?;
        // From here on, the cleaner deletes the directory.
        let root = root.keep();
        let sockets = ["ada", "ben", "cleo"].map(|node| socket(&dir, node));
        let home = Home { dir: dir.join("home"), servers: sockets.join(",") };
        let demo = Self { home, dir, cleaner, _ports: ports };
        archives::unpack_data(&root)?;
        std::fs::create_dir(&demo.home.dir)?;
        Ok(demo)
    }

    /// Starts all nodes with their data.
    pub(crate) async fn start(&self) -> anyhow::Result<()> {
        let up = format!("scrap-demo --dir {} up", self.dir.display());
        self.home.run(&up).await.map(drop).with_context(|| format!("`{up}`"))
    }

    /// Lets a new node join, and starts it.
    pub(crate) async fn add_node(&self, name: &str) -> anyhow::Result<()> {
        let settings = std::fs::read_to_string(self.dir.join("cleo/scrapd.toml"))?;
        let settings = settings.replace("cleo", name).replace(":2729", ":2731");
        std::fs::create_dir(self.dir.join(name))?;
        std::fs::write(self.dir.join(name).join("scrapd.toml"), settings)?;
        let made = self.home.run(&format!("scrapctl -o json node add {name}")).await?;
        let invitation = serde_json::from_str::<TokenMade>(&made)?.pass;
        let config = format!("-c ../{name}/scrapd.toml");
        self.home.run(&format!("scrapd join {config} {invitation}")).await?;
        let log = std::fs::File::create(self.dir.join(name).join("scrapd.log"))?;
        // The cleaner ends it.
        self.home
            .command(&format!("scrapd run {config}"))?
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        Ok(())
    }

    /// Returns the home directory with only one node as its server.
    pub(crate) fn home_at(&self, node: &str) -> Home {
        Home { dir: self.home.dir.clone(), servers: socket(&self.dir, node) }
    }

    /// Returns the last lines of all logs.
    pub(crate) fn logs(&self) -> String {
        let logs =
            ["demo.log", "ada/scrapd.log", "ben/scrapd.log", "cleo/scrapd.log", "dora/scrapd.log"];
        let tail = |name: &str| {
            let text = std::fs::read(self.dir.join(name)).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            let last = lines.get(lines.len().saturating_sub(TAIL)..).unwrap_or_default();
            format!("last lines of {name}:\n{}\n", last.join("\n"))
        };
        logs.map(tail).concat()
    }
}

impl Drop for RunningDemo {
    fn drop(&mut self) {
        // The cleaner begins when its input ends.
        drop(self.cleaner.stdin.take());
        let _ = self.cleaner.wait();
    }
}

fn socket(cluster: &Path, node: &str) -> String {
    format!("unix:{}", cluster.join(node).join("run/scrapd.sock").display())
}

/// Waits until no program uses the ports, and keeps other tests from using them.
async fn reserve_ports() -> anyhow::Result<Vec<TcpListener>> {
    let listen = |port: u16| {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        listener.with_context(|| format!("port {port} is in use"))
    };
    wait_for(PORT_TIMEOUT, "the ports of the data of the first release are free", async || {
        let blocks = BLOCKS.into_iter().map(listen).collect::<anyhow::Result<_>>()?;
        PORTS.into_iter().try_for_each(|port| listen(port).map(drop))?;
        Ok(Some(blocks))
    })
    .await
}

/// Starts the script that cleans up. It has a process group of its own, so that it outlives the test.
fn start_cleaner(root: &Path, dir: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new("sh");
    command.args(["-c", CLEAN_UP]).arg(program("scrap-janitor")?).arg(root).current_dir("/");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let mut cleaner = command.spawn().context("cannot start the script that cleans up")?;
    let input = cleaner.stdin.as_mut().context("the script has no stdin")?;
    writeln!(input, "{}", dir.display())?;
    Ok(cleaner)
}
