//! Golden tests for the output of all views.

mod failures;
mod health;
mod maintenance;
mod operations;
mod policy_views;
mod quorum;
mod times;

use expect_test::{Expect, expect};
use scrap_schema::api::*;

use super::text::{LocalClock, Theme};
use super::{changes, events, grains, nodes, orphans, place, plan, status};
use crate::cli::ListArgs;
use crate::render::grid::Grid;
use crate::values::*;

const PLAIN: Theme = Theme { color: false, utf8: true };

fn clock() -> LocalClock {
    LocalClock { now: NOW, zone: jiff::tz::TimeZone::UTC }
}

#[expect(clippy::needless_pass_by_value, reason = "callers write the expected output inline")]
fn table(grid: &Grid, wide: bool, expected: Expect) {
    expected.assert_eq(&grid.table(&ListArgs::default(), wide, PLAIN).unwrap());
}

fn stopped_grain() -> GrainView {
    let mut grain = grain("blog");
    grain.status.state = GrainState::Stopped;
    grain.status.usage = None;
    grain.status.copies = Vec::new();
    grain.status.lag_ms = None;
    grain
}

#[test]
fn grains_render_as_table() {
    let all = [stopped_grain(), grain_with_problems(), grain("xmpp")];
    table(
        &grains::grid(&all, PLAIN),
        false,
        expect![[r#"
            NAME        STATE    NODE    CPU      MEM     DISK  COPIES                   LAG
            blog        stopped  ada       –        –        –  –                          –
            mail-alice  moving   ada→cy   1%  38/256M  120M/1G  bob 14m!, cy – (stored)  14m
            xmpp        running  ada      1%  38/256M  120M/1G  bob 9s                    9s
        "#]],
    );
    table(
        &grains::grid(&all, PLAIN),
        true,
        expect![[r#"
            NAME        STATE    NODE    CPU      MEM     DISK  COPIES                   LAG  POLICY    EPOCH  RESTARTS  LABELS                ID                          TEMPLATE  ADDRESS
            blog        stopped  ada       –        –        –  –                          –  standard      4         –                        00000000000000000000000005  process   –
            mail-alice  moving   ada→cy   1%  38/256M  120M/1G  bob 14m!, cy – (stored)  14m  standard      4         0  app=mail,owner=alice  00000000000000000000000005  process   –
            xmpp        running  ada      1%  38/256M  120M/1G  bob 9s                    9s  standard      4         0                        00000000000000000000000005  process   –
        "#]],
    );
    let old = grains::grid(&all, PLAIN).with_states(true);
    let columns = ListArgs { columns: vec!["state".to_owned()], ..ListArgs::default() };
    assert_eq!(old.csv(&columns).unwrap(), "state\nunknown\nunknown\nunknown\n");
    let ascii = Theme { color: false, utf8: false };
    let text = grains::grid(&all, ascii).table(&ListArgs::default(), true, ascii).unwrap();
    assert!(text.is_ascii(), "{text}");
}

#[test]
fn grains_render_as_csv() {
    let all = [grain_with_problems(), grain("xmpp")];
    expect![[r#"
        name,state,node,cpu_cores,memory_bytes,disk_bytes,copies,lag_ms,policy,epoch,restarts,labels,id,template,address
        mail-alice,moving,ada,0.012,39845888,125829120,bob:840000 cy:,840000,standard,4,0,"app=mail,owner=alice",00000000000000000000000005,process,
        xmpp,running,ada,0.012,39845888,125829120,bob:9000,9000,standard,4,0,,00000000000000000000000005,process,
    "#]].assert_eq(&grains::grid(&all, PLAIN).csv(&ListArgs::default()).unwrap());
}

#[test]
fn grain_renders_in_detail() {
    expect![[r#"
        xmpp  running on ada, epoch 4
          id          00000000000000000000000005
          template    process
          policy      standard
          command     python3 -m http.server
          created     2026-11-18 00:00:00 (3 d ago)
          running for 2 h
          cpu         0.012 of 0.5 cores
          memory      38.0 MiB of 256.0 MiB
          disk        120.0 MiB of 1.0 GiB
          snapshots   300.0 MiB; to list them: scrapctl snapshots xmpp
          restarts    0
          lag         9.0 s of writes would be lost if the node failed now
        conditions
          Ready       yes  it answers
          Replicated  yes  1 of 1 copies is fresh
        copies
          bob         9.0 s behind
        backups
          none: it has no backup target
    "#]]
    .assert_eq(&crate::render::grain_details::info(&grain("xmpp"), &clock(), PLAIN));
}

#[test]
fn restarted_grain_does_not_claim_to_run_since_its_first_start() {
    let mut grain = grain("xmpp");
    grain.status.usage.as_mut().unwrap().restarts = 1;
    let text = crate::render::grain_details::info(&grain, &clock(), PLAIN);
    assert!(text.contains("  started     2 h ago, before the restarts\n"), "{text}");
    assert!(!text.contains("running for"), "{text}");
}

#[test]
fn age_of_a_copy_is_unknown_without_a_report_of_the_owner() {
    let mut grain = grain("xmpp");
    grain.status.copies = vec![copy("bob", None)];
    assert!(
        crate::render::grain_details::info(&grain, &clock(), PLAIN)
            .contains("bob         no data yet\n")
    );
    grain.status.usage = None;
    assert!(
        crate::render::grain_details::info(&grain, &clock(), PLAIN)
            .contains("bob         age unknown\n")
    );
}

#[test]
fn grain_details_show_failing_conditions() {
    expect![[r#"
        mail-alice  moving, ada → cy, epoch 4
          id          00000000000000000000000005
          labels      app=mail,owner=alice
          template    process
          policy      standard
          command     python3 -m http.server
          created     2026-11-18 00:00:00 (3 d ago)
          started     2 h ago
          cpu         0.012 of 0.5 cores
          memory      38.0 MiB of 256.0 MiB
          disk        120.0 MiB of 1.0 GiB
          snapshots   300.0 MiB; to list them: scrapctl snapshots mail-alice
          restarts    0
          lag         14 min of writes would be lost if the node failed now
        conditions
          Ready       no   it moves to cy
          Replicated  no   the copy on bob is 14 min old
          Healthy     ?
        copies
          bob         14 min behind, 3M to send, not reachable, node bob is suspect
          cy          no data yet, only stored: the node is freebsd, but the template is for linux
        snapshots
          before-upgrade  2026-11-20 23:00:00  000000000000a1b2
        backups
          none: it has no backup target
        last failover
          2026-11-20 00:00:00  bob → ada, epoch 4: lost at most 12 s of writes between 2026-11-19 23:59:48 and 2026-11-20 00:00:00; at least 180.0 KiB
        waiting: grain mail-alice: bob does not answer
          hint: look at bob: scrapctl node info bob
        operation: scrapctl op attach 00000000000000000000000009
    "#]].assert_eq(&crate::render::grain_details::info(&grain_with_problems(), &clock(), PLAIN));
}

#[test]
fn nodes_render_as_table_and_in_detail() {
    let mut bob = node("bob");
    bob.status.state = NodeState::Suspect;
    bob.status.usage = None;
    bob.status.silent_ms = Some(12_000);
    let mut cy = node("cy");
    cy.status.draining = true;
    cy.status.grains = Vec::new();
    let all = [node("ada"), bob, cy];
    table(
        &nodes::grid(&all, PLAIN),
        true,
        expect![[r#"
        NAME  STATE           ROLE  RAFT   CPU   MEM     DISK  GRAINS  COPIES  LAST SEEN  API             OS     ARCH     VERSION  LABELS
        ada   online          data  voter   8%  2/8G  41/500G       1       2        <1s  127.0.0.1:7272  linux  aarch64  0.1.0
        bob   unresponsive    data  voter    –     –        –       1       2        12s  127.0.0.1:7272  linux  aarch64  0.1.0
        cy    online drained  data  voter   8%  2/8G  41/500G       0       2        <1s  127.0.0.1:7272  linux  aarch64  0.1.0
    "#]],
    );
    expect![[r#"
        ada  online
          id          1
          role        data, voter
          api         127.0.0.1:7272
          peers       127.0.0.1:7273
          system      linux aarch64, scrapd 0.1.0
          member for  3 d
          last report 400 ms ago
          cpu         0.3 used of 4 cores, 0.5 reserved
          memory      2.0 GiB used of 8.0 GiB, 256.0 MiB reserved
          disk        41.0 GiB used of 500.0 GiB, 1.0 GiB reserved
          runs        process
          uplink      –
          grains      blog
          copies of   mail-alice, xmpp
    "#]]
    .assert_eq(&nodes::info(&all[0], &clock(), PLAIN));
}

#[test]
fn only_csv_has_the_state_of_the_api() {
    let mut bob = node("bob");
    bob.status.state = NodeState::ShutDown;
    bob.spec.cordoned = true;
    let grid = nodes::grid(&[bob], PLAIN);
    let columns = vec!["state".to_owned()];
    let list = ListArgs { columns, no_headers: true, sort: None };
    assert_eq!(grid.table(&list, false, PLAIN).unwrap(), "shut-down cordoned\n");
    assert_eq!(grid.csv(&list).unwrap(), "away cordoned\n");
}

#[test]
fn events_render_as_lines() {
    let text = events::line(&event(4711, 0, "web: bob -> ada, epoch 4"), &clock(), PLAIN);
    expect![[r#"
        |   4711  2026-11-20 23:59:30  failover     web: bob -> ada, epoch 4
    "#]]
    .assert_eq(&format!("|{text}"));
}

#[test]
fn orphans_render_as_table_and_in_detail() {
    let all = [orphan()];
    table(
        &orphans::grid(&all, &clock(), PLAIN),
        false,
        expect![[r#"
        ID                                GRAIN       NODE  EPOCH  NEWER  USED  KEPT
        00000000000000000000000005.3@bob  mail-alice  bob       3   180K    2M   22h
    "#]],
    );
    expect![[r#"
        00000000000000000000000005.3@bob
          grain       mail-alice
          node        bob
          written in  epoch 3
          last write  2026-11-19 23:00:00 at the latest
          last state  snapshot 000000000000beef, taken 2026-11-20 00:00:00
          in common   up to snapshot 00000000000000a1
          newer       about 180.0 KiB since the state in common
          used        2.0 MiB
          kept since  2026-11-20 01:46:40 (22 h ago)
    "#]]
    .assert_eq(&orphans::info(&all[0], &clock(), PLAIN));
    let missing = OrphanView { missing: true, ..orphan() };
    let text = orphans::info(&missing, &clock(), PLAIN);
    assert!(text.contains("\n  missing     bob does not have the data any more"), "{text}");
    table(
        &orphans::grid(&[missing], &clock(), PLAIN),
        false,
        expect![[r#"
        ID                                GRAIN       NODE  EPOCH  NEWER     USED  KEPT
        00000000000000000000000005.3@bob  mail-alice  bob       3   180K  missing   22h
    "#]],
    );
}

fn placement() -> PlacementView {
    let candidate = |node: &str, score, reasons: &[&str]| CandidateView {
        node: name(node),
        score,
        reasons: reasons.iter().map(|reason| (*reason).to_owned()).collect(),
        current: node == "ada",
    };
    PlacementView {
        nodes: vec![
            candidate("cy", Some(812), &["a fresh copy is there: 300", "memory free: 512"]),
            candidate("ada", Some(640), &["memory free: 640"]),
            candidate("bob", None, &["draining", "needs 512 MiB more memory"]),
        ],
    }
}

#[test]
fn placement_lists_best_node_first() {
    table(
        &place::grid(&placement()),
        false,
        expect![[r#"
        NODE  SCORE  HERE
        cy      812
        ada     640  *
        bob   unfit
    "#]],
    );
    expect![[r#"
        cy: score 812
          a fresh copy is there: 300
          memory free: 512
        ada: score 640, current node
          memory free: 640
        bob: cannot run the grain
          draining
          needs 512 MiB more memory
    "#]]
    .assert_eq(&place::explain(&placement(), PLAIN));
}

#[test]
fn dry_run_shows_downtime_and_loss() {
    let dry = DryRun {
        steps: vec!["promote the copy on bob".to_owned(), "start it there".to_owned()],
        loss: Some(loss()),
        expected_downtime_ms: Some(4_000),
        refused: Some("the copy is 3 min old, the policy allows 1 min".to_owned()),
        waits: false,
        hint: Some("allow it with --accept-loss 3m".to_owned()),
    };
    expect![[r#"
        refused: the copy is 3 min old, the policy allows 1 min
          hint: allow it with --accept-loss 3m
        without the refusal, the steps would be:
          promote the copy on bob
          start it there
        expected downtime ≈ 4.0 s
        would lose at most 12 s of writes between 2026-11-19 23:59:48 and 2026-11-20 00:00:00; at least 180.0 KiB
    "#]].assert_eq(&plan::text(&dry, &clock(), PLAIN));
    let node = DryRun {
        steps: vec!["start grain web".to_owned()],
        loss: Some(loss()),
        ..DryRun::default()
    };
    expect![[r#"
          start grain web
        each grain that starts elsewhere would lose at most 12 s of writes between 2026-11-19 23:59:48 and 2026-11-20 00:00:00; at least 180.0 KiB
    "#]].assert_eq(&plan::node_text(&node, &clock(), PLAIN));
    expect![[r#"
        nothing would happen
    "#]]
    .assert_eq(&plan::text(&DryRun::default(), &clock(), PLAIN));
}

fn applied() -> ApplyView {
    let item = |kind: &str, of: &str, action, changes| ApplyResult {
        kind: kind.to_owned(),
        name: name(of),
        action,
        operation: None,
        restart: if action == ApplyAction::Updated {
            vec!["/spec/env".to_owned(), "/spec/network".to_owned()]
        } else {
            Vec::new()
        },
        changes,
    };
    let change = |pointer: &str, before: Option<serde_json::Value>, after| FieldChange {
        pointer: pointer.to_owned(),
        before,
        after,
    };
    ApplyView {
        changed: true,
        index: 4711,
        items: vec![
            item("Policy", "standard", ApplyAction::Unchanged, Vec::new()),
            item(
                "Grain",
                "web",
                ApplyAction::Updated,
                vec![
                    change("/spec/resources/memory", Some("64MiB".into()), Some("128MiB".into())),
                    change("/spec/env/MODE", None, Some("quiet".into())),
                    change("/spec/network", Some(serde_json::json!({"name": "lan"})), None),
                    change("/metadata/labels/a~1b", None, Some("x".into())),
                    change("/spec/place", Some(serde_json::json!({"prefer": "ada"})), None),
                ],
            ),
            item("Grain", "old", ApplyAction::Pruned, Vec::new()),
        ],
        notes: Vec::new(),
    }
}

#[test]
fn apply_shows_changes() {
    expect![[r#"
        policy/standard: unchanged
        grain/web: updated, restarts the grain (spec.env, spec.network)
        grain/old: pruned
    "#]]
    .assert_eq(&changes::text(&applied(), false, PLAIN));
    expect![[r#"
        policy/standard: unchanged
        grain/web: would be updated, restarts the grain (spec.env, spec.network)
        grain/old: would be pruned
    "#]]
    .assert_eq(&changes::text(&applied(), true, PLAIN));
}

#[test]
fn diff_is_field_by_field() {
    expect![[r#"
        grain/web: would be updated, restarts the grain (spec.env, spec.network)
        - spec.resources.memory: 64MiB
        + spec.resources.memory: 128MiB
        + spec.env.MODE: quiet
        - spec.network: {"name":"lan"}
        + metadata.labels.a/b: x
        - spec.placement: {"prefer":"ada"}
        grain/old: would be pruned
    "#]]
    .assert_eq(&changes::diff(&applied(), PLAIN));
}

/// Replaces every free text in every view by one with control characters.
#[test]
fn all_views_escape_control_characters() {
    fn poison<T: serde::Serialize + serde::de::DeserializeOwned>(view: &T) -> T {
        fn walk(value: &mut serde_json::Value, poison: &dyn Fn(&str) -> bool) {
            match value {
                serde_json::Value::Object(map) => {
                    for (key, value) in map {
                        match value {
                            serde_json::Value::String(text) if poison(key) => {
                                *text = EVIL.to_owned();
                            }
                            serde_json::Value::Array(items) if poison(key) => {
                                items.iter_mut().for_each(|item| *item = EVIL.into());
                            }
                            other => walk(other, poison),
                        }
                    }
                }
                serde_json::Value::Array(items) => {
                    items.iter_mut().for_each(|item| walk(item, poison));
                }
                _ => (),
            }
        }
        let free = |key: &str| {
            let texts = [
                "message", "reason", "reasons", "notices", "hint", "subject", "trouble", "steps",
                "refused", "app", "owner", "command", "type", "raft", "api", "peer", "arch", "os",
                "version", "pointer", "text", "kind", "id", "nextLoss", "ifLost", "restart",
            ];
            texts.contains(&key)
        };
        let mut value = serde_json::to_value(view).unwrap();
        walk(&mut value, &free);
        serde_json::from_value(value).unwrap()
    }
    let clock = clock();
    let list = ListArgs::default();
    let mut cluster = cluster();
    cluster.reasons = vec!["x".to_owned()];
    cluster.notices = vec!["x".to_owned()];
    cluster.waiting = grain_with_problems().status.waiting.into_iter().collect();
    let grain = poison(&grain_with_problems());
    let texts = [
        crate::render::grain_details::info(&grain, &clock, PLAIN),
        grains::grid(&[grain], PLAIN).table(&list, true, PLAIN).unwrap(),
        nodes::info(&poison(&node("ada")), &clock, PLAIN),
        nodes::grid(&[poison(&node("ada"))], PLAIN).table(&list, true, PLAIN).unwrap(),
        status::text(&poison(&cluster), true, true, &clock, PLAIN),
        super::quorum::text(&poison(&quorum::three()), false, PLAIN),
        super::quorum::grid(&poison(&quorum::three()), PLAIN).table(&list, true, PLAIN).unwrap(),
        events::line(&poison(&event(1, 0, "x")), &clock, PLAIN),
        orphans::info(&poison(&orphan()), &clock, PLAIN),
        orphans::grid(&[poison(&orphan())], &clock, PLAIN).table(&list, true, PLAIN).unwrap(),
        place::explain(&poison(&placement()), PLAIN),
        place::grid(&poison(&placement())).table(&list, true, PLAIN).unwrap(),
        plan::text(
            &poison(&DryRun { steps: vec!["x".to_owned()], ..DryRun::default() }),
            &clock,
            PLAIN,
        ),
        changes::diff(&poison(&applied()), PLAIN),
        changes::text(&poison(&applied()), false, PLAIN),
    ];
    for text in texts {
        assert!(text.contains("evil"), "the output has no text with control characters: {text}");
        let bad = text.chars().find(|it| (it.is_control() && *it != '\n') || *it == '\u{202e}');
        assert_eq!(bad, None, "{text:?}");
    }
}
