//! Joins statements to a message: the services first, then what has happened, what to do, the time and a link.

use std::cmp::Reverse;

use scrap_schema::codes::Finding;
use scrap_schema::event::Severity;
use scrap_schema::id::Name;
use scrap_schema::kind::Notification;
use scrap_schema::time::Timestamp;

use super::line::Line;
use crate::explain::health::{ViewInput, cluster_status};
use crate::state::rules::join_first;

/// Maximum sizes in bytes. Discord accepts 2,000 characters for title and text together.
const TITLE_MAX: usize = 110;
const SENTENCE_MAX: usize = 400;
const DETAILS_MAX: usize = 800;
const TEXT_MAX: usize = 1_350;
const MINOR_MAX: usize = 200;
/// Maximum number of names in a title.
const NAMES_MAX: usize = 3;
const DROPPED: &str = "Older messages were dropped, because the service did not accept them";

/// What a message needs from the node that writes it.
pub struct Origin<'a> {
    /// The URL of the dashboard, which ends with a slash.
    pub dashboard: String,
    /// Formats a time in the zone of the node.
    pub local_time: &'a dyn Fn(Timestamp) -> String,
}

/// Returns the message with these lines. Its title is that of the most important ones.
pub(super) fn of(input: &ViewInput<'_>, origin: &Origin<'_>, mut lines: Vec<Line>) -> Notification {
    lines.sort_by_key(|it| (it.is_consequence, Reverse(it.rank), services(it).next().is_none()));
    let has_cause = lines.iter().any(|it| !it.is_consequence);
    let main = || lines.iter().filter(|it| !(has_cause && it.is_consequence));
    let severity = main().map(|it| it.severity).max().unwrap_or(Severity::Info);
    let (same, others): (Vec<_>, Vec<_>) =
        main().partition(|it| lines.first().is_some_and(|first| first.title == it.title));
    let cluster = input.cluster.identity.as_ref().map_or("scrap", |it| it.name.as_str());
    let more = match others.iter().filter(|it| it.severity > Severity::Info).count() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    let title = format!("{}{more} ({cluster})", cut(&headline(&same), TITLE_MAX));

    // The reader can do nothing about these until the cause is gone.
    let is_minor = |it: &&Line| has_cause && it.is_consequence && it.severity < Severity::Critical;
    let (minor, lines): (Vec<_>, Vec<_>) = lines.iter().partition(is_minor);
    let minor: Vec<_> = minor.into_iter().map(|it| headline(&[it])).collect();
    let mut parts = Vec::new();
    for (place, line) in lines.iter().enumerate() {
        let part = paragraph(origin, line);
        let size: usize = parts.iter().chain([&part]).map(|it| it.len().saturating_add(2)).sum();
        if size > TEXT_MAX && place > 0 {
            let rest = lines.len().saturating_sub(place);
            parts.push(format!("and {rest} more\nhint: scrapctl status; scrapctl events"));
            break;
        }
        parts.push(part);
    }
    if !minor.is_empty() {
        parts.push(cut(&format!("Meanwhile: {}.", minor.join("; ")), MINOR_MAX));
    }
    let url = match same.iter().flat_map(|it| services(it)).collect::<Vec<_>>().as_slice() {
        [only] => format!("{}grains/{only}", origin.dashboard),
        _ => origin.dashboard.clone(),
    };
    let at = input.now.wall;
    parts.push(format!("{}\n{url}", (origin.local_time)(at)));
    let id = format!("{}-{}", at.0, input.cluster.index);
    Notification { id, at, severity, title, text: parts.join("\n\n"), url: Some(url) }
}

fn services(line: &Line) -> impl Iterator<Item = &str> {
    line.subjects.iter().filter_map(|it| it.strip_prefix("grains/"))
}

