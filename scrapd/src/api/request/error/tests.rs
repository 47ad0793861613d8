//! Tests that every refusal has a code, a status and a hint.

use scrap_decide::state::refusal::HAS_FIXED_IDS;
use scrap_schema::id::{Epoch, Name};
use scrap_schema::unit::Span;

use super::*;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

#[track_caller]
fn check(refusal: Refusal, status: u16, code: Code, hint: &str) {
    let problem = ApiError::from(refusal.clone()).problem;
    assert_eq!((problem.status, problem.code), (status, code));
    assert_eq!(problem.detail, refusal.to_string());
    let message = problem.hint.unwrap_or_default();
    assert!(message.contains(hint) && !hint.is_empty(), "{message}");
}

#[test]
fn rejections_map_to_problems() {
    let web = || name("web");
    let grain = || "grain".to_owned();
    check(
        Refusal::NotFound { what: grain(), name: "x".into() },
        404,
        Code::NotFound,
        "scrapctl ls",
    );
    check(Refusal::NameTaken { what: grain(), name: web() }, 409, Code::Conflict, "another name");
    let changed = Refusal::Changed { what: grain(), name: web(), is: 5, have: 4 };
    check(changed, 412, Code::Changed, "read it again");
    check(Refusal::KeyReused, 422, Code::IdempotencyMismatch, "new key");
    let trashed = Refusal::WrongState { name: web(), is: "in the trash".into() };
    check(trashed, 409, Code::WrongState, "scrapctl undelete web");
    let stopped = Refusal::WrongState { name: web(), is: "stopped".into() };
    check(stopped, 409, Code::NotRunning, "scrapctl start web");
    let ids = Refusal::WrongState { name: web(), is: format!("{HAS_FIXED_IDS} 65536 user ids") };
    check(ids, 409, Code::WrongState, "scrapctl clone web NEW --ids");
    let used = Refusal::InUse { what: "node".into(), name: "n1".into(), by: "grain web".into() };
    check(used, 409, Code::InUse, "scrapctl node drain n1");
    let by = "grain web, which is in the trash".to_owned();
    let used = Refusal::InUse { what: "node".into(), name: "n1".into(), by };
    check(used, 409, Code::InUse, "scrapctl rm ID --purge");
    check(Refusal::Stale { offered: Epoch(1), held: Epoch(2) }, 409, Code::Changed, "repeat");
    check(Refusal::OutOfDate { why: "x".into() }, 409, Code::Changed, "repeat");
    let alive = Refusal::OwnerAlive { name: web(), owner: "n1".into(), is: "online".into() };
    check(alive, 409, Code::OwnerAlive, "scrapctl migrate web");
    let gone = Refusal::OwnerGone { name: web(), owner: "n1".into() };
    check(gone, 409, Code::WrongState, "scrapctl failover web --dry-run");
    let unfit = Refusal::NodeUnfit { node: "n1".into(), why: "is a witness".into() };
    check(unfit, 409, Code::WrongState, "scrapctl node ls");
    check(Refusal::LastNode { node: "n1".into() }, 409, Code::LastNode, "add another");
    let needed = Refusal::NodeNeeded { node: "n1".into(), why: "x".into() };
    check(needed, 409, Code::InUse, "scrapctl status");
    let (loss, limit) = (Span::from_ms(61_500), Span::from_secs(60));
    let again = "scrapctl failover web --accept-loss 10m".to_owned();
    let large = Refusal::LossTooLarge { name: web(), loss, limit, again };
    check(large, 409, Code::LossTooLarge, "scrapctl failover web --accept-loss 10m");
    check(Refusal::Invalid { why: "x".into() }, 400, Code::BadManifest, "explain");
}

#[test]
fn orphans_of_a_node_are_not_called_unique() {
    let by = format!("{ORPHANS}: web of epoch 1");
    let used = Refusal::InUse { what: "node".into(), name: "n1".into(), by };
    let problem = ApiError::from(used).problem;
    assert_eq!(problem.detail, "node `n1` is still used by orphans: web of epoch 1");
    assert!(problem.hint.unwrap().contains("scrapctl node rm n1 --leave-orphans"));
}

#[test]
fn other_refusals_are_errors_with_each_hint_once() {
    let used = |by: &str| {
        let by = by.to_owned();
        Refusal::InUse { what: "node".into(), name: "n1".into(), by }
    };
    let all = vec![
        used("grain web"),
        used("grain mail"),
        Refusal::NodeNeeded { node: "n1".into(), why: "x".into() },
    ];
    let problem = ApiError::from(used("grain web")).with_other_refusals(all).problem;
    assert_eq!(problem.code, Code::InUse);
    assert_eq!(problem.detail, "node `n1` is still used by grain web");
    let errors: Vec<_> =
        problem.errors.iter().map(|it| (it.detail.as_str(), it.hint.is_some())).collect();
    let expected = [
        ("node `n1` is still used by grain mail", false),
        ("node `n1` cannot be removed: x", true),
    ];
    assert_eq!(errors, expected);
}

#[test]
fn busy_error_names_running_operation() {
    let operation = "01k2x4f7m8n9p0q1r2s3t4v5w6 (it is drained; undrain it first)".to_owned();
    let busy = Refusal::Busy { what: "node".into(), name: name("n1"), operation };
    let problem = ApiError::from(busy).problem;
    let id = "01k2x4f7m8n9p0q1r2s3t4v5w6";
    assert_eq!((problem.status, problem.code), (409, Code::Busy));
    assert_eq!(problem.operation.map(|id| id.to_string()).as_deref(), Some(id));
    assert!(problem.hint.unwrap().contains(id));
}

#[test]
fn unanswered_change_reports_whether_it_can_have_happened() {
    let waited = std::time::Duration::from_secs(5);
    let none = ApiError::from(ProposeError::NoLeader { waited });
    assert_eq!((none.problem.status, none.problem.code), (503, Code::NoLeader));
    assert!(none.problem.detail.ends_with("nothing was changed"));
    let unknown = ApiError::from(ProposeError::Unknown { waited });
    assert_eq!((unknown.problem.status, unknown.problem.code), (503, Code::UnknownOutcome));
    assert!(unknown.problem.hint.unwrap().contains("same Idempotency-Key"));
    assert_eq!((none.retry_after, unknown.retry_after), (Some(1), Some(1)));
}

#[test]
fn every_problem_code_has_error_status() {
    for code in Code::ALL {
        assert!(status(*code).as_u16() >= 400, "{code}");
    }
}
