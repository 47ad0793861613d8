//! Tests the output of `forecast`, and the order of the requests of `rebalance`.

use expect_test::expect;
use scrap_schema::operation::OperationState;
use serde_json::json;

use crate::fake::FakeNode;
use crate::values::ended;
use crate::{accepted, ok, run};

#[test]
fn forecast_shows_the_worst_failure_in_detail() {
    let start = |loss: u64, is_measured| json!({"node": "cleo", "lossMs": loss, "lossNowMs": loss / 2, "answersAfterMs": 21_400, "isMeasured": is_measured});
    let grains = json!([
        {"name": "chat", "node": "ada", "outcome": "starts", "breaksPolicy": false, "start": start(38_500, false)},
        {"name": "git", "node": "ben", "outcome": "waits", "breaksPolicy": false, "reason": "it is manual", "hint": "do it"},
        {"name": "mail", "node": "ada", "outcome": "starts", "breaksPolicy": false, "start": start(0, true)},
        {"name": "web", "node": "ada", "outcome": "down", "breaksPolicy": true, "reason": "no room"},
        {"name": "wiki", "node": "ben", "outcome": "down", "breaksPolicy": true, "reason": "no room"},
    ]);
    let view = json!({"failures": [
        {"zone": "attic", "nodes": ["ada", "ben"], "keepsQuorum": true, "summary": "", "grains": grains},
        {"nodes": ["cleo"], "keepsQuorum": true, "summary": "the quorum is kept", "grains": []},
    ]});
    let node = FakeNode::start(move |_, _| ok(&view));
    let output = |args: &[&str]| run(&[&node.address], args).all(&[]);
    expect![[r#"
        exit 0
        worst case: if zone attic (ada, ben) is lost, the quorum is kept

        GRAIN  NODE  OUTCOME  ON    MAX-LOSS  ANSWERS-AFTER
        chat   ada   starts   cleo      39 s         > 22 s
        git    ben   waits    –            –              –
        mail   ada   starts   cleo      none         ≈ 22 s
        web    ada   down     –            –              –
        wiki   ben   down     –            –              –

        chat: no start was measured yet, so its duration is missing
        git: it is manual
          after the failure: do it
        web, wiki: no room

        other failures:
          node cleo: the quorum is kept
    "#]]
    .assert_eq(&output(&["forecast"]));
    expect![[r#"
        exit 0
        grain,node,outcome,new_node,loss_ms,loss_now_ms,answers_after_ms,failure,reason
        chat,ada,starts,cleo,38500,19250,21400,zone attic,
        git,ben,waits,,,,,zone attic,it is manual
        mail,ada,starts,cleo,0,0,21400,zone attic,
        web,ada,down,,,,,zone attic,no room
        wiki,ben,down,,,,,zone attic,no room
    "#]]
    .assert_eq(&output(&["forecast", "-o", "csv"]));
}

#[test]
fn rebalance_ends_at_the_first_move_that_fails() {
    for (args, state, status, migrations) in [
        (&["rebalance", "--dry-run"][..], OperationState::Succeeded, 0, 0),
        (&["rebalance"], OperationState::Succeeded, 0, 2),
        (&["rebalance"], OperationState::Failed, 8, 1),
    ] {
        let step = |grain| json!({"grain": grain, "from": "ada", "to": "ben", "reason": "why"});
        let node =
            FakeNode::start(move |seen, _| match seen.line.starts_with("GET /v1/rebalance") {
                true => ok(&json!({"moves": [step("web"), step("wiki")], "notes": []})),
                false => accepted(&ended(state)),
            });
        let ran = run(&[&node.address], args);
        assert_eq!(ran.status, status, "{ran:?}");
        let requests = node.seen().into_iter().filter(|seen| seen.line.contains("/migrate"));
        let to_ben = requests.filter(|seen| seen.body.contains(r#""to":"ben""#));
        assert_eq!(to_ben.count(), migrations, "{args:?} {state:?}");
    }
}
