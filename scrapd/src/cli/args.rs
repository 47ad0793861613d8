//! The command line of `scrapd`, as types for clap. [`crate::cli`] runs the commands.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use scrap_host::os::clock;
use scrap_schema::id::Name;
use scrap_schema::spec::Range;
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Preset;
use scrap_schema::unit::{Bytes, Span};

use crate::config::DEFAULT_PATH;
use crate::trust::KeySource;

/// Parses a time with an offset, or one in the time zone of this machine. A date or a minute means its end.
fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let period = Timestamp::parse_period(text, clock::wall(), &jiff::tz::TimeZone::system());
    period.map(|period| *period.end()).ok_or("write `2026-11-20` or `2026-11-20 14:00`")
}

/// The daemon on every node of a SCRAP cluster.
#[derive(Debug, Parser)]
#[command(name = "scrapd", version, max_term_width = 100)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: DaemonCommand,
}

/// The commands of `scrapd`.
#[derive(Debug, Subcommand)]
pub enum DaemonCommand {
    /// Create a new cluster with this machine as its first node
    ///
    /// Creates the configuration file if it does not exist. If you type it in a terminal without an option for the
    /// storage, it asks for the storage, the encryption and the addresses of grains, and starts the node. Scripts get
    /// no question: grains run as containers in the ZFS pool of the machine, or in a new pool in a file if it has none.
    #[command(
        after_help = "Examples:\n  scrapd init\n  scrapd init --erase /dev/sdb --addresses auto --start"
    )]
    Init(Init),
    /// Join a running cluster as a new node
    ///
    /// Creates the configuration file if it does not exist, with the name and the role of the invitation. The storage
    /// is chosen as by `scrapd init`.
    Join(Join),
    /// Recover from the loss of a majority of the voters, or of the whole cluster
    ///
    /// Without --from and --from-pools, this node becomes the only voter of its cluster, and its daemon must not run.
    /// With them, it must be a running node of a new cluster, which gets the grains of the lost one.
    Recover(Recover),
    /// Encrypt the data and the keys of this node, or change what unlocks it
    ///
    /// To encrypt a node, drain it and stop its daemon first. Afterwards it gets its copies from the other nodes again.
    #[command(
        after_help = "Examples:\n  scrapd encrypt tpm\n  scrapd encrypt tang=http://192.168.1.1:8888 passphrase"
    )]
    Encrypt(Encrypt),
    /// Unlock this node with its passphrase or the recovery key, which is read from the terminal or from stdin
    Unlock(ConfigPath),
    /// Run the daemon until SIGTERM or SIGINT; a second signal ends it immediately
    Run(ConfigPath),
    /// Check this machine while the daemon does not run; otherwise `scrapctl doctor` checks all nodes
    Doctor(ConfigPath),
    /// Check a configuration: print the resulting settings, or all errors
    CheckConfig(CheckConfig),
    /// Print the completion script for a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man {
        /// The directory
        dir: PathBuf,
    },
}

/// The path of the configuration.
#[derive(Debug, Args)]
pub struct ConfigPath {
    /// Configuration file of the node
    #[arg(long, short, value_name = "FILE", env = "SCRAPD_CONFIG", default_value = DEFAULT_PATH)]
    pub config: PathBuf,
}

const WITHOUT_CONFIG: &str = match cfg!(target_os = "freebsd") {
    true => "If /usr/local/etc/scrap/scrapd.toml does not exist",
    false => "If /etc/scrap/scrapd.toml does not exist",
};

