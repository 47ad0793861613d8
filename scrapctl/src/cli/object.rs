//! Arguments of the commands that work on manifests of any kind.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use clap_complete::ArgValueCandidates;
use scrap_schema::id::Name;

use super::{ListArgs, WaitArgs};
use crate::cli::grain::parse_pair;
use crate::complete;

/// Kinds of objects that have manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ObjectKind {
    /// A service that the cluster runs.
    #[value(alias = "grains", alias = "Grain")]
    Grain,
    /// A machine of the cluster.
    #[value(alias = "nodes", alias = "Node")]
    Node,
    /// Settings for copies and failover of grains.
    #[value(alias = "policies", alias = "Policy")]
    Policy,
    /// An address range for grains.
    #[value(alias = "networks", alias = "Network")]
    Network,
    /// Storage for backups.
    #[value(alias = "targets", alias = "backuptarget", alias = "BackupTarget")]
    Target,
}

/// The files to read manifests from.
#[derive(Debug, Clone, Args)]
pub(crate) struct FilesArgs {
    /// File or directory with manifests, `-` is stdin; may be repeated
    #[arg(short, long, required = true, value_name = "FILE")]
    pub(crate) file: Vec<PathBuf>,
    /// Read subdirectories, too
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Move grains with this label to the trash if no manifest contains them
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) prune: Option<(String, String)>,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) files: FilesArgs,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Refuse if anything has changed since this index, which `diff -o json` prints
    #[arg(long, value_name = "INDEX")]
    pub(crate) check_index: Option<u64>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    pub(crate) files: FilesArgs,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// grain, node, policy, network or target
    #[arg(value_enum, hide_possible_values = true)]
    pub(crate) kind: ObjectKind,
    /// Name of the object; all objects by default
    #[arg(add = ArgValueCandidates::new(complete::objects))]
    pub(crate) name: Option<Name>,
    /// Print only what `apply` reads, without the status
    #[arg(long)]
    pub(crate) bare: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `edit`.
#[derive(Debug, Args)]
pub(crate) struct EditArgs {
    /// grain, node, policy, network or target
    #[arg(value_enum, hide_possible_values = true)]
    pub(crate) kind: ObjectKind,
    /// Name of the object
    #[arg(add = ArgValueCandidates::new(complete::objects))]
    pub(crate) name: Name,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Field to explain, such as `grain`, `grain.spec.policy`, `policy.spec.failover`
    #[arg(value_name = "FIELD")]
    pub(crate) field: String,
}
