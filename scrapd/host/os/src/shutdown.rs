//! Detects whether this machine is shutting down. The daemon checks this once when it is asked to end. If only the
//! daemon restarts, its grains continue to run. A shutdown of the machine would kill them.
//!
//! **Never:** change anything on the machine.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::run::command;

/// Name of a file in the run directory of the daemon that announces a shutdown of the machine. Init scripts and
/// operators create it before they stop the daemon. The next start of the daemon removes it.
pub const MARK: &str = "shutdown";

/// Queries for systemd. Until a boot is complete, its state is `starting`, even if the machine is shutting down
/// already. Only the list of its jobs shows the shutdown then.
const SYSTEMD: [&[&str]; 2] = [
    &["systemctl", "is-system-running"],
    &["systemctl", "list-jobs", "--no-legend", "shutdown.target"],
];
/// Query for other inits. That of FreeBSD answers none, so the rc.d script of the daemon creates [`MARK`].
const OTHER_INIT: [&[&str]; 1] = [&["runlevel"]];
/// Timeout for each answer of the init.
const LIMIT: Duration = Duration::from_secs(5);

/// Returns a description of the evidence that this machine is shutting down, or `None`. If the init does not answer,
/// the machine counts as staying up.
pub async fn detect(run_dir: &Path) -> Option<String> {
    let mark = run_dir.join(MARK);
    if mark.exists() {
        return Some(format!("`{}` exists", mark.display()));
    }
    let is_systemd = Path::new("/run/systemd/system").is_dir();
    let questions: &[&[&str]] = if is_systemd { &SYSTEMD } else { &OTHER_INIT };
    for question in questions {
        let answer = run_query(question).await.unwrap_or_default();
        let answer = answer.trim();
        if reports_shutdown(answer) {
            return Some(format!("`{}` reports `{answer}`", question.join(" ")));
        }
    }
    None
}

/// Evaluates an answer of the init. systemd reports `stopping` as soon as a shutdown, reboot or halt is queued, and
/// lists a job that starts `shutdown.target`. `runlevel` prints the previous and the current level: 0 halts, 6 reboots.
fn reports_shutdown(answer: &str) -> bool {
    let words: Vec<&str> = answer.split_whitespace().collect();
    matches!(words.as_slice(), ["stopping"] | [_, "shutdown.target", "start", _] | [_, "0" | "6"])
}

/// Runs a program and returns its output. Its exit status is ignored: that of systemd is 1 for every state except for
/// `running`.
async fn run_query(question: &[&str]) -> Option<String> {
    let (program, arguments) = question.split_first()?;
    let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
    let output = command(OsStr::new(program), &arguments).stdout(Stdio::piped()).output();
    match tokio::time::timeout(LIMIT, output).await {
        Ok(Ok(output)) => Some(String::from_utf8_lossy(&output.stdout).into_owned()),
        // Most machines without systemd do not have this program.
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => None,
        Ok(Err(error)) => {
            tracing::warn!(program, %error, "cannot check whether this machine is shutting down");
            None
        }
        Err(_) => {
            tracing::warn!(
                program,
                "timed out while checking whether this machine is shutting down"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_is_read_from_the_answer_of_the_init() {
        for (answer, down) in [
            ("stopping", true),
            ("running", false),
            ("degraded", false),
            ("starting", false),
            ("", false),
            ("1234 shutdown.target start waiting", true),
            ("1234 shutdown.target stop waiting", false),
            ("2 6", true),
            ("N 0", true),
            ("N 2", false),
            ("unknown", false),
        ] {
            assert_eq!(reports_shutdown(answer), down, "{answer}");
        }
    }

    #[tokio::test]
    async fn shutdown_is_announced_by_its_mark() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(MARK), "").unwrap();
        let message = detect(folder.path()).await.unwrap();
        assert!(message.contains(MARK), "{message}");
    }
}
