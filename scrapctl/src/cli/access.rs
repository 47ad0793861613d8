//! Arguments of the commands that work on secrets and tokens.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use scrap_schema::access::Role;
use scrap_schema::id::Name;
use scrap_schema::unit::Span;

use super::ListArgs;
use crate::cmd::names;
use crate::complete;

/// The `secret` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Create or change a secret; grains get the new value when they start
    Set(SecretSetArgs),
    /// List secrets, without their values
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a secret that no grain uses
    #[command(alias = "delete")]
    Rm {
        /// Name of the secret
        #[arg(add = complete::name(names::SECRET))]
        secret: Name,
    },
}

/// Arguments of `secret set`.
#[derive(Debug, Args)]
pub(crate) struct SecretSetArgs {
    /// Name of the secret, and of the file in which grains find it
    pub(crate) name: Name,
    /// File to read the value from; by default it is read from stdin, without the final newline
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// Keep the final newline of stdin
    #[arg(long, conflicts_with = "from")]
    pub(crate) whole: bool,
}

/// The `token` commands.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token for a person or a program and print how to use it; its secret is shown once
    Create(TokenCreateArgs),
    /// List tokens
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Revoke a token, immediately and on every node
    #[command(visible_alias = "rm", alias = "delete")]
    Revoke {
        /// Name of the token
        #[arg(add = complete::name(names::TOKEN))]
        token: Name,
    },
}

/// Arguments of `token create`.
#[derive(Debug, Args)]
pub(crate) struct TokenCreateArgs {
    /// Name of the token, such as its user or device
    pub(crate) name: Name,
    /// Role of the token: integration, viewer, owner, operator or admin
    #[arg(long, value_name = "ROLE", conflicts_with = "owner", default_value = "viewer")]
    pub(crate) role: Role,
    /// Allow only to start, stop, enter and restore the grains of this user, which have the label `owner=USER`
    #[arg(long, value_name = "USER")]
    pub(crate) owner: Option<String>,
    /// Allow only grains with this label; may be repeated
    #[arg(long, value_name = "K=V", value_parser = super::grain::parse_pair)]
    pub(crate) grains: Vec<(String, String)>,
    /// How long the token is valid
    #[arg(long, value_name = "TIME", default_value = "365d")]
    pub(crate) expires: Span,
}
