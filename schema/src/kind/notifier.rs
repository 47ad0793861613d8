//! The kind `Notifier`: a channel for messages about the cluster.

use serde::{Deserialize, Serialize};

use super::{Kind, Noun};
use crate::api::MetadataView;
use crate::event::Severity;
use crate::id::Name;
use crate::strict::{Faults, Validate};
use crate::text::display_as_serialized;
use crate::time::Timestamp;

/// The kind `Notifier`.
#[derive(Debug)]
pub struct Notifiers;

impl Kind for Notifiers {
    const NAME: &str = "Notifier";
    const NOUN: Noun = Noun { word: "notifier", plural: "notifiers" };
    const DESCRIPTION: &str =
        "A channel that gets a message when a problem of the cluster begins and when it ends.";
    type Spec = NotifierSpec;
    type View = NotifierView;
}

/// Where messages are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct NotifierSpec {
    /// The service that receives the messages.
    pub service: NotifierService,
    /// The secret with the URL of the service. Its further lines are headers, such as `Authorization: Bearer TOKEN`.
    pub secret: Name,
    /// For `mail`: the addresses of the recipients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// For `mail`: the address of the sender. The default is the first recipient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For `webhook`: the JSON body. In its strings, `{title}`, `{text}`, `{severity}`, `{url}` and `{id}` are replaced.
    /// Only admins can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The least severity of the problems and events that it reports. It also reports the end of these problems.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// It reports only on these grains and volumes, and on what is critical for the whole cluster. The default is all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grains: Vec<Name>,
}

/// A service for messages. `ping` gets none: the leader calls its URL each minute, and it reports when the calls end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NotifierService {
    /// A topic of ntfy.
    Ntfy,
    /// A mail server.
    Mail,
    /// Any URL that accepts JSON.
    Webhook,
    /// An application of Gotify.
    Gotify,
    /// A bot of Telegram.
    Telegram,
    /// A webhook of Discord.
    Discord,
    /// A webhook of Slack.
    Slack,
    /// A room of Matrix.
    Matrix,
    /// A monitor such as Healthchecks or Uptime Kuma.
    Ping,
}

display_as_serialized!(NotifierService);

impl NotifierService {
    /// Returns an example of its URL.
    #[must_use]
    pub fn example(self) -> &'static str {
        match self {
            Self::Ntfy => "https://ntfy.sh/TOPIC",
            Self::Mail => "smtps://USER:PASSWORD@mail.example.org",
            Self::Webhook | Self::Ping => "https://example.org/PATH",
            Self::Gotify => "https://gotify.example.org/message?token=TOKEN",
            Self::Telegram => "https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT",
            Self::Discord => "https://discord.com/api/webhooks/ID/TOKEN",
            Self::Slack => "https://hooks.slack.com/services/PATH",
            Self::Matrix => {
                "https://matrix.example.org/_matrix/client/v3/rooms/ROOM/send/m.room.message"
            }
        }
    }
}

impl Validate for NotifierSpec {
    fn find_faults(&self, faults: &mut Faults) {
        for (at, is_set, service) in [
            ("/to", !self.to.is_empty(), NotifierService::Mail),
            ("/from", self.from.is_some(), NotifierService::Mail),
            ("/body", self.body.is_some(), NotifierService::Webhook),
        ] {
            if is_set && self.service != service {
                let detail = format!("only the service `{service}` uses it");
                faults.add_with_hint(at, detail, "leave it out");
            }
        }
        for (at, is_set) in
            [("/severity", self.severity.is_some()), ("/grains", !self.grains.is_empty())]
        {
            if is_set && self.service == NotifierService::Ping {
                faults.add_with_hint(at, "the service `ping` gets no messages", "leave it out");
            }
        }
        if self.service == NotifierService::Mail && self.to.is_empty() {
            let hint = "add one, such as ana@example.org";
            faults.add_with_hint("/to", "a mail needs a recipient", hint);
        }
        let recipients = self.to.iter().enumerate().map(|(place, it)| (format!("/to/{place}"), it));
        for (at, address) in recipients.chain(self.from.iter().map(|it| ("/from".to_owned(), it))) {
            if !is_mail_address(address) {
                let detail = format!("`{}` is not a mail address", address.escape_debug());
                faults.add_with_hint(at, detail, "write only the address, such as ana@example.org");
            }
        }
        if let Some(Err(error)) =
            self.body.as_deref().map(serde_json::from_str::<serde_json::Value>)
        {
            let hint = r#"such as {"message": "{title}: {text}"}"#;
            faults.add_with_hint("/body", format!("it is not JSON: {error}"), hint);
        }
    }
}

fn is_mail_address(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && !part
                .contains(|it: char| it.is_whitespace() || it.is_control() || "@<>,\"".contains(it))
    };
    text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}

/// A notifier, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotifierView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Notifier`.
    pub kind: String,
    /// Name of the notifier.
    pub metadata: MetadataView,
    /// Where its messages are sent.
    pub spec: NotifierSpec,
    /// Its deliveries.
    pub status: NotifierStatus,
}

/// The deliveries of a notifier.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotifierStatus {
    /// The messages that the service has not accepted yet, oldest first.
    pub outbox: Vec<Notification>,
    /// When it last accepted a message or a test of the leader. Pings are not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivered: Option<Timestamp>,
    /// Why the last attempt has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Since when all attempts fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Timestamp>,
}

/// A message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Notification {
    /// It is the same if the message is delivered twice.
    pub id: String,
    /// When it was created.
    pub at: Timestamp,
    /// The highest severity of its problems. `info`: it reports none.
    pub severity: Severity,
    /// One line.
    pub title: String,
    /// The details, what to do, the local time, and the link.
    pub text: String,
    /// The link to the dashboard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// Response of `POST /v1/notifiers/{name}/test`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NotifierTest {
    /// The node that has sent the message.
    pub node: Name,
    /// Why the service has not accepted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
