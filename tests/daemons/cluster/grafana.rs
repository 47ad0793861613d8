//! Tests the Grafana dashboard of the role `monitoring` against the metrics of running daemons.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::policy;
use scrap_tests::cluster::{SOON, wait_for};
use serde_json::Value;

use crate::backups;

const DASHBOARD: &str = include_str!(
    "../../../playbooks/collections/ansible_collections/scrap/cluster/roles/monitoring/files/scrap.grafana.json"
);

/// Objects for the metrics that a cluster with backups lacks. The notifier has no secret, so it sends nothing. The
/// grain fits on no node, so the status has a reason, and the grain has no backup.
const OBJECTS: &str = "\
apiVersion: scrap/v1
kind: Notifier
metadata: {name: phone}
spec: {service: ntfy, secret: missing}
---
apiVersion: scrap/v1
kind: Grain
metadata: {name: huge}
spec: {command: [sleep, infinity], resources: {memory: 100TiB}, devices: [{source: /dev/dri}]}
---
apiVersion: scrap/v1
kind: Volume
metadata: {name: photos}
spec: {size: 16MiB}
";

/// A metric that a panel reads, and the labels that the panel needs in one of its samples.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    metric: String,
    /// Beginnings of labels as the daemon writes them: `node="` for any value, or `state="lost"`.
    labels: Vec<String>,
}

impl Series {
    fn matches(&self, sample: &str) -> bool {
        let mut parts = sample.split(['{', ',', '}', ' ']);
        parts.next() == Some(self.metric.as_str())
            && self.labels.iter().all(|label| parts.clone().any(|it| it.starts_with(label)))
    }
}

/// Splits a text after its first name.
fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Returns the text between the brackets at the beginning of a text, and the rest.
fn enclosed(text: &str, open: char, close: char) -> Option<(&str, &str)> {
    text.trim_start().strip_prefix(open)?.split_once(close)
}

fn any_value(label: &str) -> String {
    format!("{}=\"", label.trim())
}

/// Returns the labels that matchers such as `state="lost"` or `state=~"pending|lost"` need.
fn labels_of_matchers(matchers: &str) -> Vec<String> {
    let mut labels = Vec::new();
    for matcher in matchers.split_terminator(',') {
        let (label, condition) = split_name(matcher.trim());
        match condition.strip_prefix("=~").or_else(|| condition.strip_prefix('=')) {
            Some(values) => {
                let values = values.trim_matches('"').split('|');
                labels.extend(values.map(|value| format!("{label}=\"{value}\"")));
            }
            None => labels.push(any_value(label)),
        }
    }
    labels
}

/// Returns the series that an expression reads. The first metric must have the labels in `shown`. The labels of a
/// clause such as `by (node)` belong to the next metric.
fn series_of(expression: &str, shown: &[String]) -> Vec<Series> {
    let (mut all, mut labels, mut rest) = (Vec::new(), shown.to_vec(), expression);
    while let Some(start) = rest.find(|it: char| it.is_ascii_alphanumeric() || "_[".contains(it)) {
        if let Some((_duration, after)) = enclosed(&rest[start..], '[', ']') {
            rest = after;
            continue;
        }
        let (name, after) = split_name(&rest[start..]);
        assert!(!name.is_empty(), "a bracket is not closed in `{expression}`");
        rest = after;
        let is_operator = ["and", "or", "unless", "bool"].contains(&name);
        if let Some((list, after)) = enclosed(rest, '(', ')') {
            // Other names before a parenthesis are functions and operators.
            if ["by", "without", "on", "ignoring"].contains(&name) {
                labels.extend(list.split_terminator(',').map(any_value));
                rest = after;
            }
        } else if !is_operator && name.parse::<f64>().is_err() && !rest.starts_with(" by ") {
            let (matchers, after) = enclosed(rest, '{', '}').unwrap_or(("", rest));
            let metric = name.to_owned();
            for label in labels_of_matchers(matchers) {
                all.push(Series { metric: metric.clone(), labels: vec![label] });
            }
            all.push(Series { metric, labels: std::mem::take(&mut labels) });
            rest = after;
        }
    }
    assert!(labels.is_empty(), "no metric follows the labels {labels:?} in `{expression}`");
    all
}

/// Returns the labels that a text shows as `{{node}}` or `${__field.labels.node}`.
fn shown_labels(text: &str) -> Vec<String> {
    let uses = text.split("{{").skip(1).chain(text.split("__field.labels.").skip(1));
    uses.map(|it| any_value(split_name(it.trim_start()).0)).collect()
}

/// Returns the series that the panels read, each with the title of its panel.
fn series_of_panels() -> anyhow::Result<BTreeSet<(String, Series)>> {
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let mut all = BTreeSet::new();
    for panel in dashboard["panels"].as_array().context("the dashboard has no panels")? {
        let title = panel["title"].as_str().context("a panel has no title")?;
        let targets = panel["targets"].as_array().filter(|it| !it.is_empty());
        for target in targets.with_context(|| format!("panel `{title}` has no expression"))? {
            let shown =
                shown_labels(&format!("{} {}", target["legendFormat"], panel["fieldConfig"]));
            let expression = target["expr"].as_str().filter(|it| !it.is_empty());
            let expression =
                expression.with_context(|| format!("`{title}` lacks an expression"))?;
            let series = series_of(expression, &shown);
            ensure!(!series.is_empty(), "an expression of panel `{title}` reads no metric");
            all.extend(series.into_iter().map(|it| (title.to_owned(), it)));
        }
    }
    ensure!(!all.is_empty(), "the dashboard has no expression");
    Ok(all)
}

#[tokio::test]
async fn daemons_export_the_series_of_every_panel() -> anyhow::Result<()> {
    let mut missing = Vec::from_iter(series_of_panels()?);
    // Only a second pool has this label, so `platform::pools` checks it.
    missing.iter_mut().for_each(|(_, it)| it.labels.retain(|label| *label != any_value("pool")));
    // These need a proxy, so `platform::ingress` checks them.
    missing.retain(|(_, series)| !series.metric.starts_with("scrap_route_"));
    let folder = tempfile::tempdir()?;
    let (cluster, _book, _repository) = backups::start(2, folder.path(), "keep-last: 1").await?;
    let settings = "  backup: {targets: [disk], every: 365d}\n  availability: {downtime: 1h}\n";
    cluster.api.apply(&format!("{}{settings}---\n{OBJECTS}", policy(1))).await?;
    wait_for(SOON, "the daemons export the series of every panel", async || {
        for node in ["ada", "bob"] {
            let server = cluster.node(node)?.server();
            let metrics = cluster.api.send_to(&server, &ApiRequest::get("/metrics")).await?.body;
            missing.retain(|(_, series)| !metrics.lines().any(|sample| series.matches(sample)));
        }
        ensure!(missing.is_empty(), "no daemon exports these series: {missing:#?}");
        Ok(Some(()))
    })
    .await?;
    cluster.end().await
}
