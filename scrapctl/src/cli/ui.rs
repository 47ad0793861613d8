//! Arguments of `ui`.

use std::path::PathBuf;

use clap::Args;
use scrap_schema::access::Role;
use scrap_schema::unit::Span;

/// Arguments of `ui`.
#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Only print the link, and start no browser
    #[arg(long)]
    pub(crate) no_open: bool,
    /// Port on this machine, such as for a tunnel of ssh; the default is any free one
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Serve the page from this directory instead of the nodes, for work on the dashboard
    #[arg(long, value_name = "DIR")]
    pub(crate) files: Option<PathBuf>,
    /// Print a one-time link with a QR code for another device, such as a phone
    #[arg(long, conflicts_with_all = ["no_open", "port", "files"])]
    pub(crate) link: bool,
    /// Role of this device: viewer (the default), operator or admin
    #[arg(long, value_name = "ROLE", requires = "link", conflicts_with = "owner")]
    pub(crate) role: Option<Role>,
    /// Allow this device only to use the grains with the label `owner=USER`
    #[arg(long, value_name = "USER", requires = "link")]
    pub(crate) owner: Option<String>,
    /// Name of this device in `token ls -o wide`; by default that of its browser
    #[arg(long, value_name = "NAME", requires = "link")]
    pub(crate) device: Option<String>,
    /// How long this device has access; by default it stays signed in for 30d, and can add a passkey for 10 years
    #[arg(long, value_name = "TIME", requires = "link")]
    pub(crate) expires: Option<Span>,
}
