//! Golden tests for the output of `cluster` in typical situations.

use expect_test::expect;
use scrap_schema::api::{MemberView, NodeState, QuorumView, missing_upgrades};
use scrap_schema::node::NodeRole;

use super::{PLAIN, table};
use crate::render::quorum;
use crate::values::name;

fn member(of: &str, raft: &str, if_lost: &str) -> MemberView {
    let (role, state) = (NodeRole::Data, NodeState::Online);
    let (raft, if_lost) = (raft.to_owned(), Some(if_lost.to_owned()));
    MemberView { name: name(of), role, state, raft, behind: Some(0), if_lost, version: None }
}

fn dead(of: &str, raft: &str, behind: u64) -> MemberView {
    let (state, behind) = (NodeState::Fenced, Some(behind));
    MemberView { state, behind, if_lost: None, ..member(of, raft, "") }
}

fn view(votes: (u32, u32), next_loss: &str, members: Vec<MemberView>) -> QuorumView {
    QuorumView {
        name: name("home"),
        cluster_id: "4".to_owned(),
        generation: 0,
        leader: Some(name("ada")),
        voters: votes.1,
        answering: Some(votes.0),
        needed: votes.1 / 2 + 1,
        changing: false,
        next_loss: next_loss.to_owned(),
        hint: None,
        members,
        upgrades: Vec::new(),
    }
}

/// Returns a cluster with three nodes, one of which has failed.
pub(super) fn three() -> QuorumView {
    let next = "if one more voter fails, the cluster rejects changes until it returns; 2 grains with a lease stop";
    let members = vec![
        member(
            "ada",
            "leader",
            "the quorum is lost until it returns; web is down until it returns; mail stops when its lease expires",
        ),
        member(
            "bob",
            "voter",
            "the quorum is lost until it returns; mail is down until it returns; web stops when its lease expires",
        ),
        dead("cy", "voter", 17),
    ];
    let hint = "restart cy, or remove it with `scrapctl node rm cy` and add another node";
    QuorumView { hint: Some(hint.to_owned()), ..view((2, 3), next, members) }
}

