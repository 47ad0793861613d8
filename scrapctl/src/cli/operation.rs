//! Arguments of the commands that work on operations, events and the audit log, and of `wait`.

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCandidates;
use scrap_schema::event::Topic;
use scrap_schema::id::{Name, OperationId};
use scrap_schema::unit::Span;

use super::{ListArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

/// An operation.
#[derive(Debug, Args)]
pub(crate) struct OpArgs {
    /// Id of the operation
    #[arg(add = ArgValueCandidates::new(complete::operations))]
    pub(crate) id: OperationId,
}

/// The `op` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum OpCommand {
    /// List operations, newest first
    #[command(alias = "list")]
    Ls(OpLsArgs),
    /// Follow an operation until it ends
    Attach(OpArgs),
    /// Cancel an operation and undo it, as long as this is possible
    Cancel(OpCancelArgs),
}

/// Arguments of `op ls`.
#[derive(Debug, Args)]
pub(crate) struct OpLsArgs {
    /// Only operations in this state: running, succeeded, failed or cancelled
    #[arg(long, value_enum, value_name = "STATE", hide_possible_values = true)]
    pub(crate) state: Option<OpState>,
    /// Maximum number of operations
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `op cancel`.
#[derive(Debug, Args)]
pub(crate) struct OpCancelArgs {
    #[command(flatten)]
    pub(crate) op: OpArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// State of an operation, as a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OpState {
    /// The operation continues.
    Running,
    /// The operation has succeeded.
    Succeeded,
    /// The operation has failed.
    Failed,
    /// A user has cancelled the operation.
    Cancelled,
}

/// Arguments of `events`.
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Keep printing new events
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only events since a time, such as `14:00`, or within a time span, such as `10m`; or those after an index
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    pub(crate) since: Option<Since>,
    /// Only events of this topic: cluster, node, grain, failover, replication, orphan, operation, policy, network or
    /// template
    #[arg(long, value_parser = parse_topic, value_name = "TOPIC")]
    pub(crate) topic: Option<Topic>,
    /// Only events of this grain
    #[arg(long, value_name = "GRAIN", add = complete::name(names::GRAIN))]
    pub(crate) grain: Option<Name>,
    /// Maximum number of events
    #[arg(long, value_name = "N", conflicts_with = "follow")]
    pub(crate) limit: Option<u32>,
}

/// Arguments of `inventory`.
#[derive(Debug, Args)]
pub(crate) struct InventoryArgs {
    /// Print all hosts with their groups and variables; this is the default
    #[arg(long, conflicts_with = "host")]
    pub(crate) list: bool,
    /// Print the variables of one host
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Option<String>,
}

/// Arguments of `audit`.
#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// Check that no entry was changed or removed, as far back as entries are kept
    #[arg(long, conflicts_with_all = ["limit", "since"])]
    pub(crate) verify: bool,
    /// Maximum number of entries; by default 50, or all since a time
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u32>,
    /// Only entries since a time, such as `14:00`, or within a time span, such as `10m`; or those after an index
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    pub(crate) since: Option<Since>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Where a list begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Since {
    /// After this index.
    Index(u64),
    /// This long ago.
    Ago(Span),
    /// At this time, as the user has typed it.
    Time(String),
}

fn parse_since(text: &str) -> Result<Since, String> {
    match (text.parse::<u64>(), text.parse::<Span>()) {
        (Ok(index), _) => Ok(Since::Index(index)),
        (Err(_), Ok(span)) => Ok(Since::Ago(span)),
        _ if text.contains([':', '-']) => Ok(Since::Time(text.to_owned())),
        _ => Err("write a time span such as `10m`, a time such as `14:00`, or an index".to_owned()),
    }
}

/// Parses a topic as the API writes it.
fn parse_topic(text: &str) -> Result<Topic, String> {
    serde_json::from_value(serde_json::Value::from(text)).map_err(|_| {
        "topics are cluster, node, grain, failover, replication, orphan, operation, policy, network, template"
            .to_owned()
    })
}

/// Arguments of `wait`.
#[derive(Debug, Args)]
#[command(
    after_help = "  grain/NAME  running, stopped, replicated, healthy, gone, moved-to=NODE\n  \
                        node/NAME   online, fenced, drained\n  \
                        cluster     quorum, healthy\n  \
                        op/ID       (its end; no --for)"
)]
pub(crate) struct WaitForArgs {
    /// `grain/NAME`, `node/NAME`, `cluster` or `op/ID`
    #[arg(add = ArgValueCandidates::new(complete::targets))]
    pub(crate) target: String,
    /// Condition to wait for
    #[arg(long = "for", value_name = "CONDITION", add = ArgValueCandidates::new(complete::conditions))]
    pub(crate) condition: Option<String>,
}
