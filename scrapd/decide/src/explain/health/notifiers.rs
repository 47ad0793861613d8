//! Notices about notifiers.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::kind::NotifierService;

use super::input::ViewInput;
use super::text::{about_cluster, subjects};

pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let names = input.cluster.notifier_names();
    let all: Vec<_> =
        names.filter_map(|name| Some((name, input.cluster.notifier(name)?))).collect();
    let failing = all.iter().filter_map(|(name, (_, record))| {
        let again = if record.status.outbox.is_empty() { "" } else { ", and is tried again" };
        let text = format!("notifier {name} fails{again}: {}", record.status.error.as_ref()?);
        let finding =
            Finding::new(FindingCode::NotifierFailing, subjects("notifiers", [name]), text);
        Some(finding.since(record.status.failing_since))
    });
    let unknown = all.iter().filter_map(|(name, (spec, _))| {
        let grain = spec.grains.iter().find(|it| input.cluster.grain_named(it).is_none())?;
        let text = format!("notifier {name} reports on {grain}, but there is no such grain");
        let finding =
            Finding::new(FindingCode::NotifierGrainMissing, subjects("notifiers", [name]), text);
        let hint = Some(format!("correct its `grains`: scrapctl edit notifier {name}"));
        Some(Finding { hint, ..finding })
    });
    let has_ping = all.iter().any(|(_, (spec, _))| spec.service == NotifierService::Ping);
    let no_ping = (!all.is_empty() && !has_ping).then(|| {
        let text = "no message is sent if all nodes lose their power or their internet; a monitor elsewhere can report this (`scrapctl notify add alive ping URL`)";
        about_cluster(FindingCode::NoPing, text.to_owned())
    });
    failing.chain(unknown).chain(no_ping).collect()
}
