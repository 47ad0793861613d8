//! Runs the programs that configure the network of the kernel, such as `nft` and `pfctl`. Input is passed through
//! a pipe, and arguments as a list.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use scrap_host_os::run;
use tokio::io::AsyncWriteExt as _;

use super::error::NetError;

/// Timeout. These programs communicate only with the kernel, so one that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(30);

/// A program and the package that contains it.
#[derive(Debug, Clone, Copy)]
pub(super) struct NetProgram {
    pub(super) name: &'static str,
    pub(super) package: &'static str,
}

impl NetProgram {
    /// Runs the program and returns its standard output.
    pub(super) async fn run(self, arguments: &[&str], input: &str) -> Result<String, NetError> {
        let arguments: Vec<String> =
            arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let failed =
            |source| NetError::Program { program: self.name, package: self.package, source };
        let mut command = run::command(OsStr::new(self.name), &arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let stdin = child.stdin.take();
        let feed = async {
            if let Some(mut stdin) = stdin {
                // Ignore errors: a program that ends before it has read everything writes the reason to standard error.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        let work = async { tokio::join!(feed, child.wait_with_output()).1 };
        let output = match tokio::time::timeout(LIMIT, work).await {
            Ok(output) => output.map_err(failed)?,
            Err(_) => return Err(self.failure_error("it did not end within 30 seconds")),
        };
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(self.failure_error(&String::from_utf8_lossy(&output.stderr)))
    }

    fn failure_error(self, message: &str) -> NetError {
        if message.contains("Operation not permitted") || message.contains("must be root") {
            return NetError::Permission { program: self.name };
        }
        let message: Vec<&str> =
            message.lines().filter(|line| !line.trim().is_empty()).take(4).collect();
        let message = if message.is_empty() {
            "it printed no error message".to_owned()
        } else {
            message.join("; ")
        };
        NetError::Refused { program: self.name, message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_program_is_reported_with_its_package() {
        let program = NetProgram { name: "nft-that-is-not-there", package: "nftables" };
        let error = program.run(&[], "").await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "the program `nft-that-is-not-there` cannot be started: install the package `nftables`"
        );
    }

    #[tokio::test]
    async fn run_returns_stdout_or_the_error_message() {
        let cat = NetProgram { name: "cat", package: "coreutils" };
        let long = "x".repeat(1 << 20);
        assert_eq!(cat.run(&[], &long).await.unwrap(), long);
        let error = cat.run(&["--", "/no such file"], "").await.unwrap_err();
        assert!(error.to_string().contains("/no such file"), "{error}");
    }
}
