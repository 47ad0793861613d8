//! Arguments of `forecast` and `rebalance`.

use clap::Args;
use scrap_schema::id::Name;

use crate::cmd::names;
use crate::complete;

/// Arguments of `forecast`.
#[derive(Debug, Args)]
#[command(after_help = "Without options, the worst loss of one node or one zone is shown.")]
pub(crate) struct ForecastArgs {
    /// The node that is lost
    #[arg(long, value_name = "NODE", add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    /// The zone that is lost: all nodes with this value of the label `zone`
    #[arg(long, value_name = "ZONE", conflicts_with = "node")]
    pub(crate) zone: Option<String>,
}

/// Arguments of `rebalance`.
#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Show the moves with their reasons, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
