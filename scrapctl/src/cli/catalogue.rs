//! Arguments of `compose new`.

use clap::Args;
use scrap_schema::id::Name;
use scrap_wire::catalogue::{DEFAULT_SOURCE, Source};

/// Arguments of `compose new`.
#[derive(Debug, Args)]
pub(crate) struct ComposeNewArgs {
    /// The entry to write as a project. Other words search the catalogue, and none lists it
    #[arg(value_name = "ENTRY")]
    pub(crate) words: Vec<String>,
    /// Name of the grain, of its host and of the new directory [default: ENTRY, or ENTRY-USER]
    #[arg(long, requires = "words")]
    pub(crate) name: Option<Name>,
    /// Make it the instance of this user, with the label `owner=USER`
    #[arg(long, value_name = "USER", requires = "words")]
    pub(crate) owner: Option<String>,
    /// URL or directory of a catalogue in the format of Dokploy's templates
    #[arg(long, value_name = "SOURCE", default_value = DEFAULT_SOURCE)]
    #[arg(env = "SCRAP_CATALOGUE", hide_env_values = true)]
    pub(crate) catalogue: Source,
}
