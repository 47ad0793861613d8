//! The texts of messages.

use std::cmp::Reverse;

use scrap_schema::codes::{EventCode, Finding, FindingCode};
use scrap_schema::event::{Event, Severity};
use scrap_schema::id::Name;
use scrap_schema::kind::Notification;

use crate::explain::health::{ViewInput, cluster_status};

/// Maximum sizes in bytes. Discord accepts 2,000 characters for title and text together.
const TITLE_MAX: usize = 110;
const SENTENCE_MAX: usize = 500;
const TEXT_MAX: usize = 1_600;
const DROPPED: &str = "Older messages were dropped, because the service did not accept them";

/// One statement of a message.
pub(super) struct Line {
    severity: Severity,
    sentence: String,
    hint: Option<String>,
}

impl Line {
    pub(super) fn begun(problem: &Finding) -> Self {
        let hint = problem.hint.clone().or_else(|| Some("scrapctl status".to_owned()));
        Self {
            severity: problem.severity.max(Severity::Warning),
            sentence: problem.message.clone(),
            hint,
        }
    }

    pub(super) fn ended(input: &ViewInput<'_>, problem: &Finding) -> Self {
        let is_down = [FindingCode::NodeDown, FindingCode::OwnerDown].contains(&problem.code);
        let name = problem.subjects.first().and_then(|it| it.strip_prefix("nodes/")?.parse().ok());
        match name.and_then(|name| input.cluster.node_named(&name)) {
            Some(node) if is_down && node.liveness.is_online() => {
                Self::info(format!("node {} is online again", node.name))
            }
            Some(_) | None => Self::info(format!("resolved: {}", headline(&problem.message))),
        }
    }

    pub(super) fn event(event: &Event) -> Self {
        let subject = event.subject.as_deref().unwrap_or_default();
        let hint = event.code.as_ref().and_then(|code| code.hint(subject));
        let is_failover = event.code == Some(EventCode::GrainFailedOver);
        let sentence =
            format!("{}{}", if is_failover { "failover of " } else { "" }, event.message);
        Self { severity: event.severity, sentence, hint }
    }

    fn info(sentence: String) -> Self {
        Self { severity: Severity::Info, sentence, hint: None }
    }
}

/// Returns the message with these lines. Its title is the first of the most severe ones.
pub(super) fn of(input: &ViewInput<'_>, mut lines: Vec<Line>) -> Notification {
    lines.sort_by_key(|line| Reverse(line.severity));
    let cluster = input.cluster.identity.as_ref().map_or("scrap", |it| it.name.as_str());
    let (severity, first) =
        lines.first().map_or((Severity::Info, ""), |it| (it.severity, &it.sentence));
    let more = match lines.len() {
        0 | 1 => String::new(),
        count => format!(" (and {} more)", count.saturating_sub(1)),
    };
    let title = format!("{}{more}", cut(&format!("{cluster}: {}", headline(first)), TITLE_MAX));
    let mut parts = Vec::new();
    for (place, line) in lines.iter().enumerate() {
        let hint = line.hint.as_ref().map_or_else(String::new, |hint| format!("\nhint: {hint}"));
        let part = format!("{}{hint}", cut(&line.sentence, SENTENCE_MAX));
        if parts.iter().chain([&part]).map(|it| it.len().saturating_add(2)).sum::<usize>()
            > TEXT_MAX
        {
            let rest = lines.len().saturating_sub(place);
            parts.push(format!("and {rest} more\nhint: scrapctl status; scrapctl events"));
            break;
        }
        parts.push(part);
    }
    let id = format!("{}-{}", input.now.wall.0, input.cluster.index);
    Notification { id, at: input.now.wall, severity, title, text: parts.join("\n\n") }
}

/// Returns a sentence without its details.
fn headline(sentence: &str) -> &str {
    let start = sentence.split(';').next().unwrap_or_default();
    start.split(" (").next().unwrap_or_default()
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
pub fn without_majority(input: &ViewInput<'_>, me: &Name) -> Notification {
    let owner = input.cluster.node_named(me).map(|node| node.id);
    let stopped = input.cluster.grains.values().filter(|it| it.armed && it.should_run());
    let stopped: Vec<&str> =
        stopped.filter(|it| it.owner == owner).map(|it| it.name.as_str()).collect();
    let own = match stopped.is_empty() {
        true => String::new(),
        false => format!(". It has stopped {}", stopped.join(", ")),
    };
    let sentence = format!(
        "node {me} reaches no majority of the voters; unless the other nodes have one, all grains with automatic failover are down{own}"
    );
    let first =
        Line { severity: Severity::Critical, sentence, hint: Some("scrapctl status".to_owned()) };
    let reasons = cluster_status(input).reasons;
    let critical = reasons.iter().filter(|it| it.severity == Severity::Critical).map(Line::begun);
    of(input, [first].into_iter().chain(critical).collect())
}

/// Returns the message with which this voter reports that it has a leader again.
#[must_use]
pub fn majority_is_back(input: &ViewInput<'_>, me: &Name) -> Notification {
    of(input, vec![Line::info(format!("node {me} reaches a majority of the voters again"))])
}

/// Returns the message of `scrapctl notify test`.
#[must_use]
pub fn test_message(input: &ViewInput<'_>, me: &Name) -> Notification {
    of(input, vec![Line::info(format!("test from node {me}"))])
}
