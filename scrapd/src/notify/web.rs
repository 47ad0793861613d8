//! Delivers a message to a service with an HTTP API.

use reqwest::{Method, Url};
use scrap_schema::event::Severity;
use scrap_schema::kind::{Notification, NotifierService, NotifierSpec};
use serde_json::{Value, json};

use super::address::Address;
use crate::logging::chain;

pub(super) async fn send(
    spec: &NotifierSpec,
    address: Address,
    message: &Notification,
) -> Result<(), String> {
    let (method, url, body) = request(spec, &address, message)?;
    let client = match url.scheme() {
        "http" => scrap_wire::plain_client(),
        // On a blocking thread, because the trusted certificates of the machine can be many files.
        _ => {
            let client = tokio::task::spawn_blocking(|| scrap_wire::external_client(None)).await;
            client.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?
        }
    };
    let describe = |error: reqwest::Error| {
        format!("no connection to the service: {}", cause(&error.without_url()))
    };
    let client = client
        .redirect(reqwest::redirect::Policy::none())
        .user_agent("scrapd")
        .build()
        .map_err(describe)?;
    let request = client.request(method, url);
    let request = body.iter().fold(request, reqwest::RequestBuilder::json).headers(address.headers);
    match request.send().await.map_err(describe)?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("the service answers {status}")),
    }
}

/// Returns the innermost cause, which is the specific one.
fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| chain(error), cause)
}

/// Returns the request for a service. Texts are only ever strings of JSON, without markup.
fn request(
    spec: &NotifierSpec,
    address: &Address,
    message: &Notification,
) -> Result<(Method, Url, Option<Value>), String> {
    let Notification { id, severity, title, text, url: link, .. } = message;
    let (mut url, whole) = (address.url.clone(), format!("{title}\n\n{text}"));
    let invalid = || {
        format!("secret {} must begin with a URL such as {}", spec.secret, spec.service.example())
    };
    let priority = |[info, warning, critical]: [u8; 3]| match severity {
        Severity::Info => info,
        Severity::Warning => warning,
        Severity::Critical => critical,
    };
    let body = match spec.service {
        NotifierService::Ping | NotifierService::Mail => return Ok((Method::GET, url, None)),
        NotifierService::Ntfy => {
            let path = address.url.path().trim_end_matches('/');
            let (root, topic) = path.rsplit_once('/').ok_or_else(invalid)?;
            url.set_path(&format!("{root}/"));
            json!({"topic": topic, "title": title, "message": text, "priority": priority([3, 4, 5]), "sequence_id": id, "click": link})
        }
        NotifierService::Gotify => {
            let extras =
                link.as_ref().map(|it| json!({"client::notification": {"click": {"url": it}}}));
            json!({"title": title, "message": text, "priority": priority([2, 5, 8]), "extras": extras})
        }
        NotifierService::Telegram => {
            json!({"chat_id": address.parameter("chat_id").ok_or_else(invalid)?, "text": whole})
        }
        NotifierService::Discord => json!({"content": whole, "allowed_mentions": {"parse": []}}),
        NotifierService::Slack => {
            let text = whole.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            json!({"text": text, "mrkdwn": false})
        }
        NotifierService::Matrix => {
            url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().push(id);
            return Ok((
                Method::PUT,
                url,
                Some(json!({"msgtype": "m.text", "body": whole, "m.mentions": {}})),
            ));
        }
        NotifierService::Webhook => match &spec.body {
            Some(template) => {
                fill(serde_json::from_str(template).map_err(|error| error.to_string())?, message)
            }
            None => json!(message),
        },
    };
    Ok((Method::POST, url, Some(body)))
}

/// Replaces the placeholders in all strings of a template. Those in the texts of the message stay as they are.
fn fill(template: Value, message: &Notification) -> Value {
    let (severity, url) = (message.severity.to_string(), message.url.clone().unwrap_or_default());
    let values = [
        ("title}", &message.title),
        ("text}", &message.text),
        ("severity}", &severity),
        ("url}", &url),
        ("id}", &message.id),
    ];
    let filled = |piece: &str| {
        let value = values
            .iter()
            .find_map(|(key, value)| Some(format!("{value}{}", piece.strip_prefix(key)?)));
        value.unwrap_or_else(|| format!("{{{piece}"))
    };
    match template {
        Value::String(text) => {
            let mut pieces = text.split('{');
            let start = pieces.next().unwrap_or_default();
            Value::String(start.to_owned() + &pieces.map(filled).collect::<String>())
        }
        Value::Array(items) => items.into_iter().map(|it| fill(it, message)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(key, it)| (key, fill(it, message))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => template,
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use expect_test::expect;
    use scrap_schema::time::Timestamp;

    use super::*;

    #[test]
    fn each_service_gets_its_request() {
        let (id, title, text) =
            ("7-1".to_owned(), "a \"{text}\"".to_owned(), "<!channel> @everyone".to_owned());
        let (at, url) = (Timestamp(0), Some("https://ada/ui/".to_owned()));
        let message = Notification { id, at, severity: Severity::Critical, title, text, url };
        let mut all = String::new();
        for service in [
            "ntfy", "gotify", "telegram", "discord", "slack", "matrix", "ping", "webhook",
            "template",
        ] {
            let spec = match service {
                "template" => {
                    json!({"service": "webhook", "secret": "s", "body": r#"{"a": ["{title} {x} {severity} {url}", 1]}"#})
                }
                _ => json!({"service": service, "secret": "s"}),
            };
            let spec: NotifierSpec = serde_json::from_value(spec).unwrap();
            let address = Address::parse(&spec, spec.service.example().as_bytes()).unwrap();
            let (method, url, body) = request(&spec, &address, &message).unwrap();
            writeln!(all, "{method} {url}\n  {}", body.unwrap_or_default()).unwrap();
        }
        expect![[r#"
            POST https://ntfy.sh/
              {"click":"https://ada/ui/","message":"<!channel> @everyone","priority":5,"sequence_id":"7-1","title":"a \"{text}\"","topic":"TOPIC"}
            POST https://gotify.example.org/message?token=TOKEN
              {"extras":{"client::notification":{"click":{"url":"https://ada/ui/"}}},"message":"<!channel> @everyone","priority":8,"title":"a \"{text}\""}
            POST https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT
              {"chat_id":"CHAT","text":"a \"{text}\"\n\n<!channel> @everyone"}
            POST https://discord.com/api/webhooks/ID/TOKEN
              {"allowed_mentions":{"parse":[]},"content":"a \"{text}\"\n\n<!channel> @everyone"}
            POST https://hooks.slack.com/services/PATH
              {"mrkdwn":false,"text":"a \"{text}\"\n\n&lt;!channel&gt; @everyone"}
            PUT https://matrix.example.org/_matrix/client/v3/rooms/ROOM/send/m.room.message/7-1
              {"body":"a \"{text}\"\n\n<!channel> @everyone","m.mentions":{},"msgtype":"m.text"}
            GET https://example.org/PATH
              null
            POST https://example.org/PATH
              {"at":"1970-01-01T00:00:00.000Z","id":"7-1","severity":"critical","text":"<!channel> @everyone","title":"a \"{text}\"","url":"https://ada/ui/"}
            POST https://example.org/PATH
              {"a":["a \"{text}\" {x} critical https://ada/ui/",1]}
        "#]].assert_eq(&all);
    }
}