/// Settings for a machine that has no configuration file yet.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = WITHOUT_CONFIG)]
pub struct MachineOptions {
    /// Name of this node: a-z, 0-9 and `-` [default: the name in the invitation, or the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<Name>,
    /// Network interface for other nodes, clients and grains [default: the one of the default route]. With a VPN,
    /// grains still use the default
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Store grains below this ZFS dataset, such as tank/scrap [default: `scrap` in the only pool]
    #[arg(long, value_name = "DATASET")]
    pub dataset: Option<String>,
    /// Create a ZFS pool on this empty disk, partition or logical volume, such as /dev/sdb; repeat it for several
    /// disks. The pool is that of --dataset, or `tank`
    #[arg(long, value_name = "DISK")]
    pub erase: Vec<PathBuf>,
    /// Redundancy of a pool on several disks [default: mirror]
    #[arg(long, value_name = "LAYOUT", requires = "erase")]
    pub layout: Option<super::layout::Layout>,
    /// Create the ZFS pool in a file of this size, such as 200GiB [default on a machine without a pool: half of the
    /// free space]
    #[arg(long, value_name = "SIZE", conflicts_with = "erase")]
    pub pool_file: Option<Bytes>,
    /// Store grains in ordinary directories instead of ZFS. Their snapshots are slow and not always atomic, so this is
    /// for evaluation
    #[arg(long, conflicts_with_all = ["dataset", "erase", "pool_file"])]
    pub directories: bool,
    /// Run grains as containers. This is the default, unless the other nodes run none
    #[arg(long)]
    pub containers: bool,
    /// Run grains as root without isolation, instead of as containers. This is for evaluation
    #[arg(long, conflicts_with = "containers")]
    pub no_isolation: bool,
}

impl MachineOptions {
    /// Returns whether the options choose the storage.
    #[must_use]
    pub fn has_storage(&self) -> bool {
        self.dataset.is_some() || self.creates_pool() || self.directories
    }

    /// Returns whether the options request a new pool.
    #[must_use]
    pub fn creates_pool(&self) -> bool {
        !self.erase.is_empty() || self.pool_file.is_some()
    }
}

/// The steps around `init` and `join`.
#[derive(Debug, Default, Args)]
pub struct StepOptions {
    /// Ask on the terminal for what the options leave open, also in a script or behind a pipe
    #[arg(long)]
    pub ask: bool,
    /// Ask nothing
    #[arg(long, conflicts_with = "ask")]
    pub no_ask: bool,
    /// Start the service afterwards
    #[arg(long)]
    pub start: bool,
    /// Encrypt the data and the keys of this node, and unlock them with `tpm`, `tang=URL` or `passphrase`; repeat it
    /// for further sources. The recovery key always unlocks them
    #[arg(long, value_name = "SOURCE")]
    pub encrypt: Vec<KeySource>,
}

/// The addresses of the first network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstAddresses {
    /// A range for which no machine responds.
    Auto,
    /// No network is created.
    None,
    /// This range.
    Range(Range),
}

impl std::str::FromStr for FirstAddresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "none" => Ok(Self::None),
            range => range.parse().map(Self::Range).map_err(|error| format!("{error}")),
        }
    }
}

/// Arguments of `scrapd init`.
#[derive(Debug, Args)]
pub struct Init {
    /// Configuration file of the node
    #[command(flatten)]
    pub config: ConfigPath,
    /// Name of the new cluster: a-z, 0-9 and `-`
    #[arg(long, value_name = "NAME", default_value = "home")]
    pub cluster: Name,
    /// Preset of the lease timeouts: calm, standard or swift. Replaces the timeouts of the configuration
    #[arg(long, value_name = "PRESET")]
    pub timing_preset: Option<Preset>,
    /// Addresses for grains in the network of this machine, which your router does not assign: a range such as
    /// 192.168.1.220-192.168.1.249, `auto` for one in which no machine responds, or `none`
    #[arg(long, value_name = "RANGE")]
    pub addresses: Option<FirstAddresses>,
    /// The steps around it
    #[command(flatten)]
    pub steps: StepOptions,
    /// Settings for a new configuration file
    #[command(flatten)]
    pub machine: MachineOptions,
}

/// Arguments of `scrapd join`.
#[derive(Debug, Args)]
pub struct Join {
    /// Configuration file of the node
    #[command(flatten)]
    pub config: ConfigPath,
    /// The invitation that `scrapctl node add` prints on a node of the cluster: `scrap1/…`; `-` reads it from stdin
    #[arg(value_name = "INVITATION")]
    pub invitation: String,
    /// How long to retry
    #[arg(long, value_name = "TIME", default_value = "60s")]
    pub timeout: Span,
    /// Join again as a new node: moves the earlier identity and databases of this machine aside, and keeps the data of
    /// its grains
    #[arg(long)]
    pub again: bool,
    /// The steps around it
    #[command(flatten)]
    pub steps: StepOptions,
    /// Settings for a new configuration file
    #[command(flatten)]
    pub machine: MachineOptions,
}

