//! Arguments of the commands for applications: `compose`, `import`, `export`, `image`, `update` and `rehearse`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use scrap_schema::id::Name;
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::PublishedPort;

use super::{ExecArgs, GrainArgs, ListArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

// The top-level commands for applications. A doc comment would replace the description of `scrapctl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AppCommand {
    /// Give an application newer images; undo this with its data if they fail
    Update(UpdateArgs),
    /// Try the update of an application on a clone without a network
    Rehearse(RehearseArgs),
    /// Move a project from the Docker on this machine into a grain, with its images and data
    Import(ImportProjectArgs),
    /// Write an application as a project for Docker, with its images and data
    Export(ExportArgs),
}

/// The `compose` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ComposeCommand {
    /// Run a program with the image and the volumes of a service that is down, without its entrypoint
    #[command(
        after_help = "The service stays down until the program exits. If the service runs, this is `exec`."
    )]
    Run(ExecArgs),
    /// Check whether SCRAP can run a compose project, and list what differs from Docker; needs no cluster
    #[command(after_help = "Exit status: 0 if SCRAP can run it, otherwise 2.")]
    Check {
        /// The compose file, and files that override it; `-f FILE` also works, as in Docker
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Print the project that the cluster has for an application
    #[command(
        after_help = "The values of variables and files that can contain secrets are hidden. A password that is \
                      written directly in a compose file or in an ordinary bind-mounted file is shown."
    )]
    Show {
        /// The application
        grain: Name,
        /// Print only this file, such as compose.yaml
        file: Option<String>,
    },
    /// Search a catalogue of applications, or write one as a project with random passwords
    New(super::ComposeNewArgs),
}

/// Arguments of `import`.
#[derive(Debug, Args)]
#[command(
    after_help = "Run it as root on the Docker host. It copies while the containers run, stops them, copies the rest, \
                  and starts the grain on trial. If that fails, the containers run again. It deletes nothing in \
                  Docker, and continues when it is repeated."
)]
pub(crate) struct ImportProjectArgs {
    /// A compose project or a single container; without it, list them
    pub(crate) project: Option<String>,
    /// Name of the grain; by default that of the project
    #[arg(long, requires = "project")]
    pub(crate) name: Option<Name>,
    /// Only show what would be copied, and what would differ
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// A new directory; it will contain the passwords of the application
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Stop the grain first, so that the project has all that it has written
    #[arg(long)]
    pub(crate) stop: bool,
}

/// The `image` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the images of the grains
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove the image of an earlier version, and the snapshots that need it
    #[command(alias = "remove")]
    Rm {
        /// The image or the beginning of its digest, as `image ls` prints them
        image: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove the images that no grain and no snapshot uses from all nodes
    Prune,
}

/// The images that an update brings.
#[derive(Debug, Args)]
pub(crate) struct NewImagesArgs {
    /// Change the tag; by default each service gets the current image of its tag
    #[arg(long, value_name = "TAG")]
    pub(crate) to: Option<String>,
    /// Only this service and those with the same image; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Vec<String>,
    /// Take the services of this compose file instead; can be repeated for files that override it
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["to", "service"])]
    pub(crate) file: Vec<PathBuf>,
}

/// Arguments of `update`.
#[derive(Debug, Args)]
#[command(
    after_help = "The new version starts with closed ports. If it does not become healthy, the images and the data \
                        of the previous one return."
)]
pub(crate) struct UpdateArgs {
    /// Name or id of the grain; with --check, the default is all applications
    #[arg(required_unless_present = "check", add = complete::name(names::GRAIN))]
    pub(crate) grain: Option<Name>,
    #[command(flatten)]
    pub(crate) images: NewImagesArgs,
    /// Only list newer images
    #[arg(long, conflicts_with_all = ["to", "service", "file", "undo"])]
    pub(crate) check: bool,
    /// Go back to the images and the data from before the last update; the newer data is kept as a snapshot
    #[arg(long, conflicts_with_all = ["to", "service", "file"])]
    pub(crate) undo: bool,
    /// Do not ask for confirmation of --undo, or of the conversion of PostgreSQL to a new major version
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `rehearse`.
#[derive(Debug, Args)]
pub(crate) struct RehearseArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    #[command(flatten)]
    pub(crate) images: NewImagesArgs,
    /// Keep the clone, to look at it with `exec` and `forward`
    #[arg(long)]
    pub(crate) keep: bool,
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
