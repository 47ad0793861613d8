//! Implements `events`.

use scrap_schema::api::{ClusterView, EventsView};
use scrap_schema::time::Timestamp;

use super::names::GRAIN;
use super::{Ctx, operation, show};
use crate::cli::{EventsArgs, ListArgs, Output, Since};
use crate::client::call::ApiCall;
use crate::client::events::{Follow, FollowedItem};
use crate::failure::{CommandFailure, Result};
use crate::render::events;

/// Prints past events, or follows new ones.
pub(crate) async fn events(ctx: &Ctx, args: &EventsArgs) -> Result<()> {
    if args.follow { follow(ctx, args).await } else { list(ctx, args).await }
}

/// Returns the index after which a list begins, and the time since which it contains everything.
pub(super) fn begin(ctx: &Ctx, since: Option<&Since>) -> Result<(Option<u64>, Option<Timestamp>)> {
    let clock = ctx.clock();
    Ok(match since {
        None => (None, None),
        Some(Since::Index(index)) => (Some(*index), None),
        Some(Since::Ago(span)) => (None, Some(clock.now - *span)),
        Some(Since::Time(text)) => match clock.parse_time(text) {
            Some(period) => (None, Some(*period.start())),
            None => {
                return Err(CommandFailure::usage_with_hint(
                    format!("`{text}` is not a time"),
                    "write for example `14:00` or `2026-11-20 14:00`",
                ));
            }
        },
    })
}

/// Requests past events. The API selects events only by their index, so those since a time are selected here.
async fn past_events(ctx: &Ctx, args: &EventsArgs) -> Result<EventsView> {
    let (index, time) = begin(ctx, args.since.as_ref())?;
    let limit = if time.is_some() { Some(u32::MAX) } else { args.limit };
    let call = ApiCall::get(&["events"])
        .query_if("since", index)
        .query_if("topic", args.topic)
        .query_if("grain", args.grain.as_ref())
        .query_if("limit", limit);
    let names: Vec<_> = args.grain.iter().map(|grain| (GRAIN, grain)).collect();
    let mut view: EventsView = ctx.with_name_hint(ctx.read(call).await, &names).await?;
    if let Some(time) = time {
        let reaches_back = view.events.first().is_some_and(|first| first.at < time);
        if view.oldest > 0 && !reaches_back {
            let oldest = view.oldest;
            ctx.print.note(&format!("events from before index {oldest} are no longer kept"));
        }
        view.events.retain(|event| event.at >= time);
        keep_newest(&mut view.events, args.limit);
    }
    Ok(view)
}

/// Removes the oldest items if there are more than the limit.
pub(super) fn keep_newest<T>(items: &mut Vec<T>, limit: Option<u32>) {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    drop(items.drain(..items.len().saturating_sub(limit)));
}

async fn list(ctx: &Ctx, args: &EventsArgs) -> Result<()> {
    let view = past_events(ctx, args).await?;
    let clock = ctx.clock();
    let theme = ctx.print.out_theme();
    if ctx.is_for_people() && !view.events.is_empty() {
        let lines = view.events.iter().map(|event| events::line(event, &clock, theme));
        return ctx.print.out(&lines.collect::<String>());
    }
    let grid = |theme| events::grid(&view.events, theme, &clock);
    // Print the whole response: programs need `index` and `oldest` to continue from there.
    show::list(ctx, &view, grid, &ListArgs::default(), "there are no events")
}

async fn follow(ctx: &Ctx, args: &EventsArgs) -> Result<()> {
    match ctx.settings.output {
        Output::Table | Output::Wide | Output::Json => (),
        Output::Yaml | Output::Name | Output::Csv => {
            return Err(CommandFailure::usage(
                "--follow supports only the output formats table, wide and json",
            ));
        }
    }
    let since = match &args.since {
        Some(Since::Index(index)) => *index,
        Some(Since::Ago(_) | Since::Time(_)) => {
            let view = past_events(ctx, args).await?;
            let before = view.events.first().map(|first| first.index.saturating_sub(1));
            before.unwrap_or(view.index).max(view.oldest.saturating_sub(1))
        }
        None => ctx.client.get::<ClusterView>(&["cluster"]).await?.index,
    };
    operation::update_node_addresses(ctx).await;
    let call = ApiCall::get(&["events"]).query_if("topic", args.topic);
    let call = call.query_if("grain", args.grain.as_ref());
    let names: Vec<_> = args.grain.iter().map(|grain| (GRAIN, grain)).collect();
    let mut follow = Follow::new(&ctx.client, call, since);
    loop {
        let next = tokio::select! {
            next = follow.next() => next,
            () = operation::wait_for_deadline(ctx.client.deadline()) => {
                return Err(CommandFailure::expired(Vec::new()));
            }
        };
        match ctx.with_name_hint(next, &names).await? {
            FollowedItem::Event(event, _) if ctx.is_for_people() => {
                ctx.print.out(&events::line(&event, &ctx.clock(), ctx.print.out_theme()))?;
            }
            FollowedItem::Event(_, text) => ctx.print.out(&crate::render::text::clean_json(&text))?,
            FollowedItem::Missed(since, oldest) => ctx.print.err(&format!(
                "warning: events after index {since} and up to {oldest} are no longer kept; some were missed"
            )),
        }
    }
}
