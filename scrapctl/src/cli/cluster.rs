//! Arguments of the commands that work on nodes, on policies and on the whole cluster.

use clap::{Args, Subcommand, ValueEnum};
use scrap_schema::id::Name;
use scrap_schema::node::{MacAddress, NodeRole};
use scrap_schema::timing::Preset;
use scrap_schema::unit::Span;

use super::{ListArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

/// A node.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Name of the node
    #[arg(add = complete::name(names::NODE))]
    pub(crate) node: Name,
}

/// The `node` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show the details of a node
    #[command(visible_alias = "show")]
    Info(NodeArgs),
    /// List the devices of all nodes, and the grains that have them
    Devices(ListArgs),
    /// Print the log of the daemon on a node
    Logs(NodeLogsArgs),
    /// Create an invitation for a new machine and print the command that joins it; shown once
    Add(NodeAddArgs),
    /// Give a node another name; its grains continue to run
    Rename(NodeRenameArgs),
    /// Move all grains off a node and do not place new ones there
    Drain(DrainArgs),
    /// Allow grains on a drained node again
    Undrain(NodeArgs),
    /// Place no new grains and copies on a node; existing ones stay
    Cordon(NodeArgs),
    /// Allow new grains and copies on a cordoned node again
    Uncordon(NodeArgs),
    /// Confirm that an unresponsive node is off, so that its grains can start elsewhere immediately, even without a
    /// lease
    ///
    /// If it is the only voter, the node that receives the command starts its own grains instead.
    ConfirmOff(ConfirmOffArgs),
    /// Check whether the device that can cut the power of a node responds; changes nothing
    FenceTest(NodeArgs),
    /// Report what the UPS of a node reports; for NUT and other UPS software
    ///
    /// A node on battery is drained after 30 seconds. If no node has mains power, the grains stop in the order of their
    /// `stop.order` before the first battery is empty, and start in reverse order when power is back. SCRAP switches no
    /// machine off: run `lowbatt` before the shutdown.
    Power(PowerArgs),
    /// Switch a node on with a Wake-on-LAN packet, which another node sends
    Wake(WakeArgs),
    /// Remove an empty node from the cluster
    #[command(alias = "delete")]
    Rm(NodeRmArgs),
}

/// Arguments of `node logs`.
#[derive(Debug, Args)]
pub(crate) struct NodeLogsArgs {
    /// Name of the node; by default the one that responds, which is this machine if it is a node
    #[arg(add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    /// Keep printing new lines
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Start with the last N lines
    #[arg(long, value_name = "N")]
    pub(crate) tail: Option<u32>,
}

/// Arguments of `node rename`.
#[derive(Debug, Args)]
pub(crate) struct NodeRenameArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// The new name
    pub(crate) new: Name,
}

/// Arguments of `node drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Only show which grains would move, and where
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `node confirm-off`.
#[derive(Debug, Args)]
pub(crate) struct ConfirmOffArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Do not ask for confirmation; repeat the name to confirm that you have verified that this node is off
    #[arg(long, value_name = "NODE")]
    pub(crate) yes: Option<Name>,
    /// Only show what would happen to each of its grains, and what would be lost
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `node power`.
#[derive(Debug, Args)]
pub(crate) struct PowerArgs {
    /// What the UPS reports
    pub(crate) event: PowerEvent,
    /// Name of the node; by default this machine
    #[arg(add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    /// How long the battery lasts from now, such as `1200s`. Without it, grains stop after 30 seconds if no node has
    /// mains power
    #[arg(long, value_name = "TIME")]
    pub(crate) runtime: Option<Span>,
    /// With `lowbatt`: return immediately
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// The events of a UPS, as NUT names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PowerEvent {
    /// Mains power has failed
    Onbatt,
    /// Mains power is back
    Online,
    /// The node is about to shut down. Waits until the grains have moved, or have stopped and sent their last state;
    /// at most until one minute before the battery is empty, or two minutes without `--runtime`
    Lowbatt,
}

/// Arguments of `node wake`.
#[derive(Debug, Args)]
pub(crate) struct WakeArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// MAC address of the interface that wakes the machine, if it is not the one that `node info` shows
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) mac: Option<MacAddress>,
}

/// Arguments of `node rm`.
#[derive(Debug, Args)]
pub(crate) struct NodeRmArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Remove the node even if it has orphans; they stay on its disks
    #[arg(long)]
    pub(crate) leave_orphans: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Without a command, show the voters, the versions and the effect of one more failure
    #[command(subcommand)]
    pub(crate) command: Option<ClusterCommand>,
}

/// The `cluster` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Disable automatic failover and leases, for maintenance of network or machines; waits until it is safe to begin
    Disarm(DisarmArgs),
    /// Enable them again; waits until every grain is protected by its lease
    Arm(ArmArgs),
    /// Change how fast the cluster reacts to failed nodes; grains keep running
    Timing {
        /// calm, standard or swift: an unresponsive node is fenced after 45, 19 or 10 s
        preset: Preset,
    },
    /// Apply the newest commit of a git branch once; scrap-git.timer repeats this
    ///
    /// Without a token, it acts only on the leader. With -v, it prints why it does nothing.
    Follow(super::FollowArgs),
    /// Remove the result of the last commit from the status; grains stay
    Unfollow,
}

/// Arguments of `cluster disarm`.
#[derive(Debug, Args)]
pub(crate) struct DisarmArgs {
    /// Only for the grains on this node
    #[arg(long, value_name = "NODE", add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    /// Enable them again automatically after this time, such as `2h`
    #[arg(long = "for", value_name = "TIME")]
    pub(crate) span: Option<Span>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `cluster arm`.
#[derive(Debug, Args)]
pub(crate) struct ArmArgs {
    /// Only for this node
    #[arg(long, value_name = "NODE", add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `node add`.
#[derive(Debug, Args)]
pub(crate) struct NodeAddArgs {
    /// Name that the new node must have; by default any name is accepted
    pub(crate) name: Option<Name>,
    /// Role of the new node: data, storage or witness
    #[arg(long, value_parser = node_role, value_name = "ROLE", default_value = "data")]
    pub(crate) role: NodeRole,
    /// Let the node run grains but never vote. For machines that other people can access, because root on a voter is
    /// root of the cluster
    #[arg(long)]
    pub(crate) worker: bool,
    /// How long the invitation is valid, at most one day
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub(crate) expires: Span,
}

/// Parses a role as the API writes it.
fn node_role(text: &str) -> Result<NodeRole, String> {
    serde_json::from_value(serde_json::Value::from(text))
        .map_err(|_| "the roles are data, storage and witness".to_owned())
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Also write what a bug report needs into a new file, without secrets; `-` is stdout
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "scrap-report.json")]
    pub(crate) bundle: Option<std::path::PathBuf>,
}
