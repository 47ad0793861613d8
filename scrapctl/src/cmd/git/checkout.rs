//! Fetches a branch with the `git` program.
//!
//! **Never:** print the address of the repository, or keep it in the checkout. It can contain a password.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Command;

use crate::cli::FollowArgs;
use crate::failure::{CommandFailure, Result};

/// Time limit of one run of `git`. The timer starts no further run while one hangs.
const GIT_LIMIT: Duration = Duration::from_secs(300);

/// The files of the newest commit, in a temporary directory.
pub(super) struct Checkout {
    pub(super) root: PathBuf,
    temporary: TempDir,
}

impl Checkout {
    pub(super) async fn fetch(args: &FollowArgs) -> Result<Self> {
        let failed = |error| CommandFailure::unwritable(std::env::temp_dir(), error);
        let private = Permissions::from_mode(0o700);
        let temporary = tempfile::Builder::new().permissions(private).tempdir().map_err(failed)?;
        // As in any other clone, a project at the top has the name of the repository.
        let name = args.url.rsplit(['/', ':']).find(|it| !it.is_empty() && !it.starts_with('.'));
        let name = name.unwrap_or("repository").trim_end_matches(".git");
        let root = temporary.path().canonicalize().map_err(failed)?.join(name);
        let mut git = Command::new("git");
        git.args(["clone", "--quiet", "--no-local", "--depth=1", "--branch", &args.branch]);
        git.arg("--separate-git-dir").arg(temporary.path().join(".git"));
        run(git.args(["--", &args.url]).arg(&root)).await?;
        std::fs::remove_file(root.join(".git")).map_err(failed)?;
        Ok(Self { root, temporary })
    }

    /// Returns the id of the commit.
    pub(super) async fn id(&self) -> Result<String> {
        let mut git = Command::new("git");
        git.arg("--git-dir").arg(self.temporary.path().join(".git"));
        run(git.args(["rev-parse", "--verify", "HEAD"])).await
    }
}

/// Returns the id of the newest commit, without fetching it.
pub(super) async fn newest(args: &FollowArgs) -> Result<String> {
    let name = format!("refs/heads/{}", args.branch);
    let list = run(Command::new("git").args(["ls-remote", "--", &args.url, &name])).await?;
    let id = list.lines().find_map(|line| line.strip_suffix(&name)?.strip_suffix('\t'));
    id.map(str::to_owned).ok_or_else(|| {
        let message = format!("the repository has no branch `{}`", args.branch);
        CommandFailure::usage_with_hint(message, "push it, or name another one with --branch")
    })
}

async fn run(git: &mut Command) -> Result<String> {
    let output =
        git.env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null()).kill_on_drop(true).output();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let why = match &tokio::time::timeout(GIT_LIMIT, output).await {
        Ok(Ok(output)) if output.status.success() => return Ok(text(&output.stdout)),
        Ok(Ok(output)) => text(&output.stderr),
        Ok(Err(error)) => format!("cannot run `git`: {error}"),
        Err(_) => format!("`git` has not finished within {GIT_LIMIT:?}"),
    };
    let hint = "check that `git ls-remote URL` works for this user without a question";
    Err(CommandFailure::local_with_hint(format!("cannot fetch the branch: {why}"), hint))
}
