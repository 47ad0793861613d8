//! Arguments of the commands that work on grains.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use clap_complete::ArgValueCandidates;
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::spec::app;
use scrap_schema::spec::{GrainDevice, HostName, Ports, Template, VolumeMount};
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use super::app::parse_published;
use super::proxy::parse_host;
use super::volume::{LaunchVolume, parse_device, parse_directory, parse_volume};
use super::{ListArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

/// Arguments of `ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    /// Only those with these labels, such as `app=mail,tier!=test`
    #[arg(short = 'l', long, value_name = "K=V")]
    pub(crate) selector: Option<String>,
    /// List those in the trash instead
    #[arg(long)]
    pub(crate) trashed: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// A grain.
#[derive(Debug, Args)]
pub(crate) struct GrainArgs {
    /// Name or id of the grain
    #[arg(add = complete::name(names::GRAIN))]
    pub(crate) grain: Name,
}

/// One or more grains.
#[derive(Debug, Args)]
pub(crate) struct GrainsArgs {
    /// Names or ids of the grains
    #[arg(required = true, value_name = "GRAIN", add = complete::name(names::GRAIN))]
    pub(crate) grains: Vec<Name>,
}

/// Arguments of `start`, `stop` and `restart`.
#[derive(Debug, Args)]
pub(crate) struct GrainPowerArgs {
    #[command(flatten)]
    pub(crate) grains: GrainsArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    /// Only this service inside the grain
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
}

/// Arguments of `maintenance`.
#[derive(Debug, Args)]
pub(crate) struct MaintenanceArgs {
    #[command(flatten)]
    pub(crate) grains: GrainsArgs,
    /// End it automatically after this time, at most one day; by default after one hour
    #[arg(long = "for", value_name = "TIME", conflicts_with = "end")]
    pub(crate) span: Option<Span>,
    /// End it now
    #[arg(long)]
    pub(crate) end: bool,
}

/// Arguments of `launch`.
#[derive(Debug, Args)]
pub(crate) struct LaunchArgs {
    /// Template to start from (`template ls`), or `process` for a program without isolation; left out with `--image`
    #[arg(value_parser = template, add = ArgValueCandidates::new(complete::kinds))]
    pub(crate) template: Template,
    /// Name of the new grain
    #[arg(required_unless_present = "image", conflicts_with = "image")]
    pub(crate) name: Option<Name>,
    /// Run this OCI image instead of a template: its name in a registry, `oci:DIR` or `docker-archive:FILE`
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Port of the image that accepts connections, such as `80`, `8080:80`, `53/udp`; may be repeated
    #[arg(short, long, value_name = "[PORT:]TARGET", value_parser = parse_published, requires = "image")]
    pub(crate) publish: Vec<app::PublishedPort>,
    /// Shared volume: `photos:/photos`, `photos:/photos:ro,user=33,group=33`; or only a path of an image whose data the grain keeps; may be repeated
    #[arg(long, value_name = "[NAME:]PATH[:OPTIONS]", value_parser = parse_volume)]
    pub(crate) volume: Vec<LaunchVolume>,
    /// Directory that nodes offer under this name, with the options of `--volume`; may be repeated
    #[arg(long, value_name = "NAME:PATH[:OPTIONS]", value_parser = parse_directory)]
    pub(crate) directory: Vec<VolumeMount>,
    /// Device of the node (`node devices`): `usb:1a86:55d4:/dev/zigbee`, `/dev/dri,optional`; may be repeated
    #[arg(long, value_name = "SOURCE[:PATH][,optional]", value_parser = parse_device)]
    pub(crate) device: Vec<GrainDevice>,
    /// Secret with `user:password` for the registry, or with Docker's `config.json`
    #[arg(long, value_name = "SECRET", requires = "image", add = complete::name(names::SECRET))]
    pub(crate) pull_secret: Option<Name>,
    /// Limit and reservation of cores, such as `0.5`; by default 1 for a container, automatic for an image
    #[arg(long, value_name = "CORES")]
    pub(crate) cpu: Option<MilliCpu>,
    /// Limit and reservation of memory, such as `256MiB`; by default 512MiB for a container, automatic for an image
    #[arg(long, value_name = "SIZE")]
    pub(crate) memory: Option<Bytes>,
    /// Disk quota, such as `4GiB`; by default automatic for an image
    #[arg(long, value_name = "SIZE")]
    pub(crate) disk: Option<Bytes>,
    /// Number of user and group ids of a container; cannot be changed later; by default 65536
    #[arg(long, value_name = "NUMBER")]
    pub(crate) ids: Option<u32>,
    /// Network to take an address from
    #[arg(long, value_name = "NETWORK", add = complete::name(names::NETWORK))]
    pub(crate) network: Option<Name>,
    /// IPv4 or IPv6 address; by default the lowest free one; may be repeated
    #[arg(long, value_name = "ADDRESS", requires = "network")]
    pub(crate) ip: Vec<IpAddr>,
    /// Port that accepts connections from outside, such as `80/tcp`, `8000-8010/udp`; may be repeated
    #[arg(long, value_name = "PORT", value_parser = parse_exposed, requires = "network")]
    pub(crate) expose: Vec<PublishedPort>,
    /// Name under which the proxy serves a port; by default the only one of `--publish`, or 80; may be repeated
    #[arg(long, value_name = "NAME[:PORT]", value_parser = parse_host)]
    pub(crate) host: Vec<(HostName, Option<u16>)>,
    /// Make these names reachable from the internet, and not only from the local network
    #[arg(long, requires = "host")]
    pub(crate) public: bool,
    /// Policy for copies and failover
    #[arg(long, value_name = "POLICY", add = complete::name(names::POLICY))]
    pub(crate) policy: Option<Name>,
    /// Health check: port that must accept connections
    #[arg(long, value_name = "PORT")]
    pub(crate) health_port: Option<u16>,
    /// Health check: path that must respond over HTTP on this port
    #[arg(long, value_name = "PATH", requires = "health_port")]
    pub(crate) health_path: Option<String>,
    /// Environment variable of the program; may be repeated
    #[arg(short, long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) env: Vec<(String, String)>,
    /// Secret (`secret set`) that the grain gets as a file; may be repeated
    #[arg(long, value_name = "SECRET", add = complete::name(names::SECRET))]
    pub(crate) secret: Vec<Name>,
    /// Label; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) label: Vec<(String, String)>,
    /// Create the grain but do not start it
    #[arg(long)]
    pub(crate) stopped: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    /// Program and arguments, instead of the init system; not interpreted by a shell
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// A port that accepts connections from outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PublishedPort {
    /// A single port, or a range.
    pub(crate) ports: Result<u16, Ports>,
    /// `tcp`, `udp` or `any`.
    pub(crate) protocol: String,
}

fn template(text: &str) -> Result<Template, String> {
    text.parse::<Template>().map_err(|error| match text.parse::<ImageReference>() {
        Ok(_) if text.contains([':', '/']) => {
            format!("it is an image, not a template\n  tip: scrapctl launch --image {text} NAME")
        }
        Ok(_) | Err(_) => error.to_string(),
    })
}

/// Parses `80`, `80/tcp` or `8000-8010/udp`.
pub(crate) fn parse_exposed(text: &str) -> Result<PublishedPort, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    if !["tcp", "udp", "any"].contains(&protocol) {
        return Err("the protocol after `/` must be tcp, udp or any".to_owned());
    }
    let ports = match ports.parse::<u16>() {
        Ok(port) if port > 0 => Ok(port),
        Ok(_) => return Err("port 0 does not exist".to_owned()),
        Err(_) => Err(ports.parse::<Ports>().map_err(|error| error.to_string())?),
    };
    Ok(PublishedPort { ports, protocol: protocol.to_owned() })
}

