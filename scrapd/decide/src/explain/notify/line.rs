//! Turns a problem or an event into one statement of a message.

use scrap_schema::api::GrainState;
use scrap_schema::codes::{EventCode, Finding, FindingCode};
use scrap_schema::event::{Event, Severity};
use scrap_schema::unit::Span;

use super::{family, titles};
use crate::explain::health::outlook::{cause, forecast_of};
use crate::explain::health::{ViewInput, grain_state, outlook};
use crate::state::cluster::{Grain, Liveness, Node};

/// The problems at whose end a service is back.
const OUTAGES: [FindingCode; 8] = [
    FindingCode::OwnerDown,
    FindingCode::GrainUnhealthy,
    FindingCode::GrainBlocked,
    FindingCode::GrainStarting,
    FindingCode::SyncSilent,
    FindingCode::MigrationDowntime,
    FindingCode::GrainsSuspended,
    FindingCode::RestoreRunning,
];

/// Longest time between the failovers of two members of a group.
const GROUP_FAILOVER: Span = Span::from_secs(60);

/// One statement of a message.
pub(super) struct Line {
    pub(super) severity: Severity,
    /// Decides which line gives a message its title. It differs from the severity for good news.
    pub(super) rank: Severity,
    /// Whether it belongs to the failure of a node, which another line describes. Then it is only a detail.
    pub(super) is_consequence: bool,
    /// The objects concerned, such as `grains/web`.
    pub(super) subjects: Vec<String>,
    /// What has happened to them.
    pub(super) title: String,
    pub(super) details: Vec<String>,
    pub(super) hint: Option<String>,
}

/// Returns the grains among these subjects.
pub(super) fn grains<'a>(input: &ViewInput<'a>, subjects: &[String]) -> Vec<&'a Grain> {
    let named = |it: &String| input.cluster.grain_named(&it.strip_prefix("grains/")?.parse().ok()?);
    subjects.iter().filter_map(named).collect()
}

fn subject(grain: &Grain) -> String {
    format!("grains/{}", grain.name)
}

impl Line {
    pub(super) fn new(severity: Severity, subjects: Vec<String>, title: impl Into<String>) -> Self {
        let (rank, title, details) = (severity, title.into(), Vec::new());
        Self { severity, rank, is_consequence: false, subjects, title, details, hint: None }
    }

    pub(super) fn begun(input: &ViewInput<'_>, problem: &Finding) -> Self {
        // The error of a backup has a better hint than its code.
        let (detail, hint) = match problem.message.rsplit_once("; hint: ") {
            Some((detail, hint)) => (detail, Some(hint.to_owned())),
            None => (problem.message.as_str(), problem.hint.clone()),
        };
        let title = titles::of(&problem.code).unwrap_or("there is a problem");
        let mut line =
            Self::new(problem.severity.max(Severity::Warning), problem.subjects.clone(), title);
        (line.details, line.hint) = (vec![detail.to_owned()], hint);
        if family(&problem.code) != FindingCode::NodeDown {
            return line;
        }
        line.hint = problem.subjects.first().and_then(|it| FindingCode::NodeUnreachable.hint(it));
        let down = grains(input, &problem.subjects);
        if let Some(title) = down.iter().filter_map(|it| cause(input, it)).max() {
            line.title = title;
            line.details = down.iter().filter_map(|it| outlook(input, it)).collect();
            let by_hand = down.iter().find_map(|it| forecast_of(input, it)?.hint.as_ref());
            line.hint = line.hint.map(|check| match by_hand {
                Some(by_hand) => format!("{check}. Otherwise: {by_hand}"),
                None => check,
            });
        }
        line
    }

