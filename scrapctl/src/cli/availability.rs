//! Arguments of `availability`.

use clap::Args;
use scrap_schema::availability::Month;
use scrap_schema::id::Name;

use super::ListArgs;
use crate::cmd::names;
use crate::complete;

/// Arguments of `availability`.
#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    /// List the outages of this grain
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Option<Name>,
    /// A month in UTC, such as 2026-11, instead of the current one
    #[arg(long)]
    pub(crate) month: Option<Month>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}