/// Arguments of `rename`.
#[derive(Debug, Args)]
pub(crate) struct RenameArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// The new name
    pub(crate) new: Name,
}

/// Arguments of `rm`.
#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    /// Names or ids of the grains or volumes; `NAME@SNAPSHOT` deletes only this snapshot, permanently
    #[arg(required = true, value_name = "GRAIN", value_parser = parse_removed,
          add = ArgValueCandidates::new(complete::grains_or_snapshots))]
    pub(crate) targets: Vec<Removed>,
    /// Delete the data, copies, snapshots and orphans immediately and permanently
    #[arg(long)]
    pub(crate) purge: bool,
    /// Remove the grain although you have created datasets below it with `zfs`; they stay on their nodes
    #[arg(long)]
    pub(crate) leave_child_datasets: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would be removed
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A grain to remove, or one of its snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Removed {
    /// Name or id of the grain.
    pub(crate) grain: Name,
    /// The name or id of the snapshot.
    pub(crate) snapshot: Option<String>,
}

fn parse_removed(text: &str) -> Result<Removed, String> {
    let (grain, snapshot) = match text.split_once('@') {
        Some((_, "")) => return Err("the name of the snapshot is missing after `@`".to_owned()),
        Some((grain, snapshot)) => (grain, Some(snapshot.to_owned())),
        None => (text, None),
    };
    let grain = grain.parse::<Name>().map_err(|error| error.to_string())?;
    Ok(Removed { grain, snapshot })
}