/// Arguments of `scrapd recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Configuration file of the node
    #[command(flatten)]
    pub config: ConfigPath,
    /// Only print the log position of this node, to compare survivors
    #[arg(long, conflicts_with_all = ["survivor", "dry_run", "confirm"])]
    pub show: bool,
    /// Output of `--show` from another survivor; repeat it for each one
    #[arg(long, value_name = "FILE")]
    pub survivor: Vec<PathBuf>,
    /// Only print what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Name of the cluster, to confirm the recovery
    #[arg(long, value_name = "NAME")]
    pub confirm: Option<Name>,
    /// Continue although no survivor has `ca.key`: all secrets of grains are lost and have to be set again
    #[arg(long)]
    pub new_authority: bool,
    /// After a theft: replace the CA and the recovery key, and revoke all tokens. Secrets and old backups stay readable
    #[arg(long, conflicts_with_all = ["show", "new_authority", "from", "from_pools"])]
    pub new_keys: bool,
    /// Restore a lost cluster from one of its backup targets: the location of a restic repository, such as /mnt/backup
    /// or sftp:USER@HOST:/PATH, or a file with the manifest of the target
    #[arg(long, value_name = "TARGET", conflicts_with_all = ["show", "survivor", "confirm", "new_authority"])]
    pub from: Option<String>,
    /// File with the recovery key of the lost cluster [default: read it from stdin]
    #[arg(long, value_name = "FILE", requires = "from")]
    pub key_file: Option<PathBuf>,
    /// Use the newest backups until this time: 2026-11-20, "2026-11-20 14:00" or 2026-11-20T14:00:00Z
    #[arg(long, value_name = "TIME", requires = "from", value_parser = parse_time)]
    pub at: Option<Timestamp>,
    /// Only try the recovery, in a cluster of its own: the targets are read-only, and the grains have no network
    #[arg(long, requires = "from")]
    pub rehearse: bool,
    /// Use the backups of the cluster with this id, if several have written to the target
    #[arg(long, value_name = "ID", requires = "from")]
    pub cluster: Option<String>,
    /// Restore a lost cluster from the datasets on the nodes of this one. Prints only a preview without --confirm
    #[arg(long, conflicts_with_all = ["from", "show", "survivor", "new_authority"])]
    pub from_pools: bool,
}

/// Arguments of `scrapd encrypt`.
#[derive(Debug, Args)]
pub struct Encrypt {
    /// Configuration file of the node
    #[command(flatten)]
    pub config: ConfigPath,
    /// What unlocks the node, besides the recovery key: `tpm`, `tang=URL` or `passphrase`. Any one of them is enough
    #[arg(value_name = "SOURCE", required = true)]
    pub sources: Vec<KeySource>,
    /// Also replace the disk key of an encrypted node, so that earlier passphrases and recovery keys become useless.
    /// The daemon must be stopped
    #[arg(long)]
    pub new_key: bool,
}

/// Arguments of `scrapd check-config`.
#[derive(Debug, Args)]
pub struct CheckConfig {
    /// Configuration file to check, instead of `--config`
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Configuration file of the node
    #[command(flatten)]
    pub config: ConfigPath,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn check_config_accepts_the_file_in_both_forms() {
        for arguments in [&["a.toml"][..], &["--config", "a.toml"]] {
            let line = ["scrapd", "check-config"].iter().chain(arguments);
            let cli = Cli::try_parse_from(line).unwrap();
            let DaemonCommand::CheckConfig(args) = cli.command else { panic!("{arguments:?}") };
            assert_eq!(args.file.unwrap_or(args.config.config), PathBuf::from("a.toml"));
        }
    }
}
