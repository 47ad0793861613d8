//! Delivers a message to a mail server.

use std::time::{Duration, UNIX_EPOCH};

use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use percent_encoding::percent_decode_str;
use scrap_schema::kind::{Notification, NotifierSpec};

use super::address::Address;

/// Sends a mail. `smtps://` uses TLS at once, and `smtp://` requires STARTTLS unless it has `?tls=none`.
pub(super) async fn send(
    spec: &NotifierSpec,
    address: &Address,
    message: &Notification,
) -> Result<(), String> {
    let url = &address.url;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let name = host.clone();
    // On a blocking thread, because the trusted certificates of the machine can be many files.
    let parameters = async || match tokio::task::spawn_blocking(|| TlsParameters::new(name)).await {
        Ok(parameters) => parameters.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    let (tls, port) = match (url.scheme(), address.parameter("tls").as_deref()) {
        ("smtps", None) => (Tls::Wrapper(parameters().await?), 465),
        ("smtp", None) => (Tls::Required(parameters().await?), 587),
        ("smtp", Some("none")) => (Tls::None, 25),
        _ => return Err("the only value of `tls` is `none`, with smtp://".to_owned()),
    };
    let mut server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(url.port().unwrap_or(port))
        .tls(tls);
    if let Some(password) = url.password() {
        let [user, password] = [url.username(), password]
            .map(|it| percent_decode_str(it).decode_utf8_lossy().into_owned());
        server = server.credentials(Credentials::new(user, password));
    }
    let sent = server.build::<Tokio1Executor>().send(mail(spec, message)?).await;
    sent.map(drop).map_err(|error| match error.status() {
        Some(code) => format!("the mail server answers with the code {code}"),
        None if error.is_response() => {
            "the server does not answer like a mail server: check the port".to_owned()
        }
        None if error.to_string().contains("STARTTLS is not supported") => {
            "the mail server offers no encryption on this port: use smtps://, or add ?tls=none to send without it".to_owned()
        }
        None => format!("no connection to the mail server: {error}"),
    })
}

fn mail(spec: &NotifierSpec, message: &Notification) -> Result<Message, String> {
    let mailbox =
        |text: &String| text.parse::<Mailbox>().map_err(|error| format!("`{text}`: {error}"));
    let from = mailbox(spec.from.iter().chain(&spec.to).next().ok_or("there is no recipient")?)?;
    let mut mail = Message::builder()
        .message_id(Some(format!("<{}@{}>", message.id, from.email.domain())))
        .date(UNIX_EPOCH + Duration::from_millis(message.at.0.unsigned_abs()))
        .from(from)
        .subject(&message.title)
        .header(ContentType::TEXT_PLAIN);
    for recipient in &spec.to {
        mail = mail.to(mailbox(recipient)?);
    }
    mail.body(message.text.clone()).map_err(|error| error.to_string())
}
