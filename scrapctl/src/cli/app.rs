//! Arguments of the commands for applications: `compose` and `image`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::PublishedPort;

use super::ListArgs;

/// The `compose` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ComposeCommand {
    /// Check whether SCRAP can run a compose project, and list what differs from Docker; needs no cluster
    #[command(after_help = "Exit status: 0 if SCRAP can run it, otherwise 2.")]
    Check(ComposeCheckArgs),
}

/// Arguments of `compose check`.
#[derive(Debug, Args)]
pub(crate) struct ComposeCheckArgs {
    /// The compose file, and files that override it
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// The `image` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the images of the grains
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove the images that no grain uses from all nodes
    Prune,
}

/// Parses `80`, `8080:80` or `53/udp`.
pub(super) fn parse_published(text: &str) -> Result<PublishedPort, String> {
    let (ports, protocol) = match text.split_once('/') {
        None => (text, Protocol::Tcp),
        Some((ports, "tcp")) => (ports, Protocol::Tcp),
        Some((ports, "udp")) => (ports, Protocol::Udp),
        Some(_) => return Err("the protocol after `/` must be tcp or udp".to_owned()),
    };
    let (port, target) = ports.split_once(':').unwrap_or((ports, ports));
    let number =
        |text: &str| text.parse().ok().filter(|port| *port > 0).ok_or("a port is 1 to 65535");
    Ok(PublishedPort { port: number(port)?, target: number(target)?, protocol })
}
