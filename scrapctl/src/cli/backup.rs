//! Arguments of the commands for backups and their targets.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use scrap_schema::backup::Keep;
use scrap_schema::id::Name;
use scrap_schema::kind::Targets;
use scrap_schema::unit::Span;

use super::{ListArgs, WaitArgs};
use crate::cmd::kinds::Managed;
use crate::cmd::names;
use crate::complete;

/// The `target` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum TargetCommand {
    /// Create a restic target, and back up grains to it now and every night
    Create(TargetCreateArgs),
    /// List backup targets
    #[command(alias = "list")]
    Ls(ListArgs),
    #[command(visible_alias = "show", about = Targets::INFO_HELP)]
    Info(TargetArgs),
    /// Wait until a target has no more work; for removable disks, until one is plugged in and can be unplugged
    Wait(TargetArgs),
    /// Read all data on a target, and compare it with its checksums
    Verify(TargetArgs),
    /// Create the repository of a target again, after its disk was replaced or mounted late; keeps one that exists
    Init(TargetArgs),
    /// Remove all locks of a restic repository; make sure first that no program uses it
    Unlock(TargetArgs),
    #[command(visible_alias = "delete", about = Targets::RM_HELP)]
    Rm(TargetArgs),
}

/// A backup target.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// Name of the target
    #[arg(add = complete::name(names::TARGET))]
    pub(crate) target: Name,
}

/// The `backup` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List the last backup of each grain, all backups of one grain, or a directory in a backup
    #[command(alias = "list")]
    Ls(BackupLsArgs),
    /// Back up grains now; these backups are not pruned for 7 days, unless their policy sets `keep-last`
    Now(BackupNowArgs),
    /// Keep a backup until you delete it, by default the newest one
    Keep(BackupKeepArgs),
    /// Restore a grain or some of its files; the current data is kept as a snapshot
    Restore(BackupRestoreArgs),
    /// Restore the newest backups of grains into temporary copies, and run their health checks
    Test(BackupJobArgs),
    /// Delete backups permanently
    #[command(visible_alias = "delete")]
    Rm(BackupRmArgs),
    /// Show which backups a policy keeps after a year
    Simulate(BackupSimulateArgs),
    /// Print the recovery key, which opens the backups after all nodes are lost
    Key(BackupKeyArgs),
}

/// Selects backups of a grain.
#[derive(Debug, Args)]
pub(crate) struct BackupChoice {
    /// Use the backups until this time, such as `14:00`, `2026-11-20` or `2026-11-20 14:00`
    #[arg(long, value_name = "TIME", requires = "grain")]
    pub(crate) at: Option<String>,
    /// Use the backup whose id begins with these digits
    #[arg(long, conflicts_with = "at", requires = "grain")]
    pub(crate) id: Option<String>,
    /// Use only the backups on this target
    #[arg(long, add = complete::name(names::TARGET))]
    pub(crate) target: Option<Name>,
    /// Use only the backups of removed grains with this name
    #[arg(long, requires = "grain")]
    pub(crate) removed: bool,
    /// Use only the backups of the grain that has this name now
    #[arg(long, requires = "grain", conflicts_with = "removed")]
    pub(crate) present: bool,
    /// Use only the backups of the cluster from which this one was recovered
    #[arg(long, requires = "grain")]
    pub(crate) inherited: bool,
}

/// Arguments of `backup ls`.
#[derive(Debug, Args)]
pub(crate) struct BackupLsArgs {
    /// Name of the grain, which may have been removed
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Option<Name>,
    /// Directory to list in its newest backup
    pub(crate) path: Option<String>,
    #[command(flatten)]
    pub(crate) choice: BackupChoice,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `backup now`.
#[derive(Debug, Args)]
pub(crate) struct BackupNowArgs {
    #[command(flatten)]
    pub(crate) job: BackupJobArgs,
    /// Keep the backups until you delete them, or for this time, as in `--keep=30d`
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "forever")]
    pub(crate) keep: Option<Keep>,
}

