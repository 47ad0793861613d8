//! Passes a request of a browser on to the first node that can answer it.

use std::time::Duration;

use hyper::body::Bytes;
use hyper::http::request::Parts;
use scrap_schema::api::HEADER_IDEMPOTENCY_KEY;

use super::{ApiClient, retry, without_scheme};

/// Time after which a node that has not answered is probed, and time limit of a probe.
const PROBE: Duration = Duration::from_secs(2);
/// HTTP status of a node that has not executed a request, such as for lack of a leader.
const NOT_EXECUTED: u16 = 503;

/// Why no node has answered.
pub(crate) struct RelayFailure {
    /// What has happened with each node.
    pub(crate) detail: String,
    /// Whether a change may have been executed.
    pub(crate) is_unknown: bool,
}

impl ApiClient {
    /// Sends a request with the credentials of this client. Each node is tried once, because the page repeats its reads.
    pub(crate) async fn relay(
        &self,
        head: &Parts,
        body: &Bytes,
    ) -> Result<reqwest::Response, RelayFailure> {
        let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
        let is_change = !head.method.is_safe();
        let (mut refusal, mut outcomes, mut is_unknown) = (None, Vec::new(), false);
        for server in self.servers() {
            let Some((http, base)) = self.client_for(&server) else { continue };
            let request = http.request(head.method.clone(), format!("{base}{path}"));
            let request = request.headers(head.headers.clone()).body(body.clone());
            let (outcome, was_sent) = tokio::select! {
                result = request.send() => match result {
                    Ok(response) if response.status() == NOT_EXECUTED && !is_change => {
                        refusal = Some(response);
                        continue;
                    }
                    Ok(response) => {
                        self.prefer(&server);
                        return Ok(response);
                    }
                    Err(error) => (retry::describe(&error), !error.is_connect()),
                },
                () = wait_until_silent(&http, &base) => ("does not answer".to_owned(), true),
            };
            self.demote(&server);
            outcomes.push(format!("{} {outcome}", without_scheme(&server)));
            is_unknown |= was_sent && is_change;
            if is_unknown && !head.headers.contains_key(HEADER_IDEMPOTENCY_KEY) {
                break;
            }
        }
        refusal.ok_or_else(|| RelayFailure { detail: outcomes.join("; "), is_unknown })
    }
}

/// Returns when a node does not answer any more. A request can take minutes, and a machine without power closes no
/// connection.
async fn wait_until_silent(http: &reqwest::Client, base: &str) {
    loop {
        tokio::time::sleep(PROBE).await;
        if http.get(format!("{base}/livez")).timeout(PROBE).send().await.is_err() {
            return;
        }
    }
}
