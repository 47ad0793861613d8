//! Tests that `scrap-demo` finds its nodes through every path of its directory, and only reports what has happened.

use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::process::Command;

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::ports::PortBlock;
use scrap_tests::cluster::program;

/// A directory with the demo in `demo`, which is stopped at the end. Commands run in `work` beside it.
struct Demo(tempfile::TempDir);

impl Demo {
    /// Runs a command, and returns its output, or its error if it fails.
    fn run(&self, dir: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(program("scrap-demo")?);
        command.current_dir(self.0.path().join("work")).args(["--dir", dir]).args(arguments);
        let output = command.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn ada_runs(&self) -> bool {
        UnixStream::connect(self.0.path().join("demo/ada/run/scrapd.sock")).is_ok()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.run("../demo", &["stop", "--purge"]);
    }
}

#[test]
fn kill_ends_the_node_through_every_path_or_fails() -> anyhow::Result<()> {
    let mut ports = PortBlock::reserve()?;
    let demo = Demo(tempfile::Builder::new().prefix("scrap-").tempdir_in("/tmp")?);
    let (root, dir) = (demo.0.path(), demo.0.path().join("demo"));
    std::fs::create_dir(root.join("work"))?;
    symlink("../demo", root.join("work/link"))?;
    demo.run("link", &["--port-base", &ports.next_port()?.to_string(), "up"])?;
    // A supervisor that has not finished its start would stop all nodes after the first `kill`.
    assert_eq!(std::fs::read_to_string(dir.join("lock"))?, "ready\n");
    for path in ["../demo", &dir.to_string_lossy(), "./link/"] {
        demo.run(path, &["kill", "ada"])?;
        assert!(!demo.ada_runs(), "{path}");
        demo.run(path, &["restart", "ada"])?;
        assert!(demo.ada_runs(), "{path}");
    }

    // A copy has the records of the processes, but they are not its own.
    std::fs::create_dir(root.join("copy"))?;
    for file in ["demo.json", "demo.pid", "lock"] {
        std::fs::copy(dir.join(file), root.join("copy").join(file))?;
    }
    demo.run("../copy", &["stop"])?;
    assert!(demo.ada_runs());

    // Without its record, the daemon is like one that was started by hand.
    std::fs::rename(dir.join("ada/scrapd.pid"), root.join("record"))?;
    let results = ["kill", "restart"].map(|verb| demo.run("../demo", &[verb, "ada"]));
    std::fs::rename(root.join("record"), dir.join("ada/scrapd.pid"))?;
    for result in results {
        assert!(result.unwrap_err().to_string().contains("node `ada` runs, but"));
    }

    let link = demo.run("link", &["ui"])?;
    assert_eq!(demo.run("link", &["ui"])?, link, "the link is valid until it is opened");
    let address = link.split("http://").nth(1).and_then(|it| it.split('/').next());
    let address = address.context("no link")?;
    TcpStream::connect(address)?;

    demo.run("link", &["stop", "--purge"])?;
    assert!(!dir.exists() && TcpStream::connect(address).is_err());
    Ok(())
}
