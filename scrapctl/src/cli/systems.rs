//! Arguments of the commands that work on templates and networks, and inside grains.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use scrap_schema::id::Name;

use super::{GrainArgs, ListArgs};
use crate::cmd::names;
use crate::complete;

/// The `template` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum TemplateCommand {
    /// Import a base image for grains
    Import(TemplateImportArgs),
    /// List templates
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show the details of a template
    #[command(visible_alias = "show")]
    Info(TemplateArgs),
    /// Remove a template that no grain was created from
    #[command(alias = "delete")]
    Rm(TemplateArgs),
}

/// A template.
#[derive(Debug, Args)]
pub(crate) struct TemplateArgs {
    /// Name of the template
    #[arg(add = complete::name(names::TEMPLATE))]
    pub(crate) template: Name,
}

/// Arguments of `template import`.
#[derive(Debug, Args)]
#[command(
    after_help = "The node that receives the archive must be able to run containers or jails. Operating \
                  system and architecture are read from the files. The other nodes copy the \
                  template in the background, or when they need it. A directory is packed during the upload, \
                  with owners and modes. Hard links become separate files, and extended attributes such as file \
                  capabilities are lost. To keep them, pack the directory with `tar --xattrs`."
)]
pub(crate) struct TemplateImportArgs {
    /// Name of the template
    pub(crate) name: Name,
    /// Tar archive (plain, zstd, xz or gzip) or directory of a system, an OCI image, or a Bastille or iocage jail; `-` is stdin
    #[arg(value_name = "FILE|DIR")]
    pub(crate) from: PathBuf,
    /// Description in one line
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    /// CPU architecture as `uname -m` prints it, if the archive does not show it; by default that of the node
    #[arg(long)]
    pub(crate) arch: Option<String>,
}

/// Arguments of `shell`.
#[derive(Debug, Args)]
pub(crate) struct ShellArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// User inside the grain; by default root
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Service of an application in which the shell runs
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Program to run instead of `/bin/sh -l`
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// Arguments of `forward`.
#[derive(Debug, Args)]
pub(crate) struct ForwardArgs {
    #[command(flatten)]
    pub(crate) grain: GrainArgs,
    /// Port of the grain, or `LOCAL:PORT` if it gets another port on this machine; may be repeated
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = parse_forwarded)]
    pub(crate) ports: Vec<ForwardedPort>,
}

/// A port of a grain that is available on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ForwardedPort {
    /// The port on this machine. 0: any free one.
    pub(crate) local: u16,
    /// The port of the grain.
    pub(crate) remote: u16,
}

/// Arguments of `push`.
#[derive(Debug, Args)]
#[command(
    after_help = "If the target is an existing directory, the copy gets its old name there. `DIR/.` copies only the \
                  content of DIR.\n\n\
                  A directory keeps its modes, times, ACLs, extended attributes, hard links, holes and pipes. A single file \
                  keeps its mode. In a container, the copy belongs to root. With the `process` template, `/` is the \
                  data directory of the grain."
)]
pub(crate) struct PushArgs {
    /// Local file or directory; `-` is stdin
    pub(crate) file: PathBuf,
    /// Target, as `NAME:/path`
    #[arg(value_name = "GRAIN:PATH", value_parser = parse_grain_file)]
    pub(crate) to: GrainFile,
    /// Keep the numeric owners and the setuid bits of a directory and its files
    #[arg(long)]
    pub(crate) keep_owners: bool,
    /// FILE is a tar archive, as `pull` writes it to stdout: unpack it into the directory PATH, with its owners
    #[arg(long, conflicts_with = "keep_owners")]
    pub(crate) unpack: bool,
}

/// Arguments of `pull`.
#[derive(Debug, Args)]
#[command(
    after_help = "If the target is an existing directory, the copy gets its old name there. An existing file is replaced. \
                  The copy keeps modes, times, ACLs, extended attributes, hard links, holes and pipes, and for root also \
                  the owners. Programs lose setuid bits and capabilities.\n\n\
                  On stdout, a directory is a tar archive, which keeps all of these: scrapctl pull NAME@14:00:/path - | \
                  scrapctl push --unpack - NAME:/parent\n\n\
                  With the `process` template, `/` is the data directory of the grain. From a snapshot or an orphan, \
                  the grain does not have to run."
)]
pub(crate) struct PullArgs {
    /// Source, as `NAME:/path`, `NAME@SNAPSHOT:/path` for a snapshot, or `ID:/path` for an orphan
    #[arg(value_name = "GRAIN[@SNAPSHOT]:PATH", value_parser = parse_pull_source,
          add = ArgValueCandidates::new(complete::paths))]
    pub(crate) from: PullSource,
    /// Local file or directory; `-` is stdout
    pub(crate) file: PathBuf,
    /// Fail if the local file exists, instead of replacing it
    #[arg(long)]
    pub(crate) no_overwrite: bool,
}

/// Arguments of `files`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct SnapshotFilesArgs {
    #[command(subcommand)]
    pub(crate) command: Option<FilesCommand>,
    /// Directory, as `NAME@SNAPSHOT:/path`, or `ID:/path` for an orphan; the snapshot is a name, an id or a time
    /// such as `14:00`
    #[arg(value_name = "GRAIN@SNAPSHOT:PATH", value_parser = parse_stored_file, required = true,
          add = ArgValueCandidates::new(complete::paths))]
    pub(crate) folder: Option<PullSource>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// The `files` commands.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum FilesCommand {
    /// Remove a file or directory of a grain; an application does not have to run
    #[command(alias = "remove")]
    Rm(FilesRmArgs),
}