/// Returns the names of the services, or else of the other subjects, and the title that these lines share.
fn headline(lines: &[&Line]) -> String {
    let title = lines.first().map_or("", |it| &it.title);
    let mut names: Vec<String> =
        lines.iter().flat_map(|it| services(it)).map(str::to_owned).collect();
    if names.is_empty() {
        let subjects = lines.iter().flat_map(|it| &it.subjects);
        let named = subjects.filter(|it| !it.starts_with("operations/"));
        names.extend(named.map(|it| it.replacen("s/", " ", 1)));
    }
    names.dedup();
    let list = join_first(&names, NAMES_MAX);
    let is_predicate = ["may ", "cannot ", "would "].iter().any(|it| title.starts_with(it));
    match (names.len(), title.strip_prefix("is ")) {
        (0, _) => title.to_owned(),
        (1, Some(_)) => format!("{list} {title}"),
        (_, Some(rest)) => format!("{list} are {rest}"),
        (_, None) if is_predicate => format!("{list} {title}"),
        (_, None) => format!("{list}: {title}"),
    }
}

fn paragraph(origin: &Origin<'_>, line: &Line) -> String {
    let mut rows: Vec<String> = Vec::new();
    for (place, detail) in line.details.iter().enumerate() {
        let row = cut(&Timestamp::replace_in(detail, origin.local_time), SENTENCE_MAX);
        if rows.iter().chain([&row]).map(String::len).sum::<usize>() > DETAILS_MAX {
            rows.push(format!("and {} more", line.details.len().saturating_sub(place)));
            break;
        }
        rows.push(row);
    }
    if rows.is_empty() {
        rows.push(cut(&headline(&[line]), SENTENCE_MAX));
    }
    rows.extend(line.hint.iter().map(|hint| format!("hint: {}", cut(hint, SENTENCE_MAX))));
    rows.join("\n")
}

/// Returns a text as one line of at most this many bytes. It can contain the output of a program.
fn cut(text: &str, max: usize) -> String {
    let line = text.replace(char::is_control, " ");
    match line.len() > max {
        true => format!(
            "{}...",
            line.get(..line.floor_char_boundary(max.saturating_sub(3))).unwrap_or_default()
        ),
        false => line,
    }
}

/// Returns a problem with as much of its sentence as a message shows.
pub(super) fn shortened(problem: &Finding) -> Finding {
    Finding { message: cut(&problem.message, SENTENCE_MAX), ..problem.clone() }
}

/// Adds to a message that the one before it is not delivered.
pub(super) fn mention_dropped(message: &mut Notification, dropped: &Notification) {
    message.severity = message.severity.max(dropped.severity);
    message.text = format!("{DROPPED}.\nhint: scrapctl events\n\n{}", message.text);
}

/// Returns the message of a voter that has no leader.
#[must_use]
pub fn without_majority(input: &ViewInput<'_>, origin: &Origin<'_>, me: &Name) -> Notification {
    let owner = input.cluster.node_named(me).map(|node| node.id);
    let stopped = input.cluster.grains.values().filter(|it| it.armed && it.should_run());
    let stopped: Vec<&Name> = stopped.filter(|it| it.owner == owner).map(|it| &it.name).collect();
    let mut first = Line::new(
        Severity::Critical,
        Vec::new(),
        format!("services may be down because {me} reaches too few nodes"),
    );
    first.details.push(format!(
        "Node {me} reaches no majority of the voters. Unless the other nodes have one, all services with automatic failover are down."
    ));
    if !stopped.is_empty() {
        first.details.push(format!("It has stopped {}.", join_first(&stopped, 20)));
    }
    let reasons = cluster_status(input).reasons;
    let critical = reasons.iter().filter(|it| it.severity == Severity::Critical);
    let others = critical.map(|it| Line { is_consequence: true, ..Line::begun(input, it) });
    of(input, origin, [first].into_iter().chain(others).collect())
}

/// Returns the message with which this voter reports that it has a leader again.
#[must_use]
pub fn majority_is_back(input: &ViewInput<'_>, origin: &Origin<'_>, me: &Name) -> Notification {
    let mut line = Line::new(Severity::Info, Vec::new(), "services can start again");
    line.details.push(format!("Node {me} reaches a majority of the voters again."));
    of(input, origin, vec![line])
}

/// Returns the message of `scrapctl notify test`.
#[must_use]
pub fn test_message(input: &ViewInput<'_>, origin: &Origin<'_>, me: &Name) -> Notification {
    let line = Line::new(Severity::Info, Vec::new(), format!("test from node {me}"));
    of(input, origin, vec![line])
}
