//! Defines the command line as clap types. Contains no defaults from the environment, no I/O and no decisions.

mod access;
mod app;
mod availability;
mod backup;
mod catalogue;
mod cluster;
mod context;
mod familiar;
mod forecast;
mod grain;
mod help;
mod notify;
mod object;
mod operation;
mod orphan;
mod proxy;
mod systems;
mod ui;
mod volume;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use scrap_schema::kind;
use scrap_schema::unit::Span;

pub(crate) use access::*;
pub(crate) use app::*;
pub(crate) use availability::*;
pub(crate) use backup::*;
pub(crate) use catalogue::*;
pub(crate) use cluster::*;
pub(crate) use context::*;
pub(crate) use forecast::*;
pub(crate) use grain::*;
pub(crate) use help::command;
pub(crate) use notify::*;
pub(crate) use object::*;
pub(crate) use operation::*;
pub(crate) use orphan::*;
pub(crate) use proxy::*;
pub(crate) use systems::*;
pub(crate) use ui::*;
pub(crate) use volume::*;

/// Run your own services on a few machines: place, move, protect and recover grains
#[derive(Debug, Parser)]
#[command(
    name = "scrapctl",
    version,
    arg_required_else_help = true,
    subcommand_required = true,
    disable_help_subcommand = true,
    max_term_width = 100,
    after_help = "Explanation of a command: scrapctl help COMMAND\n\n\
                  Exit status: 0 done, 1 failed (diff: differences, status: critical), 2 usage, 3 not found,\n\
                  4 denied, 5 conflict, 6 unreachable or no quorum, 7 cannot be placed, 8 operation failed,\n\
                  124 timeout, 130 interrupted."
)]
pub(crate) struct ScrapctlArgs {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: ScrapctlCommand,
}

/// Parses a command line.
pub(crate) fn parse(
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<ScrapctlArgs, clap::Error> {
    let words = familiar::translate(words.into_iter().map(Into::into).collect())?;
    let mut root = match words.as_slice() {
        [_] => help::with_first_screen(command()),
        [_, only] if only == "--help" || only == "-h" => help::with_first_screen(command()),
        _ => command(),
    };
    let words = help_as_option(words);
    let matches = root.try_get_matches_from_mut(&words);
    ScrapctlArgs::from_arg_matches(&matches.map_err(|it| help::with_examples(it, &root, &words))?)
}

/// Converts `scrapctl help node drain` and `scrapctl node help drain` to `scrapctl node drain --help`.
fn help_as_option(mut words: Vec<OsString>) -> Vec<OsString> {
    let root = ScrapctlArgs::command();
    let mut command = &root;
    let mut rest = words.iter().enumerate().skip(1);
    while let Some((at, word)) = rest.next() {
        let is_it = |option: &&clap::Arg| {
            let long = option.get_long().map(|long| format!("--{long}"));
            long.into_iter()
                .chain(option.get_short().map(|it| format!("-{it}")))
                .any(|it| *word == *it)
        };
        if let Some(option) = root.get_arguments().find(is_it) {
            if option.get_action().takes_values() {
                rest.next();
            }
            continue;
        }
        match command.find_subcommand(word) {
            Some(found) => command = found,
            None if word == "help" && command.has_subcommands() => {
                words.remove(at);
                words.push("--help".into());
                break;
            }
            None => break,
        }
    }
    words
}

/// Options that every command accepts.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Output format: table, wide, json, yaml, name or csv. Tables may change between versions, the other formats are
    /// stable
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        value_name = "FORMAT",
        hide_possible_values = true
    )]
    pub(crate) output: Option<Output>,
    /// Context of the configuration file to use [env: SCRAP_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Nodes to connect to, as `host:port`; repeat the option or separate them by commas [env: SCRAP_SERVER, with
    /// SCRAP_PASS]
    #[arg(long, global = true, value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) server: Vec<String>,
    /// Give up after this time, such as `30s` or `5m`; an operation that was accepted continues. By default, `launch`,
    /// `apply` and `start` give up after 30m
    #[arg(long, global = true, value_name = "TIME")]
    pub(crate) timeout: Option<Span>,
    /// Read the state that one node has, without asking the leader: works without quorum, may be outdated
    #[arg(long, global = true)]
    pub(crate) stale: bool,
    /// How to show the progress of operations on stderr: auto, plain, json or none
    #[arg(long, global = true, value_enum, value_name = "FORM", hide_possible_values = true)]
    pub(crate) progress: Option<ProgressForm>,
    /// When to use colour: auto, always or never [env: NO_COLOR, CLICOLOR_FORCE]
    #[arg(long, global = true, value_enum, value_name = "WHEN", hide_possible_values = true)]
    pub(crate) color: Option<ColorWhen>,
    /// Show the current state again every 2 seconds, until Ctrl-C
    #[arg(short, long, global = true)]
    pub(crate) watch: bool,
    /// Print only errors to stderr, no progress and no notes
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// Print more about errors: request ids and the nodes that were tried
    #[arg(short, long, global = true)]
    pub(crate) verbose: bool,
}

