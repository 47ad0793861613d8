//! Follows the events of the cluster even if nodes fail: continues at the last index on another node, and reports
//! missed events.

use std::time::Duration;

use scrap_schema::event::Event;
use scrap_schema::problem::Code;

use super::call::ApiCall;
use super::sse::{Parser, SseMessage};
use super::{ApiClient, retry};
use crate::failure::{CommandFailure, Result};

/// Time without data after which a stream counts as dead. A node sends a heartbeat every 15 s, so three are missing.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// Time limit for finding another node.
const RETRY_FOR: Duration = Duration::from_secs(120);

/// An item of the stream.
#[derive(Debug)]
pub(crate) enum FollowedItem {
    /// An event, and its JSON as received.
    Event(Box<Event>, String),
    /// Events after the first index and before the second one are missing, because no node keeps them any more.
    Missed(u64, u64),
}

/// A stream of events that reconnects automatically.
pub(crate) struct Follow<'a> {
    client: &'a ApiClient,
    /// The request that selects the events.
    call: ApiCall,
    /// All events up to this index were received.
    since: u64,
    /// The last event that was returned, by index and place.
    last: Option<(u64, u32)>,
    stream: Option<(reqwest::Response, Parser)>,
    waiting: std::collections::VecDeque<SseMessage>,
}

impl<'a> Follow<'a> {
    /// Follows the events after this index.
    pub(crate) fn new(client: &'a ApiClient, call: ApiCall, since: u64) -> Self {
        let waiting = std::collections::VecDeque::new();
        let call = call.header("accept", "text/event-stream").with_total_limit(RETRY_FOR);
        Self { client, call, since, last: None, stream: None, waiting }
    }

    /// Returns the next item. Returns an error only if no node can be reached or the request is rejected.
    pub(crate) async fn next(&mut self) -> Result<FollowedItem> {
        loop {
            while let Some(message) = self.waiting.pop_front() {
                if let Some(event) = self.parse_item(&message) {
                    return Ok(event);
                }
            }
            if self.stream.is_none()
                && let Some(missed) = self.connect().await?
            {
                return Ok(missed);
            }
            self.receive().await?;
        }
    }

    fn parse_item(&mut self, message: &SseMessage) -> Option<FollowedItem> {
        // Skip unknown events: a node with a newer version may send them, and they must not end the stream.
        let event = serde_json::from_str::<Event>(&message.data);
        if let Some(index) = message.id.as_ref().and_then(|id| id.parse().ok()) {
            self.since = index;
        }
        let event = event.ok()?;
        let place = (event.index, event.place);
        // After a stream broke off within an index, the next one repeats the first events of this index.
        if self.last.is_some_and(|last| place <= last) {
            return None;
        }
        self.last = Some(place);
        Some(FollowedItem::Event(Box::new(event), message.data.clone()))
    }

    async fn connect(&mut self) -> Result<Option<FollowedItem>> {
        let call = self.call.clone().header("last-event-id", self.since.to_string());
        match self.client.open(&call).await {
            Ok(response) => {
                self.stream = Some((response, Parser::default()));
                Ok(None)
            }
            // Without a newer index, every further attempt would be rejected, too.
            Err(CommandFailure::Problem { problem, .. })
                if problem.code == Code::Gone
                    && let Some(oldest) = problem.oldest.filter(|oldest| *oldest > self.since) =>
            {
                Ok(Some(FollowedItem::Missed(std::mem::replace(&mut self.since, oldest), oldest)))
            }
            Err(failure) => Err(failure),
        }
    }

    async fn receive(&mut self) -> Result<()> {
        let Some((response, parser)) = &mut self.stream else { return Ok(()) };
        let problem = match tokio::time::timeout(SILENCE_MAX, response.chunk()).await {
            Ok(Ok(Some(chunk))) => match parser.push(&chunk) {
                Ok(messages) => {
                    self.waiting.extend(messages);
                    return Ok(());
                }
                Err(too_long) => too_long.to_string(),
            },
            Ok(Ok(None)) => "the stream ended".to_owned(),
            Ok(Err(error)) => format!("event stream: {}", retry::describe(&error)),
            Err(_) => "the stream timed out".to_owned(),
        };
        self.stream = None;
        self.client.report_retry(&format!("{problem}; reconnecting"));
        // Wait, so that a node that ends every stream immediately does not get thousands of requests per second.
        tokio::time::sleep(Duration::from_millis(250)).await;
        Ok(())
    }
}
