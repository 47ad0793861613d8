//! The metrics about notifiers. Pure.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::kind::NotifierStatus;

use super::exposition::{Exposition, sample};

pub(super) fn add(metrics: &mut Exposition, cluster: &Cluster) {
    let samples = |value: fn(&NotifierStatus) -> usize| {
        cluster.notifier_names().filter_map(move |name| {
            Some(sample([("notifier", name.as_str())], value(&cluster.notifier(name)?.1.status)))
        })
    };
    let help = "Whether the last attempt of a notifier has failed";
    metrics.gauge("scrap_notifier_failing", help, samples(|it| it.error.is_some().into()));
    let help = "Messages that wait for their delivery";
    metrics.gauge("scrap_notifier_outbox_messages", help, samples(|it| it.outbox.len()));
}
