//! Runs `scrapctl` as an operator and compares its output with the expected one.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use expect_test::expect_file;
use scrap_tests::cluster::{LocalCluster, program};
use tempfile::TempDir;

use crate::redact::{Level, Redact};

/// Result of a command.
#[derive(Debug, Clone)]
pub(crate) struct CommandResult {
    pub(crate) status: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// A home directory without settings, and access to a cluster.
pub(crate) struct CliHome {
    home: TempDir,
    servers: String,
    connection_string: String,
    redact: Redact,
    /// Folder with the expected outputs, below `tests/daemons/cli`.
    folder: &'static str,
}

impl CliHome {
    pub(crate) async fn new(cluster: &LocalCluster, folder: &'static str) -> anyhow::Result<Self> {
        let servers: Vec<String> =
            cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.api)).collect();
        let home = tempfile::tempdir_in("/tmp")?;
        let mut redact = Redact::default();
        for node in &cluster.nodes {
            redact.replace(&format!("127.0.0.1:{}", node.api), &format!("[api of {}]", node.name));
            redact
                .replace(&format!("127.0.0.1:{}", node.peer), &format!("[peer of {}]", node.name));
        }
        let programs = program("scrapd")?;
        let programs = programs.parent().context("the program has no parent directory")?.to_owned();
        redact.replace(&programs.display().to_string(), "[programs]");
        redact.replace(&home.path().display().to_string(), "[home]");
        let connection_string = cluster.api.create_connection_string("admin").await?;
        redact.replace(&connection_string.fingerprint(), "[fingerprint]");
        let token =
            connection_string.token.as_ref().context("the connection string has no token")?;
        redact.replace(token.name.as_str(), "tester");
        redact.replace(&format!("user {} on ", rustix::process::getuid().as_raw()), "root on ");
        Ok(Self {
            home,
            servers: servers.join(","),
            connection_string: connection_string.expose_secret(),
            redact,
            folder,
        })
    }

    /// Replaces a text that differs between runs.
    pub(crate) fn replace(&mut self, text: &str, with: &str) {
        self.redact.replace(text, with);
    }

    /// Writes a file to the home directory.
    pub(crate) fn file(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.home.path().join(name);
        std::fs::write(&path, text)?;
        Ok(path)
    }

    /// Runs `scrapctl` with these arguments and this standard input.
    pub(crate) fn run(&self, arguments: &[&str], input: &str) -> anyhow::Result<CommandResult> {
        let mut command = Command::new(program("scrapctl")?);
        command.env_clear().env("HOME", self.home.path()).env("LC_ALL", "C.UTF-8").env("TZ", "UTC");
        command.env("SCRAP_SERVER", &self.servers).env("SCRAP_PASS", &self.connection_string);
        command.current_dir(self.home.path()).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start scrapctl")?;
        let mut stdin = child.stdin.take().context("cannot open stdin of scrapctl")?;
        // A command that does not read its input has closed it.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        let output = child.wait_with_output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        Ok(CommandResult { status: output.status.code().unwrap_or(-1), stdout, stderr })
    }

    /// Runs a command and compares its output with the file of this name.
    pub(crate) fn golden(&self, name: &str, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.compare(Level::Usual, name, arguments, "")
    }

    /// Compares a command whose output is always the same.
    pub(crate) fn exact(&self, name: &str, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.compare(Level::Exact, name, arguments, "")
    }

    /// Compares a command whose output contains many measured numbers.
    pub(crate) fn golden_without_numbers(
        &self,
        name: &str,
        arguments: &[&str],
    ) -> anyhow::Result<CommandResult> {
        self.compare(Level::Numbers, name, arguments, "")
    }

    /// Compares a command that reads a text from its standard input.
    pub(crate) fn compare(
        &self,
        level: Level,
        name: &str,
        arguments: &[&str],
        input: &str,
    ) -> anyhow::Result<CommandResult> {
        let result = self.run(arguments, input)?;
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("daemons/cli").join(self.folder);
        std::fs::create_dir_all(&folder)?;
        let path = folder.join(format!("{name}.txt"));
        let arguments = self.redact.line(&arguments.join(" "), Level::Exact);
        let stdout = self.redact.text(&result.stdout, level);
        let stderr = self.redact.text(&result.stderr, level);
        let text = format!(
            "$ scrapctl {arguments}\nexit {status}\n-- stdout\n{stdout}-- stderr\n{stderr}",
            status = result.status
        );
        expect_file![path].assert_eq(&text);
        Ok(result)
    }
}