    pub(super) fn ended(input: &ViewInput<'_>, problem: &Finding) -> Self {
        let name = problem.subjects.first().and_then(|it| it.strip_prefix("nodes/")?.parse().ok());
        let node = name.and_then(|name| input.cluster.node_named(&name));
        let node = node.filter(|_| family(&problem.code) == FindingCode::NodeDown);
        // The failover of a grain has a message of its own.
        let is_back = |it: &&Grain| {
            grain_state(input, it) == GrainState::Running
                && node.is_none_or(|node| it.owner == Some(node.id))
        };
        let back: Vec<_> =
            grains(input, &problem.subjects).into_iter().filter(is_back).map(subject).collect();
        let online = node.filter(|it| it.liveness.is_online()).map(|it| &it.name);
        if OUTAGES.contains(&problem.code) && !back.is_empty() {
            let details = Vec::from_iter(online.map(|it| format!("Node {it} is online again.")));
            return Self { details, ..Self::new(Severity::Info, back, "is back") };
        }
        match online {
            Some(node) => {
                Self::new(Severity::Info, vec![format!("nodes/{node}")], "is back online")
            }
            None => {
                let title = titles::of(&problem.code).unwrap_or("a problem");
                let title = format!("resolved ({})", title.strip_prefix("is ").unwrap_or(title));
                Self::new(Severity::Info, problem.subjects.clone(), title)
            }
        }
    }

    pub(super) fn event(input: &ViewInput<'_>, event: &Event, title: &str) -> Self {
        let mut line = Self::new(event.severity, Vec::from_iter(event.subject.clone()), title);
        line.hint = event.code.as_ref().and_then(|it| it.hint(event.subject.as_ref()?));
        line.details = vec![event.message.clone()];
        let Some(grain) = event.grain.and_then(|it| input.cluster.grains.get(&it)) else {
            return line;
        };
        let node = event.node.map(|it| input.cluster.node_name(it));
        if event.code == Some(EventCode::GrainFailedOver) {
            line.describe_failover(input, event, grain);
        } else if event.code == Some(EventCode::OrphanCreated)
            && let Some((node, bytes)) = node.zip(event.values.bytes)
        {
            let (name, bytes) = (&grain.name, bytes.rounded());
            line.details = vec![format!(
                "Node {node} keeps {bytes} of {name} as an orphan. You can copy files from it, or discard it."
            )];
        }
        line
    }

    fn describe_failover(&mut self, input: &ViewInput<'_>, event: &Event, grain: &Grain) {
        let left = event.message.split_once("; not copied: ").map(|it| it.1);
        let fails = matches!(grain_state(input, grain), GrainState::Unhealthy | GrainState::Lost);
        let has_worked = !awaits_start(grain) && !fails;
        if !has_worked {
            "is not running yet after a failover".clone_into(&mut self.title);
        }
        let is_good_news = has_worked && left.is_none();
        self.severity = if is_good_news { Severity::Info } else { Severity::Warning };
        (self.rank, self.hint) = (Severity::Warning, self.hint.take().filter(|_| !is_good_news));
        // Its volumes have left the same node with it.
        let volumes =
            input.cluster.volumes_of(&grain.spec).filter_map(|it| it.last_failover.as_ref());
        let of_volumes = volumes.filter(|it| event.at.since(it.at) <= GROUP_FAILOVER);
        let losses = of_volumes.filter_map(|it| it.loss.as_ref()).chain(&event.values.loss);
        let lost = match losses.max_by_key(|it| (!it.keeps_acknowledged, it.window_ms)) {
            None if left.is_some() => "Its copy was up to date.".to_owned(),
            None => "Nothing was lost.".to_owned(),
            Some(loss) if loss.keeps_acknowledged => "No acknowledged write was lost.".to_owned(),
            Some(loss) => {
                let window = Span::from_ms(loss.window_ms).rounded_up();
                format!("At most {window} of changes after {} were lost.", loss.from)
            }
        };
        let runs = has_worked && grain.should_run();
        let verb = if runs { "is running again on" } else { "has failed over to" };
        let (name, node) = (&grain.name, input.cluster.owner_name(grain));
        self.details = vec![format!("{name} {verb} {node}. {lost}")];
        let is_off = |it: &&Node| matches!(it.liveness, Liveness::Fenced { .. });
        let off = input.cluster.present_nodes().filter(is_off);
        self.details.extend(off.map(|it| format!("Node {} is still offline.", it.name)));
        self.details.extend(left.map(|left| format!("This data was not copied: {left}.")));
    }
}

/// Returns whether it is still open if a grain will run.
pub(super) fn awaits_start(grain: &Grain) -> bool {
    grain.should_run() && grain.started.is_none()
}