#[test]
fn quorum_report_describes_one_node() {
    let next = "there is only one voter: if it fails, the cluster rejects changes until it returns";
    let lost = "the quorum is lost until it returns; web is down until it returns";
    let view = view((1, 1), next, vec![member("ada", "leader", lost)]);
    expect![[r#"
        home   1 of 1 voter   1 needed   leader ada
          there is only one voter: if it fails, the cluster rejects changes until it returns

        ada        online    leader, data     if lost: the quorum is lost until it returns; web is down until it returns
    "#]].assert_eq(&quorum::text(&view, false, PLAIN));
}

#[test]
fn quorum_report_describes_two_nodes() {
    let next = "there is only one voter: if it fails, the cluster rejects changes until it returns";
    let mut view = view(
        (1, 1),
        next,
        vec![
            member(
                "ada",
                "leader",
                "the quorum is lost until it returns; web is down until it returns",
            ),
            member("bob", "learner", "the quorum is kept; mail waits for a confirmation"),
        ],
    );
    view.hint = Some("a third voter enables automatic failover".to_owned());
    expect![[r#"
        home   1 of 1 voter   1 needed   leader ada
          there is only one voter: if it fails, the cluster rejects changes until it returns
          hint: a third voter enables automatic failover

        ada        online    leader, data     if lost: the quorum is lost until it returns; web is down until it returns
        bob        online    learner, data    if lost: the quorum is kept; mail waits for a confirmation
    "#]].assert_eq(&quorum::text(&view, false, PLAIN));
}

#[test]
fn quorum_report_describes_two_nodes_with_witness() {
    let mut view = view(
        (3, 3),
        "one more voter may fail",
        vec![
            member("ada", "leader", "the quorum is kept; web fails over automatically"),
            member("bob", "voter", "the quorum is kept; mail fails over automatically"),
            MemberView { role: NodeRole::Witness, ..member("wit", "voter", "the quorum is kept") },
        ],
    );
    expect![[r#"
        home   3 of 3 voters   2 needed   leader ada
          one more voter may fail

        ada        online    leader, data     if lost: the quorum is kept; web fails over automatically
        bob        online    voter, data      if lost: the quorum is kept; mail fails over automatically
        wit        online    voter, witness   if lost: the quorum is kept
    "#]].assert_eq(&quorum::text(&view, false, PLAIN));
    view.generation = 1;
    view.changing = true;
    expect![[r#"
        home   3 of 3 voters   2 needed   leader ada
          generation 1
          a change of the voters is in progress; the leader completes it
          one more voter may fail

        ada        online    leader, data     if lost: the quorum is kept; web fails over automatically
        bob        online    voter, data      if lost: the quorum is kept; mail fails over automatically
        wit        online    voter, witness   if lost: the quorum is kept
    "#]].assert_eq(&quorum::text(&view, false, PLAIN));
}

#[test]
fn quorum_report_shows_different_versions() {
    let kept = "the quorum is kept";
    let of = |name: &str, raft: &str, version: &str| {
        let version = Some(version.to_owned());
        MemberView { version, ..member(name, raft, kept) }
    };
    let members =
        vec![of("ada", "leader", "0.1.8"), of("bob", "voter", "0.1.7"), of("cy", "voter", "0.1.7")];
    let versions = members.iter().filter_map(|it| Some((it.name.clone(), it.version.clone()?)));
    let upgrades = missing_upgrades(versions.collect());
    let view = QuorumView { upgrades, ..view((3, 3), "one more voter may fail", members) };
    expect![[r#"
        home   3 of 3 voters   2 needed   leader ada
          one more voter may fail

        ada        online    leader, data     0.1.8    if lost: the quorum is kept
        bob        online    voter, data      0.1.7    if lost: the quorum is kept
        cy         online    voter, data      0.1.7    if lost: the quorum is kept

          these functions wait for the upgrade of bob, cy to scrapd 0.1.8:
            `umask` and `enable_ipv6` in compose files
            backups of grains whose policy names no target, and `optIn` of targets
            restores that keep removed ports, secrets and volumes removed
            the notice about nightly updates that fail
    "#]]
    .assert_eq(&quorum::text(&view, false, PLAIN));
}

#[test]
fn offline_node_is_fenced_in_csv() {
    assert_eq!(NodeState::Fenced.to_string(), "fenced");
}

#[test]
fn quorum_report_describes_three_nodes_with_one_offline() {
    expect![[r#"
        home   2 of 3 voters   2 needed   leader ada
          if one more voter fails, the cluster rejects changes until it returns; 2 grains with a lease stop
          hint: restart cy, or remove it with `scrapctl node rm cy` and add another node

        ada        online    leader, data     if lost: the quorum is lost until it returns; web is down until it returns; mail stops when its lease expires
        bob        online    voter, data      if lost: the quorum is lost until it returns; mail is down until it returns; web stops when its lease expires
        cy         offline   voter, data      17 entries behind
    "#]].assert_eq(&quorum::text(&three(), false, PLAIN));
    table(
        &quorum::grid(&three(), PLAIN),
        false,
        expect![[r#"
        NAME  STATE    ROLE  RAFT    BEHIND  IF-LOST
        ada   online   data  leader       0  the quorum is lost until it returns; web is down until it returns; mail stops when its lease expires
        bob   online   data  voter        0  the quorum is lost until it returns; mail is down until it returns; web stops when its lease expires
        cy    offline  data  voter       17  –
    "#]],
    );
}

#[test]
fn quorum_report_describes_five_nodes() {
    let members = ["ada", "bob", "cy", "dan", "eve"];
    let part = |of: &&str| if *of == "ada" { "leader" } else { "voter" };
    let members = members.iter().map(|of| member(of, part(of), "the quorum is kept")).collect();
    let view = view((5, 5), "2 more voters may fail", members);
    expect![[r#"
        home   5 of 5 voters   3 needed   leader ada
          2 more voters may fail

        ada        online    leader, data     if lost: the quorum is kept
        bob        online    voter, data      if lost: the quorum is kept
        cy         online    voter, data      if lost: the quorum is kept
        dan        online    voter, data      if lost: the quorum is kept
        eve        online    voter, data      if lost: the quorum is kept
    "#]]
    .assert_eq(&quorum::text(&view, false, PLAIN));
}

#[test]
fn stale_quorum_is_marked() {
    let next = "there is no leader: the cluster rejects changes";
    let members = three().members.into_iter();
    let members =
        members.map(|member| MemberView { behind: None, if_lost: None, ..member }).collect();
    let view = QuorumView { leader: None, answering: None, ..view((1, 3), next, members) };
    expect![[r#"
        home   NOT ANSWERING, ? of 3 voters   2 needed   no leader
          there is no leader: the cluster rejects changes

        ada        unknown   leader, data
        bob        unknown   voter, data
        cy         unknown   voter, data
    "#]]
    .assert_eq(&quorum::text(&view, true, PLAIN));
}
