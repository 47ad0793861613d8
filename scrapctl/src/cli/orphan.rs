//! Arguments of the commands that work on orphans.

use clap::{Args, Subcommand};
use scrap_schema::id::Name;

use super::{ListArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

/// The `orphan` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum OrphanCommand {
    /// List orphans
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show an orphan
    #[command(visible_alias = "show")]
    Info(OrphanArgs),
    /// List the files that changed since the last state that an orphan and its grain have in common
    Diff(OrphanDiffArgs),
    /// Copy the files that only an orphan has into its grain, with their owners; never overwrites
    Copy(OrphanCopyArgs),
    /// Mount an orphan read-only in a directory on its node
    Mount(OrphanArgs),
    /// Unmount an orphan
    Unmount(OrphanArgs),
    /// Create a new grain from an orphan, on the node of the orphan, which stays
    Fork(OrphanForkArgs),
    /// Make an orphan the current data of its grain; the current data becomes an orphan
    Promote(OrphanDecisionArgs),
    /// Delete an orphan permanently
    Discard(OrphanDecisionArgs),
}

/// Arguments of `orphan copy`.
#[derive(Debug, Args)]
#[command(
    after_help = "Copies the files that were written in the orphan after the last common state, if the grain has \
                  nothing in their place. Files that the grain has deleted or renamed since then stay away, and a mail \
                  that its Maildir has with other flags counts as present. A container must run.\n\n\
                  Single files can damage a database. Name a path, and try --dry-run first."
)]
pub(crate) struct OrphanCopyArgs {
    #[command(flatten)]
    pub(crate) orphan: OrphanArgs,
    /// File or directory, as the grain sees it; by default all files
    pub(crate) path: Option<String>,
    /// Leave out files and directories with this name, in which `*` stands for any characters; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) exclude: Vec<String>,
    /// Also copy the files of the common state, which the grain has deleted or renamed since
    #[arg(long)]
    pub(crate) all: bool,
    /// Only list the files
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `orphan fork`.
#[derive(Debug, Args)]
pub(crate) struct OrphanForkArgs {
    #[command(flatten)]
    pub(crate) orphan: OrphanArgs,
    /// Name of the new grain
    pub(crate) new: Name,
    /// Grain whose manifest the new grain gets; by default the grain of the orphan
    #[arg(long, value_name = "GRAIN", add = complete::name(names::GRAIN))]
    pub(crate) like: Option<Name>,
    /// Environment variable to change in the new grain, such as its port; may be repeated
    #[arg(long, value_name = "K=V", value_parser = super::grain::parse_pair)]
    pub(crate) env: Vec<(String, String)>,
    /// Start the new grain
    #[arg(long)]
    pub(crate) start: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `orphan promote` and `orphan discard`.
#[derive(Debug, Args)]
pub(crate) struct OrphanDecisionArgs {
    #[command(flatten)]
    pub(crate) orphan: OrphanArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `orphan diff`.
#[derive(Debug, Args)]
pub(crate) struct OrphanDiffArgs {
    #[command(flatten)]
    pub(crate) orphan: OrphanArgs,
    /// Maximum number of changes
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

/// An orphan.
#[derive(Debug, Args)]
pub(crate) struct OrphanArgs {
    /// Id of the orphan, as `orphan ls` prints it
    pub(crate) id: String,
}
