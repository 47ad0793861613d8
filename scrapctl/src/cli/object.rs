//! Arguments of the commands that work on manifests of any kind.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use scrap_schema::id::Name;
use scrap_schema::kind::{KINDS, KindInfo, Noun};
use scrap_schema::spec::Range;

use super::{ListArgs, WaitArgs};
use crate::cli::grain::parse_pair;
use crate::cmd::kinds::Managed;
use crate::cmd::names;
use crate::complete;

/// Parses the name of a kind, in all its spellings.
fn kind_parser() -> impl TypedValueParser<Value = Noun> {
    let value = |KindInfo { name, noun, description, .. }: &KindInfo| {
        let aliases = [noun.plural.to_owned(), (*name).to_owned(), name.to_lowercase()];
        PossibleValue::new(noun.word).aliases(aliases).help(*description)
    };
    PossibleValuesParser::new(KINDS.iter().map(value)).try_map(move |text| {
        let kind = KINDS.iter().find(|kind| value(kind).matches(&text, false));
        kind.map(|kind| kind.noun).ok_or("there is no such kind")
    })
}

fn kind_help() -> String {
    KINDS.iter().map(|kind| kind.noun.word).collect::<Vec<_>>().join(", ")
}

/// The commands for the objects of one kind.
#[derive(Debug, Subcommand)]
pub(crate) enum ObjectCommand<K: Managed> {
    #[command(alias = "list", about = format!("List {}", K::NOUN.plural))]
    Ls(ListArgs),
    #[command(visible_alias = "show", about = K::INFO_HELP)]
    Info(ObjectArgs<K>),
    #[command(alias = "delete", about = K::RM_HELP)]
    Rm(ObjectArgs<K>),
}

#[derive(Debug, Args)]
pub(crate) struct ObjectArgs<K: Managed> {
    #[arg(value_name = K::NOUN.word.to_uppercase(), add = complete::name(K::NOUN))]
    #[arg(help = format!("Name of the {}", K::NOUN.word))]
    pub(crate) name: Name,
    #[arg(skip)]
    kind: PhantomData<K>,
}

/// Commands for networks.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create a network from addresses of your local network that your router does not assign
    Create(NetworkCreateArgs),
    /// Print the file for `wg-quick` on the VPS to which a grain has a tunnel
    Tunnel {
        /// The grain; the file also has all others with the same VPS
        #[arg(add = complete::name(names::GRAIN))]
        grain: Name,
    },
    #[command(flatten)]
    Object(ObjectCommand<scrap_schema::kind::Networks>),
}

/// Arguments of `network create`.
#[derive(Debug, Args)]
pub(crate) struct NetworkCreateArgs {
    /// Name of the network
    pub(crate) name: Name,
    /// Addresses as `FIRST-LAST` or as a block; one of IPv4, one of IPv6, or both
    #[arg(required = true, num_args = 1..=2, value_name = "RANGE")]
    pub(crate) ranges: Vec<Range>,
    /// Address or range in it that another machine uses; may be repeated
    #[arg(long, value_name = "RANGE")]
    pub(crate) exclude: Vec<Range>,
}

/// The files to read manifests from.
#[derive(Debug, Clone, Args)]
pub(crate) struct FilesArgs {
    /// File or directory with manifests, `-` is stdin; may be repeated
    #[arg(short, long, required = true, value_name = "FILE")]
    pub(crate) file: Vec<PathBuf>,
    /// Read subdirectories, too
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Move grains with this label to the trash if no manifest contains them
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) prune: Option<(String, String)>,
    /// Add this label to all grains; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) label: Vec<(String, String)>,
    /// Also discard what was changed without the compose file, unless this widens access
    #[arg(long)]
    pub(crate) replace: bool,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) files: FilesArgs,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Refuse if anything has changed since this index, which `diff -o json` prints
    #[arg(long, value_name = "INDEX")]
    pub(crate) check_index: Option<u64>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Arguments of `cluster follow`.
#[derive(Debug, Args)]
pub(crate) struct FollowArgs {
    /// Address of the repository, as for `git clone`
    pub(crate) url: String,
    /// Name of the branch
    #[arg(long, default_value = "main")]
    pub(crate) branch: String,
    /// File or directory in the repository; may be repeated
    #[arg(short, long, value_name = "PATH", default_value = ".")]
    pub(crate) file: Vec<PathBuf>,
    /// Move grains to the trash when a commit removes their files
    #[arg(long)]
    pub(crate) prune: bool,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[arg(value_parser = kind_parser(), help = kind_help(), hide_possible_values = true)]
    pub(crate) kind: Noun,
    /// Name of the object; all objects by default
    #[arg(add = ArgValueCandidates::new(complete::objects))]
    pub(crate) name: Option<Name>,
    /// Print only what `apply` reads, without the status
    #[arg(long)]
    pub(crate) bare: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

/// Arguments of `edit`.
#[derive(Debug, Args)]
pub(crate) struct EditArgs {
    #[arg(value_parser = kind_parser(), help = kind_help(), hide_possible_values = true)]
    pub(crate) kind: Noun,
    /// Name of the object
    #[arg(add = ArgValueCandidates::new(complete::objects))]
    pub(crate) name: Name,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Field to explain, such as `grain`, `grain.spec.policy`, `policy.spec.failover`
    #[arg(value_name = "FIELD")]
    pub(crate) field: String,
}
