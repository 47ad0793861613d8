//! Tests the metrics: every node has its own, and the leader has those of the cluster.

use std::collections::BTreeSet;

use super::lab::Lab;

/// Checks that every sample follows the type of its metric, and that no labels occur twice. Otherwise Prometheus
/// rejects the whole text.
fn check_format(text: &str) {
    let (mut metrics, mut samples) = (BTreeSet::new(), BTreeSet::new());
    let mut present = "";
    for line in text.lines().filter(|line| !line.starts_with("# HELP ")) {
        if let Some(metric) = line.strip_prefix("# TYPE ") {
            let (name, of) = metric.split_once(' ').unwrap();
            assert!(metrics.insert(name), "{name} occurs twice");
            assert_eq!(of == "counter", name.ends_with("_total"), "{line}");
            present = name;
            continue;
        }
        let (sample, value) = line.rsplit_once(' ').unwrap();
        let suffix = sample.split('{').next().and_then(|name| name.strip_prefix(present));
        assert!(matches!(suffix, Some("" | "_bucket" | "_sum" | "_count")), "{line}");
        assert!(value.parse::<f64>().is_ok() && samples.insert(sample), "{line}");
    }
    assert!(metrics.len() > 5, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_adds_the_metrics_of_the_cluster() {
    let lab = Lab::three().await;
    lab.grain("web").await;
    let mut has_leader = false;
    for node in &lab.nodes {
        let metrics = node.send("GET", "/metrics", &[], "").await.ok(200);
        assert_eq!(metrics.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
        check_format(&metrics.text);
        let value = |sample: &str| {
            let mut lines = metrics.text.lines();
            lines.find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '))
        };
        assert_eq!(value("scrap_raft_voters"), Some("3"), "{}", metrics.text);
        assert_eq!(value("scrap_raft_quorum_ok"), Some("1"), "{}", metrics.text);
        assert_eq!(value("scrap_failovers_total"), Some("0"), "{}", metrics.text);
        let leads = value("scrap_raft_is_leader") == Some("1");
        assert!(value("scrap_raft_leader_changes_total").is_some_and(|count| count != "0"));
        let has_commits = value("scrap_raft_commit_duration_seconds_count") != Some("0");
        assert!(has_commits || !leads, "{}", metrics.text);
        let of_cluster = value("scrap_policy_alert_after_seconds{grain=\"web\"}");
        assert_eq!(of_cluster.is_some(), leads, "{}", metrics.text);
        has_leader |= leads;
    }
    assert!(has_leader);
}
