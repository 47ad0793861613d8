//! The command line of `scrap-demo`, as types for clap.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use scrap_schema::id::Name;

use crate::programs::DEFAULT_DIR;

/// Run a demo cluster of three nodes on this machine; without a command, start it in the foreground.
#[derive(Debug, Parser)]
#[command(name = "scrap-demo", version, max_term_width = 100)]
pub(crate) struct DemoCli {
    /// Directory for all files of the demo
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR, global = true)]
    pub(crate) dir: PathBuf,
    /// First port of the first node. Each node uses two ports, the ports of the next node begin ten higher, and the
    /// guestbook of the tour uses the 28th port. An existing demo keeps its ports
    #[arg(long, value_name = "PORT", global = true)]
    pub(crate) port_base: Option<u16>,
    /// The command for the demo.
    #[command(subcommand)]
    pub(crate) verb: Option<DemoVerb>,
}

/// The commands of `scrap-demo`.
#[derive(Debug, Subcommand)]
pub(crate) enum DemoVerb {
    /// Start the demo in the background, or restart the nodes that are down, and wait until all nodes are online
    Up,
    /// Stop all nodes and their grains cleanly
    Stop {
        /// Also remove all files of the demo
        #[arg(long)]
        purge: bool,
    },
    /// Kill a node like a power failure: its daemon and all its grains, without a clean shutdown
    Kill {
        /// Name of the node
        node: Name,
        /// Kill only the daemon: its grains continue until their lease ends
        #[arg(long)]
        only_daemon: bool,
    },
    /// Start a node that is down
    Restart {
        /// Name of the node
        node: Name,
    },
    /// Show which processes run
    Status,
    /// Show a migration and a failover of a web site under load, and compare the reports of the cluster with what a
    /// client measured
    Tour,
    /// Serve the dashboard until the demo stops, and print a link to it
    Ui,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_is_valid() {
        DemoCli::command().debug_assert();
    }
}
