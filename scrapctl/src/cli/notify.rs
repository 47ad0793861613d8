//! Arguments of `notify`.

use clap::{Args, Subcommand};
use scrap_schema::event::Severity;
use scrap_schema::id::Name;
use scrap_schema::kind::{Kind as _, NotifierService, Notifiers};

use super::ObjectCommand;
use crate::cmd::names;
use crate::complete;

/// The commands for notifiers.
#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Create or replace a notifier, and test it
    Add(NotifyAddArgs),
    /// Send a test message from every voter
    Test {
        /// Name of the notifier; the default is all
        #[arg(add = complete::name(Notifiers::NOUN))]
        notifier: Option<Name>,
    },
    #[command(flatten)]
    Object(ObjectCommand<Notifiers>),
}

/// Arguments of `notify add`.
#[derive(Debug, Args)]
pub(crate) struct NotifyAddArgs {
    /// Name of the notifier
    pub(crate) name: Name,
    /// ntfy, mail, webhook, gotify, telegram, discord, slack, matrix, or ping for a monitor that expects a call each minute
    #[arg(value_parser = parse::<NotifierService>)]
    pub(crate) service: NotifierService,
    /// URL of the service, which is stored as a secret; `-` reads it from stdin, with headers in further lines
    pub(crate) url: String,
    /// Header of the requests, such as 'Authorization: Bearer TOKEN'; may be repeated
    #[arg(long, value_name = "HEADER")]
    pub(crate) header: Vec<String>,
    /// Recipient of mails; may be repeated
    #[arg(long, value_name = "ADDRESS", required_if_eq("service", "mail"))]
    pub(crate) to: Vec<String>,
    /// Sender of mails; the default is the first recipient
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<String>,
    /// JSON body of a webhook, with {title}, {text}, {severity}, {url} and {id} in its strings
    #[arg(long, value_name = "JSON")]
    pub(crate) body: Option<String>,
    /// Report only what is at least this severe, and its end: warning or critical
    #[arg(long, value_parser = parse::<Severity>)]
    pub(crate) severity: Option<Severity>,
    /// Report only on this grain or volume; may be repeated
    #[arg(long = "grain", value_name = "NAME", add = complete::name(names::GRAIN))]
    pub(crate) grains: Vec<Name>,
}

fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    serde_json::from_value(text.into())
}