/// Arguments of `backup keep`.
#[derive(Debug, Args)]
pub(crate) struct BackupKeepArgs {
    /// Name of the grain
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Name,
    #[command(flatten)]
    pub(crate) choice: BackupChoice,
    /// Let the policy decide again whether it is kept
    #[arg(long)]
    pub(crate) release: bool,
}

/// Arguments of `backup now` and `backup test`.
#[derive(Debug, Args)]
pub(crate) struct BackupJobArgs {
    /// Names of the grains; by default all whose policies make backups
    #[arg(value_name = "GRAIN", add = complete::name(names::GRAIN))]
    pub(crate) grains: Vec<Name>,
    /// Only on this target
    #[arg(long, add = complete::name(names::TARGET))]
    pub(crate) target: Option<Name>,
    /// Do not wait for the results
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Arguments of `backup restore`.
#[derive(Debug, Args)]
pub(crate) struct BackupRestoreArgs {
    /// Name of the grain; a removed one is created again
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Name,
    /// Files or directories to put back into the running grain; by default all its data is replaced
    #[arg(value_name = "PATH")]
    pub(crate) paths: Vec<String>,
    #[command(flatten)]
    pub(crate) choice: BackupChoice,
    /// Create a new grain with this name instead; it stays stopped
    #[arg(long = "as", value_name = "NEW", conflicts_with = "paths")]
    pub(crate) new: Option<Name>,
    /// Start the new grain
    #[arg(long, requires = "new")]
    pub(crate) start: bool,
    /// Copy the files into this directory of this machine instead
    #[arg(long, value_name = "DIR", requires = "paths")]
    pub(crate) to: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `backup rm`.
#[derive(Debug, Args)]
pub(crate) struct BackupRmArgs {
    /// Name of the grain; by default all backups that this cluster has made of it are deleted
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Name,
    #[command(flatten)]
    pub(crate) choice: BackupChoice,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// Arguments of `backup simulate`.
#[derive(Debug, Args)]
pub(crate) struct BackupSimulateArgs {
    /// Name of the policy
    #[arg(default_value = "standard", add = complete::name(names::POLICY))]
    pub(crate) policy: Name,
    /// The simulated time
    #[arg(long = "for", value_name = "TIME", default_value = "365d")]
    pub(crate) duration: Span,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `backup key`.
#[derive(Debug, Args)]
pub(crate) struct BackupKeyArgs {
    /// Print only the password for restic and for `zfs load-key`
    #[arg(long)]
    pub(crate) password: bool,
    /// Read the key of an earlier cluster from stdin, and use it from now on; prints the key that it replaces
    #[arg(long, conflicts_with = "password")]
    pub(crate) set: bool,
}

/// Arguments of `target create`.
#[derive(Debug, Args)]
#[command(after_help = "Removable disks and ZFS machines need a manifest: docs/backup.md#targets")]
pub(crate) struct TargetCreateArgs {
    /// Name of the target
    pub(crate) name: Name,
    /// `/DIRECTORY`, `sftp:USER@HOST:/PATH`, `s3:https://HOST/BUCKET` or `rest:https://HOST/PATH`
    pub(crate) repository: String,
    /// The node that has the directory, or that alone reaches the server; the default for a directory is the only node
    #[arg(long, add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    /// Back up only the grains with this policy; may be repeated. The default is all grains
    #[arg(long, add = complete::name(names::POLICY))]
    pub(crate) policy: Vec<Name>,
    /// For sftp: secret with the private key
    #[arg(long, value_name = "SECRET", add = complete::name(names::SECRET))]
    pub(crate) ssh_key: Option<Name>,
    /// For sftp: the public key of the server, as `ssh-keyscan` prints it
    #[arg(long, value_name = "KEY")]
    pub(crate) host_key: Option<String>,
    /// For S3 and rest: the id of the access key, or the user
    #[arg(long, requires = "secret")]
    pub(crate) user: Option<String>,
    /// For S3 and rest: secret with the access key or the password
    #[arg(long, requires = "user", add = complete::name(names::SECRET))]
    pub(crate) secret: Option<Name>,
}
