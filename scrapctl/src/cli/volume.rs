//! Arguments of the commands for volumes, and the options with which `launch` attaches volumes and devices.

use clap::{Args, Subcommand};
use scrap_schema::id::Name;
use scrap_schema::spec::{GrainDevice, VolumeMount};
use scrap_schema::unit::Bytes;

use super::grain::parse_pair;
use super::{LsArgs, RmArgs, WaitArgs};
use crate::cmd::names;
use crate::complete;

/// The commands for volumes.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "`snapshot`, `snapshots`, `files`, `restore`, `push`, `pull`, `migrate`, `failover`, `backup` and `undelete`\n\
    take the name of a volume as they take that of a grain."
)]
pub(crate) enum VolumeCommand {
    /// List volumes
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Show a volume and the grains that mount it
    #[command(visible_alias = "show")]
    Info(VolumeArgs),
    /// Create an empty volume
    Create(VolumeCreateArgs),
    /// Make an existing ZFS dataset a volume, without copying it
    Adopt(VolumeAdoptArgs),
    /// Give an adopted dataset back, with its current files; deletes its copies on other nodes
    Release(VolumeReleaseArgs),
    /// Move volumes that no grain mounts to the trash for 7 days
    #[command(alias = "delete")]
    Rm(RmArgs),
}

/// A volume.
#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    /// Name or id of the volume
    #[arg(add = complete::name(names::VOLUME))]
    pub(crate) volume: Name,
}

/// The settings of a new volume.
#[derive(Debug, Args)]
pub(crate) struct NewVolumeArgs {
    /// Limit for its files, such as `500GiB`; by default there is none
    #[arg(long, value_name = "SIZE")]
    pub(crate) size: Option<Bytes>,
    /// Policy for copies, failover, snapshots and backups
    #[arg(long, value_name = "POLICY", add = complete::name(names::POLICY))]
    pub(crate) policy: Option<Name>,
    /// Pool that nodes store it in, such as a large hard disk; `node info` lists the pools
    #[arg(long, value_name = "POOL")]
    pub(crate) pool: Option<Name>,
    /// Label; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) label: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `volume create`.
#[derive(Debug, Args)]
pub(crate) struct VolumeCreateArgs {
    /// Name of the new volume
    pub(crate) name: Name,
    #[command(flatten)]
    pub(crate) new: NewVolumeArgs,
}

/// Arguments of `volume adopt`.
#[derive(Debug, Args)]
pub(crate) struct VolumeAdoptArgs {
    /// The dataset, such as `tank/photos`; it leaves its mountpoint until it is released
    pub(crate) dataset: String,
    /// Name of the volume; by default the last part of the dataset's name
    #[arg(long)]
    pub(crate) name: Option<Name>,
    /// The node that has the dataset; not needed in a cluster of one node
    #[arg(long, add = complete::name(names::NODE))]
    pub(crate) node: Option<Name>,
    #[command(flatten)]
    pub(crate) new: NewVolumeArgs,
}

/// Arguments of `volume release`.
#[derive(Debug, Args)]
pub(crate) struct VolumeReleaseArgs {
    #[command(flatten)]
    pub(crate) volume: VolumeArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A value of `launch --volume`.
#[derive(Debug, Clone)]
pub(crate) enum LaunchVolume {
    /// A path of an image whose data stays in the grain.
    Own(String),
    /// A shared volume.
    Shared(VolumeMount),
}

/// Parses `/PATH`, or a mount.
pub(super) fn parse_volume(text: &str) -> Result<LaunchVolume, String> {
    if !text.split(':').next().is_some_and(|source| source.contains('/')) {
        return parse_mount(text).map(LaunchVolume::Shared);
    }
    let Some((_, inside)) = text.split_once(':') else {
        return Ok(LaunchVolume::Own(text.to_owned()));
    };
    let path = inside.split(':').next().unwrap_or_default();
    Err(format!(
        "a volume is not a directory of this machine\n  tip: `--volume {path}` keeps the data of an image in the grain, `--volume NAME:{path}` mounts a shared volume, and `--directory NAME:{path}` a directory that nodes offer (docs/volumes.md)"
    ))
}

pub(super) fn parse_directory(text: &str) -> Result<VolumeMount, String> {
    parse_mount(text).map(|it| VolumeMount { name: None, directory: it.name.clone(), ..it })
}

/// Parses `NAME[:PATH[:OPTIONS]]`.
fn parse_mount(text: &str) -> Result<VolumeMount, String> {
    let mut parts = text.splitn(3, ':');
    let name =
        parts.next().unwrap_or_default().parse::<Name>().map_err(|error| error.to_string())?;
    let path = parts.next().map(|path| path.trim_end_matches('/').to_owned());
    let mut mount = VolumeMount { name: Some(name), path, ..VolumeMount::default() };
    for option in parts.flat_map(|options| options.split(',')) {
        match option.split_once('=').map(|(key, id)| (key, id.parse())) {
            None if ["ro", "rw"].contains(&option) => mount.read_only = option == "ro",
            Some(("user", Ok(id))) => mount.user = Some(id),
            Some(("group", Ok(id))) => mount.group = Some(id),
            _ => {
                return Err(format!(
                    "`{option}` is not an option: write `ro`, `user=NUMBER` or `group=NUMBER`"
                ));
            }
        }
    }
    Ok(mount)
}

/// Parses `SOURCE[:PATH][,optional]`.
pub(super) fn parse_device(text: &str) -> Result<GrainDevice, String> {
    let (text, optional) =
        text.strip_suffix(",optional").map_or((text, false), |rest| (rest, true));
    let (source, path) = text
        .split_once(":/")
        .map_or((text, None), |(source, path)| (source, Some(format!("/{path}"))));
    Ok(GrainDevice { source: source.parse().map_err(|error| format!("{error}"))?, path, optional })
}