/// Arguments of `logs`.
#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Keep printing new output, even after the grain moves to another node
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Start with the last N lines
    #[arg(long, value_name = "N")]
    pub(crate) tail: Option<u32>,
    /// Begin each line with the time at which it was written; the default on a terminal
    #[arg(short, long, conflicts_with = "no_timestamps")]
    pub(crate) timestamps: bool,
    /// Print no times on a terminal
    #[arg(short = 'T', long)]
    pub(crate) no_timestamps: bool,
    /// Print only the lines of this service of an application
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
}

/// Arguments of `services`.
#[derive(Debug, Args)]
pub(crate) struct ServicesArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `exec`.
#[derive(Debug, Args)]
#[command(
    after_help = "Without a terminal, the command waits until the output of the program is closed, as ssh does. \
                        So a program in the background needs `>FILE 2>&1 &`.\n\n\
                        Exit status: that of the program; 125 scrapctl or the cluster failed, \
                        126 the program cannot be run."
)]
pub(crate) struct ExecArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Use a terminal even if stdin or stdout is not one
    #[arg(short, long, conflicts_with = "no_tty")]
    pub(crate) tty: bool,
    /// Use no terminal even if stdin and stdout are terminals
    #[arg(short = 'T', long)]
    pub(crate) no_tty: bool,
    /// User inside the grain, with its groups and its HOME; by default root, or that of the service. `UID:GID` gives
    /// only this group
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Environment variable in addition to those of the grain; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) env: Vec<(String, String)>,
    /// Service of an application in which the program runs
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Wait up to this time, such as `5m`, while the grain is starting or moving
    #[arg(long, value_name = "TIME")]
    pub(crate) wait: Option<Span>,
    /// Set by `compose run`.
    #[arg(skip)]
    pub(crate) rescue: bool,
    /// Program and arguments; not interpreted by a shell
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// Arguments of `place`.
#[derive(Debug, Args)]
pub(crate) struct PlaceArgs {
    /// An existing grain
    #[arg(required_unless_present = "file", conflicts_with = "file",
          add = complete::name(names::GRAIN))]
    pub(crate) grain: Option<Name>,
    /// Manifest of a grain, which does not have to exist; `-` is stdin
    #[arg(short, long)]
    pub(crate) file: Option<PathBuf>,
    /// Show the parts of each node's score, or why the node cannot run the grain
    #[arg(long)]
    pub(crate) explain: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `migrate`.
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Target node; by default the best one
    #[arg(long, value_name = "NODE", add = complete::name(names::NODE))]
    pub(crate) to: Option<Name>,
    /// Move the grain although you have created datasets below it with `zfs`; they stay on the old node
    #[arg(long)]
    pub(crate) leave_child_datasets: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `failover`.
#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Target node; by default the one with the newest copy
    #[arg(long, value_name = "NODE", add = complete::name(names::NODE))]
    pub(crate) to: Option<Name>,
    /// Accept the loss of this much time, such as `5m`, instead of the limit of the policy
    #[arg(long, value_name = "TIME")]
    pub(crate) accept_loss: Option<Span>,
    /// Confirm that you have verified that the old node is off; required if the policy is `manual`
    #[arg(long)]
    pub(crate) owner_is_off: bool,
    /// Only show what would happen and what would be lost
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `snapshots`.
#[derive(Debug, Args)]
#[command(
    after_help = "`restore`, `clone --snapshot`, `files` and `pull` accept the id or its first digits, the name, or a \
                  time: the newest snapshot until then, such as `14:00` or `2026-11-20 14:00`. \
                  To delete a snapshot: scrapctl rm GRAIN@SNAPSHOT"
)]
pub(crate) struct SnapshotsArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Also list all older automatic snapshots, not only the last one of each day
    #[arg(short, long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `snapshot`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Name of the snapshot
    pub(crate) name: Name,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Name, id or time of the snapshot; `snapshots` lists them
    #[arg(add = ArgValueCandidates::new(complete::snapshots))]
    pub(crate) snapshot: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `clone`.
#[derive(Debug, Args)]
pub(crate) struct CloneArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Name of the new grain
    pub(crate) new: Name,
    /// Name, id or time of the snapshot; by default the current data is used
    #[arg(long, add = ArgValueCandidates::new(complete::snapshots))]
    pub(crate) snapshot: Option<String>,
    /// Environment variable to change in the new grain, such as its port; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) env: Vec<(String, String)>,
    /// Number of user and group ids of the new grain, if it needs more
    #[arg(long, value_name = "NUMBER")]
    pub(crate) ids: Option<u32>,
    /// Start the new grain
    #[arg(long)]
    pub(crate) start: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Parses `key=value`.
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("it must be written `key=value`".to_owned()),
    }
}