/// Format of the output on stdout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Table.
    Table,
    /// Table with additional columns.
    Wide,
    /// JSON, as the API returns it.
    Json,
    /// The same data as YAML.
    Yaml,
    /// Names only, one per line.
    Name,
    /// The table as CSV with plain numbers, quoted as in RFC 4180.
    Csv,
}

/// How progress is shown on stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProgressForm {
    /// Updated in place on a terminal, otherwise like `plain`.
    Auto,
    /// One line per step.
    Plain,
    /// One JSON object per change.
    Json,
    /// Nothing.
    None,
}

/// When to use colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ColorWhen {
    /// On terminals, unless the environment disables or forces it.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Options of commands that start operations.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct WaitArgs {
    /// Do not wait until the operation ends; print its id
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Options of commands that print lists.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ListArgs {
    /// Columns to show, in this order
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub(crate) columns: Vec<String>,
    /// Do not print the line with the column names
    #[arg(long)]
    pub(crate) no_headers: bool,
    /// Column to sort by; a leading `-` reverses the order
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true)]
    pub(crate) sort: Option<String>,
}

/// The commands of `scrapctl`.
#[derive(Debug, Subcommand)]
pub(crate) enum ScrapctlCommand {
    /// Show whether the cluster is healthy, and if not, why
    #[command(after_help = "Exit status: 1 if the state is CRITICAL, 6 if no node knows a leader.")]
    Status,
    /// List grains
    #[command(visible_aliases = ["list", "ps"])]
    Ls(LsArgs),
    /// Show the details of a grain: state, copies, snapshots, what it waits for
    #[command(visible_aliases = ["show", "inspect"])]
    Info(GrainArgs),
    /// Create a grain and start it
    Launch(Box<LaunchArgs>),
    /// Create and change objects from manifests and compose files, all in one change
    Apply(ApplyArgs),
    /// Show what `apply` would change; exit status 1 if there are changes
    Diff(FilesArgs),
    /// Print objects as a table, or as manifests with `--bare`
    Get(GetArgs),
    /// Change a manifest in an editor
    Edit(EditArgs),
    /// Explain a field of a manifest
    Explain(ExplainArgs),
    /// Move grains to the trash, where they stay for 7 days, or delete grains or snapshots permanently
    #[command(visible_alias = "delete")]
    Rm(RmArgs),
    /// Restore grains from the trash
    Undelete(GrainsArgs),
    /// Give a grain another name; it keeps its data, copies and snapshots
    Rename(RenameArgs),
    /// Start grains
    Start(GrainPowerArgs),
    /// Stop grains and keep them stopped
    Stop(GrainPowerArgs),
    /// Stop grains and start them again on the same node
    Restart(GrainPowerArgs),
    /// Postpone restarts because of failed health checks while you work on a grain
    Maintenance(MaintenanceArgs),
    /// Print the output of a grain's program
    Logs(LogsArgs),
    /// List the services inside a grain, as its init system reports them
    Services(ServicesArgs),
    /// Run a program inside a grain
    Exec(ExecArgs),
    /// Open a shell inside a grain
    Shell(ShellArgs),
    /// Attach to the console of a grain; Ctrl-] detaches
    Console(GrainArgs),
    /// Connect ports of this machine to programs inside a grain
    Forward(ForwardArgs),
    /// Copy a file or directory into a grain
    Push(PushArgs),
    /// Copy a file or directory out of a grain, a snapshot or an orphan
    Pull(PullArgs),
    /// Show which nodes could run a grain, best first
    Place(PlaceArgs),
    /// Move a grain to another node without data loss
    #[command(visible_aliases = ["move", "mv"])]
    Migrate(MigrateArgs),
    /// Start a grain from a copy on another node because its own node has failed
    Failover(FailoverArgs),
    /// Show what the loss of a node or a zone would do to each grain
    Forecast(ForecastArgs),
    /// Move grains back to their preferred nodes, and even out the usage of the nodes
    Rebalance(RebalanceArgs),
    /// Take a named snapshot
    Snapshot(SnapshotArgs),
    /// List the snapshots of a grain, also the automatic ones
    Snapshots(SnapshotsArgs),
    /// List the files in a snapshot or an orphan, or remove files of a grain
    Files(SnapshotFilesArgs),
    /// Reset a grain's data to a snapshot; the current data is kept as a snapshot
    Restore(RestoreArgs),
    /// Create a new grain from the data of another one
    Clone(CloneArgs),
    #[command(flatten)]
    App(AppCommand),
    /// Make, list and restore backups on storage outside of the cluster
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Manage backup targets: restic repositories, removable disks and other ZFS machines
    #[command(subcommand)]
    Target(TargetCommand),
    /// Show the voters, the versions and the effect of one more failure; disable and enable automatic failover
    Cluster(ClusterArgs),
    /// Manage nodes, the machines of the cluster
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage policies for copies, failover and backups
    #[command(subcommand)]
    Policy(ObjectCommand<kind::Policies>),
    /// Manage templates, the base images of grains
    #[command(subcommand)]
    Template(TemplateCommand),
    /// Check compose files, or get them from a catalogue; `apply` runs them
    #[command(subcommand)]
    Compose(ComposeCommand),
    /// List and prune the OCI images of applications
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage volumes, the files that several grains share
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage networks, the address ranges of grains
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Create the proxy, which gives grains host names and HTTPS
    #[command(subcommand)]
    Proxy(ProxyCommand),
    /// List the host names of grains, with their certificates and last responses
    Routes(ListArgs),
    /// Manage secrets, such as passwords and keys for grains
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Manage API tokens for access from other machines
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage notifiers, which send a message when something breaks
    #[command(subcommand, visible_alias = "notifier")]
    Notify(NotifyCommand),
    /// List, watch and cancel operations
    #[command(subcommand)]
    Op(OpCommand),
    /// Manage orphans: diverged data that was kept instead of overwritten
    #[command(subcommand)]
    Orphan(OrphanCommand),
    /// Open the dashboard in the browser, or print a link for a phone
    Ui(UiArgs),
    /// Check the machine of each node, and name the remedy for each finding
    #[command(after_help = "Exit status: 1 if a check has failed.")]
    Doctor(DoctorArgs),
    /// Show the resource usage of nodes and grains, highest first
    Top(ListArgs),
    /// Show the downtime of grains in a month, and the rest of their budgets
    Availability(AvailabilityArgs),
    /// Show events
    Events(EventsArgs),
    /// Show the audit log: who did what, and who was refused
    Audit(AuditArgs),
    /// Wait until a condition is met
    Wait(WaitForArgs),
    /// Print the nodes and grains as an inventory for Ansible
    Inventory(InventoryArgs),
    /// Log in through the identity provider of the cluster
    Login,
    /// End the login, on every node
    Logout,
    /// Manage contexts, the clusters that `scrapctl` can connect to
    #[command(subcommand)]
    Context(ContextCommand),
    /// Send a request to the API and print the response
    Api(ApiArgs),
    #[command(flatten)]
    Describe(DescribeCommand),
}

