//! Reasons and notices about the git branch that the cluster follows.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::about_cluster;

/// Time without a report after which the branch counts as not followed.
const SILENCE: Span = Span::from_secs(3_600);

pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let (report, at) = input.cluster.git_report();
    let mut reasons = Vec::new();
    for (code, all) in
        [(FindingCode::GitFailed, &report.failed), (FindingCode::GitUndone, &report.undone)]
    {
        for (subject, why) in all {
            let text = format!("{} is not applied for {subject}: {why}", report.title());
            reasons.push(Finding::new(code.clone(), vec![subject.clone()], text));
        }
    }
    if at.is_some_and(|at| input.now.wall.since(at) > SILENCE) {
        let text = "the git branch was not fetched for more than an hour".to_owned();
        reasons.push(about_cluster(FindingCode::GitOverdue, text).since(at));
    }
    reasons
}

pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let (report, _) = input.cluster.git_report();
    let texts = report.notes.iter().map(|note| format!("{}: {note}", report.title()));
    texts.map(|text| about_cluster(FindingCode::GitDrift, text)).collect()
}

#[cfg(test)]
mod tests {
    use scrap_schema::api::GitReport;
    use scrap_schema::command::Command;
    use scrap_schema::kind::{ObjectSpec, ObjectStatus};
    use serde_json::json;

    use super::*;
    use crate::explain::health::RaftStatus;
    use crate::fixture::TestCluster;

    fn put() -> Command {
        let spec = json!({"commit": "a", "failed": {"grains/a": "x"}, "undone": {"grains/b": "y"}});
        let object = ObjectSpec { kind: GitReport::KIND.to_owned(), spec };
        Command::PutObject { name: "git".parse().unwrap(), if_index: None, object }
    }

    #[test]
    fn status_has_a_reason_when_reports_stop() {
        let mut world = TestCluster::nodes(3);
        world.apply_ok(put());
        let (kind, name) = (GitReport::KIND.to_owned(), "git".parse().unwrap());
        let status = ObjectStatus::new(&world.now.wall);
        world.apply_ok(Command::SetObjectStatus { kind, name, after: 0, status });
        for expected in ["git-failed git-undone", "git-failed git-undone git-overdue"] {
            world.wait(40 * 60_000);
            let TestCluster { cluster, observed, now, .. } = &world;
            let raft = RaftStatus::default();
            let outlooks = &Default::default();
            let input =
                ViewInput { cluster, observed, held: &[], outlooks, raft: &raft, now: *now };
            let codes: Vec<_> = reasons(&input).iter().map(|it| it.code.to_string()).collect();
            assert_eq!(codes.join(" "), expected);
        }
    }
}
