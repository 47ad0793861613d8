//! Runs programs as an operator, with a home directory of their own.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use scrap_tests::cluster::program;
use tokio::process::Command;
use tokio::time::timeout;

use crate::FailureReport;

/// Time limit for a command.
const LIMIT: Duration = Duration::from_secs(120);

/// A home directory, and the servers that `scrapctl` uses.
#[derive(Debug, Clone)]
pub(crate) struct Home {
    pub(crate) dir: PathBuf,
    pub(crate) servers: String,
}

impl Home {
    /// Runs a command line of words without spaces. Returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub(crate) async fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = timeout(LIMIT, self.command(line)?.kill_on_drop(true).output()).await;
        let output = output.with_context(|| format!("has not ended within {LIMIT:?}"))??;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}", output.status, message.trim_end());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(crate) fn command(&self, line: &str) -> anyhow::Result<Command> {
        let mut words = line.split_whitespace();
        let mut command = Command::new(program(words.next().context("the command is empty")?)?);
        // The path in `HOME` marks all processes of the cluster, so that `scrap-janitor` finds them.
        command.env_clear().env("HOME", &self.dir).env("SCRAP_SERVER", &self.servers);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.args(words).current_dir(&self.dir).stdin(Stdio::null());
        Ok(command)
    }

    /// Records a failure if a command does not print a text. `feature` describes the text.
    pub(crate) async fn check_output(
        &self,
        report: &mut FailureReport,
        feature: &str,
        line: &str,
        text: &str,
    ) {
        let result = self.run(line).await.and_then(|output| {
            ensure!(output.contains(text), "`{text}` is not in the output:\n{}", output.trim_end());
            Ok(())
        });
        report.check(&format!("{feature} (`{line}`)"), result);
    }
}