/// The commands that describe the command line itself.
#[derive(Debug, Subcommand)]
pub(crate) enum DescribeCommand {
    /// Print the completion script for a shell
    Completion(CompletionArgs),
    /// Write manual pages to a directory
    #[command(hide = true)]
    Man {
        /// Directory to write them to
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
}

/// Returns whether a command shows the current state and changes nothing.
pub(crate) fn shows_state(command: &ScrapctlCommand) -> bool {
    matches!(
        command,
        ScrapctlCommand::Status
            | ScrapctlCommand::Ls(_)
            | ScrapctlCommand::Info(_)
            | ScrapctlCommand::Get(_)
            | ScrapctlCommand::Services(_)
            | ScrapctlCommand::Place(_)
            | ScrapctlCommand::Forecast(_)
            | ScrapctlCommand::Snapshots(_)
            | ScrapctlCommand::Top(_)
            | ScrapctlCommand::Availability(_)
            | ScrapctlCommand::Cluster(ClusterArgs { command: None })
            | ScrapctlCommand::Node(
                NodeCommand::Ls(_) | NodeCommand::Info(_) | NodeCommand::Devices(_)
            )
            | ScrapctlCommand::Volume(VolumeCommand::Ls(_) | VolumeCommand::Info(_))
            | ScrapctlCommand::Policy(ObjectCommand::Ls(_) | ObjectCommand::Info(_))
            | ScrapctlCommand::Template(TemplateCommand::Ls(_) | TemplateCommand::Info(_))
            | ScrapctlCommand::Network(NetworkCommand::Object(
                ObjectCommand::Ls(_) | ObjectCommand::Info(_)
            ))
            | ScrapctlCommand::Notify(NotifyCommand::Object(
                ObjectCommand::Ls(_) | ObjectCommand::Info(_)
            ))
            | ScrapctlCommand::Image(ImageCommand::Ls(_))
            | ScrapctlCommand::Secret(SecretCommand::Ls(_))
            | ScrapctlCommand::Token(TokenCommand::Ls(_))
            | ScrapctlCommand::Op(OpCommand::Ls(_))
            | ScrapctlCommand::Orphan(OrphanCommand::Ls(_) | OrphanCommand::Info(_))
    )
}

/// Arguments of `completion`.
#[derive(Debug, Args)]
#[command(after_help = "  bash: source <(scrapctl completion bash)\n  \
                        zsh:  source <(scrapctl completion zsh)\n  \
                        fish: scrapctl completion fish | source")]
pub(crate) struct CompletionArgs {
    /// bash, zsh or fish
    #[arg(value_enum, hide_possible_values = true)]
    pub(crate) shell: Shell,
}

/// Shells that completion supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// bash.
    Bash,
    /// zsh.
    Zsh,
    /// fish.
    Fish,
}

#[cfg(test)]
mod tests;
