//! `/v1/events`: events as a list, or as a stream that can be resumed without gaps and duplicates.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header;
use axum::response::sse::{Event as Frame, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;
use scrap_decide::apply::EVENTS_MAX;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::api::EventsView;
use scrap_schema::event::{Event, Topic};
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::api::access::principal::Principal;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::Head;
use crate::api::request::state::{Api, find_grain_anywhere, json_response};
use crate::api::server::stream_guard::StreamGuard;

/// Interval of the keep-alive messages in a stream.
const HEARTBEAT: Duration = Duration::from_secs(15);

const TOPICS: [&str; 11] = [
    "cluster",
    "node",
    "grain",
    "failover",
    "replication",
    "orphan",
    "operation",
    "policy",
    "network",
    "template",
    "backup",
];

/// Selects events.
#[derive(Debug, Clone, Copy, Default)]
struct EventFilter {
    topic: Option<Topic>,
    grain: Option<GrainId>,
}

impl EventFilter {
    fn matches(&self, event: &Event) -> bool {
        self.topic.is_none_or(|topic| event.topic == topic)
            && self.grain.is_none_or(|grain| event.grain == Some(grain))
    }
}

/// Returns events as a list or as a stream.
#[utoipa::path(get, path = "/v1/events", tag = "events",
    params(
        ("since" = Option<u64>, Query, description = "Only events after this log index. Without it, a list contains the newest events"),
        ("topic" = Option<Topic>, Query, description = "Only events of this topic"),
        ("grain" = Option<String>, Query, description = "Only events of this grain, by name or id"),
        ("limit" = Option<u64>, Query, description = "Approximate number of events in a list. Events of one index are never separated"),
        ("last-event-id" = Option<u64>, Header, description = "Index after which a stream continues. Takes precedence over `since`"),
    ),
    responses(
        (status = 200, description = "Oldest first; with `Accept: text/event-stream`, a stream with `event: <topic>`, the event as JSON in `data:`, and `id: <index>` on the last event of an index",
            content((EventsView = "application/json"), (String = "text/event-stream"))),
        (status = 410, description = "`gone`: `oldest` is the first index from which nothing is missing", body = scrap_schema::problem::Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn events(
    api: Api,
    principal: Principal,
    closing: StreamGuard,
    head: Head,
) -> ApiResult {
    let query = head.query(&["since", "topic", "grain", "limit", "stale"])?;
    let mut since = query.number("since")?;
    let limit = query.limit()?;
    let topic = query.one_of("topic", &TOPICS)?;
    let grain = query.text("grain");
    let grain = grain.map(|name| {
        api.read(|cluster| {
            principal.check_may_find(cluster, name)?;
            find_grain_anywhere(cluster, name).map(|grain| grain.id)
        })
    });
    let filter = EventFilter { topic, grain: grain.transpose()? };
    let accept = head.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    if accept.is_some_and(|accept| accept.contains("text/event-stream")) {
        if let Some(last) = last_event_id(&head)? {
            since = Some(last);
        }
        return stream(&api, principal, closing, since, filter);
    }
    api.read(|cluster| {
        if let Some(since) = since {
            check_retention(cluster, since)?;
        }
        let all = visible_events_after(cluster, &principal, since);
        Ok(json_response(cluster.index, list(cluster, all, since, limit, filter)))
    })
}

fn last_event_id(head: &Head) -> ApiResult<Option<u64>> {
    let Some(value) = head.headers.get("last-event-id") else { return Ok(None) };
    let index = value.to_str().ok().and_then(|text| text.trim().parse().ok());
    index.map(Some).ok_or_else(|| {
        let detail = "the header Last-Event-ID is not a log index";
        ApiError::invalid("/headers/last-event-id", detail)
            .hint("send the `id:` of the last event that you received")
    })
}

/// Returns the first log index from which all events are kept. It is 0 until the first event is removed.
fn oldest_index(cluster: &Cluster) -> u64 {
    match cluster.events.first_key_value() {
        Some(((index, place), _)) if cluster.events.len() >= EVENTS_MAX => {
            // The first events of this index may have been removed already.
            if *place == 0 { *index } else { index.saturating_add(1) }
        }
        Some(_) | None => 0,
    }
}

fn check_retention(cluster: &Cluster, since: u64) -> ApiResult<()> {
    let oldest = oldest_index(cluster);
    if since.saturating_add(1) >= oldest {
        return Ok(());
    }
    let detail = format!(
        "some events after index {since} were removed; all events from index {oldest} on are kept"
    );
    let mut failure = ApiError::new(Code::Gone, detail)
        .hint("read the current state, then follow the events from `oldest` on");
    failure.problem.oldest = Some(oldest);
    Err(failure)
}

fn list(
    cluster: &Cluster,
    all: Vec<Event>,
    since: Option<u64>,
    limit: usize,
    filter: EventFilter,
) -> EventsView {
    let found: Vec<&Event> = all.iter().filter(|event| filter.matches(event)).collect();
    let (events, truncated_at) = match since {
        // The client continues after an index, so events of one index stay together. Otherwise it would miss some.
        Some(since) => {
            let next = found.get(limit).map(|event| event.index);
            let last = limit.checked_sub(1).and_then(|last| found.get(last));
            let end = match (next, last) {
                (Some(next), Some(last)) if next == last.index => {
                    found.iter().take_while(|event| event.index <= next).count()
                }
                _ => limit.min(found.len()),
            };
            let last = end.checked_sub(1).and_then(|last| found.get(last));
            let truncated_at = found.get(end).map(|_| last.map_or(since, |event| event.index));
            (found.get(..end).unwrap_or_default(), truncated_at)
        }
        None => (found.get(found.len().saturating_sub(limit)..).unwrap_or_default(), None),
    };
    EventsView {
        events: events.iter().copied().map(with_hint).collect(),
        index: truncated_at.unwrap_or(cluster.index),
        oldest: oldest_index(cluster),
    }
}

/// Returns an event with the suggested action of its code.
fn with_hint(event: &Event) -> Event {
    let subject = event.subject.as_deref().unwrap_or_default();
    Event { hint: event.code.as_ref().and_then(|code| code.hint(subject)), ..event.clone() }
}

/// An open event stream.
struct EventStream {
    api: Api,
    principal: Principal,
    closing: StreamGuard,
    live: Receiver<Arc<Vec<Event>>>,
    cursor: EventCursor,
}

/// The position of a stream, and its next frames.
#[derive(Debug, Default)]
struct EventCursor {
    /// All events up to this log index are in the stream.
    last: u64,
    filter: EventFilter,
    ready: VecDeque<Frame>,
}

fn stream(
    api: &Api,
    principal: Principal,
    closing: StreamGuard,
    since: Option<u64>,
    filter: EventFilter,
) -> ApiResult<Response> {
    // Subscribe first, then read the state. Events that are applied in between arrive twice, and are skipped by their
    // index.
    let live = api.daemon.consensus.events();
    let (last, replay) = api.read(|cluster| {
        let since = since.unwrap_or(cluster.index);
        check_retention(cluster, since)?;
        Ok::<_, ApiError>((
            since.max(cluster.index),
            visible_events_after(cluster, &principal, Some(since)),
        ))
    })?;
    let mut cursor = EventCursor { last, filter, ready: VecDeque::new() };
    cursor.push(&replay);
    let following = EventStream { api: api.clone(), principal, closing, live, cursor };
    let frames = unfold(following, |mut following| async move {
        let frame = following.next().await?;
        Some((Ok::<_, Infallible>(frame), following))
    });
    let events = Sse::new(frames).keep_alive(KeepAlive::new().interval(HEARTBEAT));
    Ok(([("x-accel-buffering", "no")], events).into_response())
}

/// Returns the events after a log index that the client may see.
fn visible_events_after(
    cluster: &Cluster,
    principal: &Principal,
    since: Option<u64>,
) -> Vec<Event> {
    let from = since.map_or(0, |since| since.saturating_add(1));
    let events = cluster.events.range((from, 0)..).map(|(_, event)| event);
    let visible = events.filter(|event| principal.may_see_id(cluster, event.grain));
    visible.map(|event| event.as_ref().clone()).collect()
}

impl EventStream {
    async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = self.cursor.ready.pop_front() {
                return Some(frame);
            }
            let received = tokio::select! {
                received = self.live.recv() => received,
                () = self.closing.cancelled() => return None,
            };
            match received {
                Ok(events) => self.handle_events(&events),
                Err(RecvError::Lagged(_)) => self.catch_up(),
                Err(RecvError::Closed) => return None,
            }
        }
    }

    /// Handles the events of a new log entry. If a snapshot was installed, the state has more events than were
    /// announced, so they are read from the state.
    fn handle_events(&mut self, events: &[Event]) {
        if events.first().is_some_and(|event| event.index > self.cursor.last) {
            self.catch_up();
            let seen = self.api.read(|cluster| {
                let seen = |event: &&Event| self.principal.may_see_id(cluster, event.grain);
                events.iter().filter(seen).cloned().collect::<Vec<_>>()
            });
            self.cursor.take(&seen);
        }
    }

    /// Adds the events that were missed from the state. If the state has removed some of them, the stream contains
    /// `lagged`.
    fn catch_up(&mut self) {
        let last = self.cursor.last;
        let (index, oldest, missed) = self.api.read(|cluster| {
            let missed = visible_events_after(cluster, &self.principal, Some(last));
            (cluster.index, oldest_index(cluster), missed)
        });
        if last.saturating_add(1) < oldest {
            let data = serde_json::json!({ "oldest": oldest }).to_string();
            self.cursor.ready.push_back(Frame::default().event("lagged").data(data));
        }
        self.cursor.last = index.max(last);
        self.cursor.push(&missed);
    }
}

impl EventCursor {
    /// Adds the events of one log entry, unless the stream has them already.
    fn take(&mut self, events: &[Event]) {
        let Some(index) = events.first().map(|event| event.index) else { return };
        if index > self.last {
            self.last = index;
            self.push(events);
        }
    }

    /// Adds frames for complete log entries, in order. Only the last frame of an entry contains its index, so a client
    /// that disconnects in the middle of an entry receives the whole entry again.
    fn push(&mut self, events: &[Event]) {
        for entry in events.chunk_by(|one, other| one.index == other.index) {
            let wanted: Vec<&Event> =
                entry.iter().filter(|event| self.filter.matches(event)).collect();
            for (place, event) in wanted.iter().enumerate() {
                let frame = Frame::default().event(event.topic.to_string());
                let Ok(frame) = frame.json_data(with_hint(event)) else { continue };
                let ends = place + 1 == wanted.len();
                let frame = if ends { frame.id(event.index.to_string()) } else { frame };
                self.ready.push_back(frame);
            }
        }
    }
}

#[cfg(test)]
mod tests;
