//! Golden tests for the health of the cluster.

use super::*;

#[test]
fn status_of_a_healthy_cluster_is_one_line() {
    expect![[r#"
        home   HEALTHY   3/3 nodes   11/11 grains running   oldest copy 14 s (xmpp)
    "#]]
    .assert_eq(&status::text(&cluster(), false, false, &clock(), PLAIN));
}

#[test]
fn status_shows_a_notice_of_a_healthy_cluster_in_one_line() {
    let mut cluster = cluster();
    cluster.notices = vec!["automatic failover is off".to_owned()];
    expect![[r#"
        home   HEALTHY   3/3 nodes   11/11 grains running   oldest copy 14 s (xmpp)
        note: automatic failover is off
    "#]]
    .assert_eq(&status::text(&cluster, false, false, &clock(), PLAIN));
}

#[test]
fn status_contains_the_reasons() {
    let mut cluster = cluster();
    cluster.health = ClusterHealth::Critical;
    cluster.reasons =
        vec!["bob has not reported for 12 s".to_owned(), "blog is not running".to_owned()];
    cluster.leader = None;
    cluster.nodes_online = None;
    cluster.grains_running = None;
    cluster.orphans = 1;
    cluster.waiting = vec![WaitingView {
        subject: "grain blog".to_owned(),
        reason: "its newest copy is 3 min old, its policy allows 1 min".to_owned(),
        hint: Some("scrapctl failover blog --accept-loss 3m".to_owned()),
    }];
    expect![[r#"
        home   CRITICAL   ?/3 nodes   ?/11 grains running   oldest copy 14 s (xmpp)
          bob has not reported for 12 s
          blog is not running
        waiting: grain blog: its newest copy is 3 min old, its policy allows 1 min
          hint: scrapctl failover blog --accept-loss 3m
        1 orphan with diverged data: scrapctl orphan ls
        there is no leader
    "#]]
    .assert_eq(&status::text(&cluster, false, false, &clock(), PLAIN));
}

#[test]
fn limits_that_do_not_apply_are_below_the_memory() {
    let mut grain = grain("xmpp");
    grain.status.limits_error = Some("node ada may not create cgroups".to_owned());
    let expected = "256.0 MiB\n  limits      do not apply: node ada may not create cgroups\n";
    let text = crate::render::grain_details::info(&grain, &clock(), PLAIN);
    assert!(text.contains(expected), "{text}");
}

#[test]
fn info_shows_dropped_packets_with_their_destinations() {
    let mut grain = grain("xmpp");
    let drops = serde_json::json!({"packets": 12, "destinations": [
        {"address": "fd00::7", "protocol": "tcp", "port": 25},
        {"address": "192.0.2.1", "protocol": "icmp"},
    ]});
    grain.status.egress_drops = serde_json::from_value(drops).unwrap();
    let expected = "  egress      dropped 12 packets, last to [fd00::7]:25/tcp, 192.0.2.1/icmp\n";
    let text = crate::render::grain_details::info(&grain, &clock(), PLAIN);
    assert!(text.contains(expected), "{text}");
}