/// Arguments of `files rm`.
#[derive(Debug, Args)]
pub(crate) struct FilesRmArgs {
    /// The file or directory, as `NAME:/path`
    #[arg(value_name = "GRAIN:PATH", value_parser = parse_grain_file)]
    pub(crate) file: GrainFile,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// The source of `pull` or `files`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PullSource {
    /// A file or directory of the running grain.
    Grain(GrainFile),
    /// A file or directory of a snapshot.
    Snapshot(SnapshotFile),
    /// A file or directory of the orphan with this id.
    Orphan { id: String, path: String },
}

/// A file or directory in a snapshot of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    /// The name, id or time of the snapshot.
    pub(crate) snapshot: String,
    /// The grain and the path.
    pub(crate) file: GrainFile,
}

/// A file or directory inside a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrainFile {
    /// The name of the grain.
    pub(crate) grain: Name,
    /// The path inside the grain, which begins with `/`.
    pub(crate) path: String,
}

/// Parses `80` or `8080:80`.
fn parse_forwarded(text: &str) -> Result<ForwardedPort, String> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    match (local.parse::<u16>(), remote.parse::<u16>()) {
        (Ok(local), Ok(remote)) if remote > 0 => Ok(ForwardedPort { local, remote }),
        _ => Err("it must be written `80` or `8080:80`".to_owned()),
    }
}

/// Parses `NAME:/path`.
fn parse_grain_file(text: &str) -> Result<GrainFile, String> {
    let Some((grain, path)) = text.split_once(':') else {
        return Err("it must be written `NAME:/path`".to_owned());
    };
    let grain = grain.parse::<Name>().map_err(|error| error.to_string())?;
    if !path.starts_with('/') {
        return Err("the path must begin with `/`".to_owned());
    }
    Ok(GrainFile { grain, path: path.to_owned() })
}

/// Parses `NAME@SNAPSHOT:/path`. Without a path, it is the root.
fn parse_snapshot_file(text: &str) -> Result<SnapshotFile, String> {
    let wrong = || "it must be written `NAME@SNAPSHOT:/path`".to_owned();
    let (grain, rest) = text.split_once('@').ok_or_else(wrong)?;
    // A time contains colons, too.
    let (snapshot, path) = rest.split_once(":/").unwrap_or((rest, ""));
    let grain = grain.parse::<Name>().map_err(|error| error.to_string())?;
    if snapshot.is_empty() {
        return Err(wrong());
    }
    let file = GrainFile { grain, path: format!("/{path}") };
    Ok(SnapshotFile { snapshot: snapshot.to_owned(), file })
}

/// Parses a path in a snapshot or an orphan. The id of an orphan has a dot before its `@`, which no name contains.
fn parse_stored_file(text: &str) -> Result<PullSource, String> {
    let (id, path) = text.split_once(':').unwrap_or((text, "/"));
    match id.split_once('@') {
        Some((key, _)) if key.contains('.') && path.starts_with('/') => {
            Ok(PullSource::Orphan { id: id.to_owned(), path: path.to_owned() })
        }
        Some((key, _)) if key.contains('.') => Err("the path must begin with `/`".to_owned()),
        _ => parse_snapshot_file(text).map(PullSource::Snapshot),
    }
}

fn parse_pull_source(text: &str) -> Result<PullSource, String> {
    let names_snapshot = text.split(':').next().is_some_and(|grain| grain.contains('@'));
    match names_snapshot {
        true => parse_stored_file(text),
        false => parse_grain_file(text).map(PullSource::Grain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_target_needs_grain_and_absolute_path() {
        let (grain, path) = ("web".parse().unwrap(), "/etc/a:b".to_owned());
        assert_eq!(parse_grain_file("web:/etc/a:b"), Ok(GrainFile { grain, path }));
        for wrong in ["web", "web:", "web:etc", "We b:/x", ":/x", "-rf:/x"] {
            assert!(parse_grain_file(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn forwarded_port_can_have_another_number_here() {
        let port = |local, remote| Ok(ForwardedPort { local, remote });
        assert_eq!(parse_forwarded("80"), port(80, 80));
        assert_eq!(parse_forwarded("0:80"), port(0, 80));
        for wrong in ["", "0", "80:", "80:0", "65536", "localhost:80", "1:2:3"] {
            assert!(parse_forwarded(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn pull_source_can_name_a_snapshot() {
        let file = |path: &str| GrainFile { grain: "web".parse().unwrap(), path: path.to_owned() };
        let in_snapshot = |snapshot: &str, path| {
            Ok(PullSource::Snapshot(SnapshotFile {
                snapshot: snapshot.to_owned(),
                file: file(path),
            }))
        };
        for (text, expected) in [
            ("web:/etc/a@b", Ok(PullSource::Grain(file("/etc/a@b")))),
            ("web@before:/etc/a:b", in_snapshot("before", "/etc/a:b")),
            ("web@14:00:/etc", in_snapshot("14:00", "/etc")),
            ("web@2026-11-20 14:00:30:/", in_snapshot("2026-11-20 14:00:30", "/")),
            (
                "0a.2@ada:/a:b",
                Ok(PullSource::Orphan { id: "0a.2@ada".into(), path: "/a:b".into() }),
            ),
            ("web@14:00", in_snapshot("14:00", "/")),
        ] {
            assert_eq!(parse_pull_source(text), expected, "{text}");
        }
        for wrong in ["web@:/etc", "@before:/etc", "We b@before:/x"] {
            assert!(parse_pull_source(wrong).is_err(), "{wrong}");
        }
        assert!(parse_snapshot_file("web:/etc").is_err());
    }
}
