//! The report at the end of the tour: all measurements with their source, and all violated guarantees. Pure.

use scrap_schema::api::{FailoverView, OrphanView};
use scrap_schema::id::Name;

use super::ledger::LostEntries;
use super::seconds;

/// A migration under load.
#[derive(Debug, Clone)]
pub(super) struct MigrationReport {
    pub(super) from: Name,
    pub(super) to: Name,
    /// Downtime that the dry run predicted.
    pub(super) expected_ms: Option<u64>,
    /// Downtime that the operation reported.
    pub(super) inside_ms: Option<u64>,
    /// Downtime that the visitor measured.
    pub(super) outside_ms: u64,
    /// Number of lost acknowledged entries.
    pub(super) lost: u64,
}

/// A failover after a power cut.
#[derive(Debug, Clone)]
pub(super) struct FailoverReport {
    pub(super) from: Name,
    pub(super) to: Name,
    /// Downtime that the visitor measured.
    pub(super) outside_ms: u64,
    /// The lost acknowledged entries.
    pub(super) lost: LostEntries,
    /// The failover as the cluster reports it.
    pub(super) reported: FailoverView,
    /// How the reported loss is smaller than the real one.
    pub(super) understated: Option<String>,
}

/// The results of the whole tour.
#[derive(Debug, Clone)]
pub(super) struct TourReport {
    /// Number of acknowledged entries.
    pub(super) signed: usize,
    /// Number of acknowledged entries that do not exist at the end.
    pub(super) lost_in_all: u64,
    /// Evidence that two nodes ran the grain at the same time.
    pub(super) double_run: Option<String>,
    pub(super) now_on: Name,
    pub(super) copies: Vec<Name>,
    pub(super) migration: MigrationReport,
    pub(super) failover: FailoverReport,
    /// The orphan with the newest data of the failed node.
    pub(super) orphan: Option<OrphanView>,
    pub(super) url: String,
}

impl TourReport {
    /// Returns the report as text.
    pub(super) fn text(&self) -> String {
        let mut lines = vec![String::new(), "Results".to_owned()];
        let mut line = |message: &str, how: String| lines.push(format!("  {message:<22} {how}"));
        line("entries", format!("{} acknowledged", self.signed));
        let (moved, failed) = (&self.migration, &self.failover);
        line("migration", format!("{} -> {}", moved.from, moved.to));
        let ms = |ms: Option<u64>| ms.map_or_else(|| "nothing".to_owned(), |ms| format!("{ms} ms"));
        let (reported, measured, predicted) =
            (ms(moved.inside_ms), moved.outside_ms, ms(moved.expected_ms));
        let downtime =
            format!("reported {reported}, measured {measured} ms, predicted {predicted}");
        line("  downtime", downtime);
        line("  lost entries", moved.lost.to_string());
        line(
            "power cut",
            format!("{} -> {}, epoch {}", failed.from, failed.to, failed.reported.epoch),
        );
        line("  downtime", format!("measured {:.1} s", seconds(failed.outside_ms)));
        let (LostEntries { entries, bytes, .. }, within) = (&failed.lost, failed.lost.seconds());
        line("  lost entries", format!("{entries}, {bytes} bytes, written within {within:.2} s"));
        line("  reported loss", describe_reported_loss(&failed.reported));
        match &self.orphan {
            Some(orphan) => {
                line(
                    "  orphan",
                    format!("about {} of newer data on {}", orphan.newer.rounded(), orphan.node),
                );
                line("", format!("scrapctl orphan info {}", orphan.id));
            }
            None => line("  orphan", "none".to_owned()),
        }
        let copies: Vec<&str> = self.copies.iter().map(Name::as_str).collect();
        line("now", format!("{} on {}, copies on {}", self.url, self.now_on, copies.join(" and ")));
        for broken in self.violations() {
            lines.push(format!("  VIOLATION: {broken}"));
        }
        lines.push(String::new());
        lines.join("\n")
    }

    /// Returns all violated guarantees.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut broken = Vec::new();
        if self.migration.lost > 0 {
            broken.push(format!("the migration lost {} acknowledged entries", self.migration.lost));
        }
        if self.lost_in_all > self.migration.lost + self.failover.lost.entries {
            let (all, known) = (self.lost_in_all, self.failover.lost.entries);
            broken.push(format!(
                "{all} acknowledged entries are missing, but the failover lost only {known}"
            ));
        }
        if let Some(how) = &self.failover.understated {
            broken.push(format!("the reported loss is too small: {how}"));
        }
        if let Some(how) = &self.double_run {
            broken.push(format!("two nodes ran the guestbook at the same time: {how}"));
        }
        if self.failover.lost.entries > 0 && self.orphan.is_none() {
            broken.push("the newer data of the failed node is not listed as an orphan".to_owned());
        }
        broken
    }
}

/// Describes the loss that the cluster reports.
fn describe_reported_loss(view: &FailoverView) -> String {
    let Some(loss) = &view.loss else { return "nothing".to_owned() };
    let bytes = match loss.last_known_bytes {
        Some(bytes) => format!(", {} in the last report of the node", bytes.rounded()),
        None => String::new(),
    };
    format!("at most {:.2} s{bytes}", seconds(loss.window_ms))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use scrap_schema::id::{Epoch, GrainId};
    use scrap_schema::operation::Loss;
    use scrap_schema::snapshot::{Guid, Snapshot};
    use scrap_schema::time::Timestamp;
    use scrap_schema::unit::Bytes;

    use super::*;

    fn report() -> TourReport {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let loss = Loss {
            from: Timestamp(1_000),
            until: Timestamp(4_500),
            window_ms: 3_500,
            last_contact: None,
            last_known_bytes: Some(Bytes(2048)),
            keeps_acknowledged: false,
        };
        let head = Snapshot {
            name: "scrap.0000000000000002.0000000000000007.orphan".parse().unwrap(),
            guid: Guid(1),
            created: Timestamp(2_000),
        };
        TourReport {
            signed: 900,
            lost_in_all: 17,
            double_run: None,
            now_on: name("cleo"),
            copies: vec![name("ada"), name("ben")],
            migration: MigrationReport {
                from: name("ada"),
                to: name("ben"),
                expected_ms: Some(400),
                inside_ms: Some(310),
                outside_ms: 350,
                lost: 0,
            },
            failover: FailoverReport {
                from: name("ben"),
                to: name("cleo"),
                outside_ms: 20_400,
                lost: LostEntries {
                    entries: 17,
                    bytes: 1190,
                    window: Some((Timestamp(2_000), Timestamp(2_340))),
                    certain: Some((Timestamp(2_010), Timestamp(2_330))),
                },
                reported: FailoverView {
                    at: Timestamp(22_000),
                    from: name("ben"),
                    to: name("cleo"),
                    epoch: Epoch(3),
                    loss: Some(loss),
                },
                understated: None,
            },
            orphan: Some(OrphanView {
                id: "x.2@ben".to_owned(),
                grain: GrainId(1),
                grain_name: None,
                node: name("ben"),
                epoch: Epoch(2),
                head,
                written_until: None,
                base: None,
                newer: Bytes(1190),
                used: Bytes(4096),
                kept: Timestamp(30_000),
                missing: false,
                operation: None,
            }),
            url: "http://127.0.0.1:7300".to_owned(),
        }
    }

    #[test]
    fn successful_tour_report_matches_expected_text() {
        assert!(report().violations().is_empty());
        expect![[r#"

            Results
              entries                900 acknowledged
              migration              ada -> ben
                downtime             reported 310 ms, measured 350 ms, predicted 400 ms
                lost entries         0
              power cut              ben -> cleo, epoch 3
                downtime             measured 20.4 s
                lost entries         17, 1190 bytes, written within 0.34 s
                reported loss        at most 3.50 s, 2.0 KiB in the last report of the node
                orphan               about 1.2 KiB of newer data on ben
                                     scrapctl orphan info x.2@ben
              now                    http://127.0.0.1:7300 on cleo, copies on ada and ben
        "#]]
        .assert_eq(&report().text());
    }

    #[test]
    fn every_violation_is_reported() {
        let good = report();
        assert_eq!(TourReport { lost_in_all: 18, ..good.clone() }.violations().len(), 1);
        let lost = TourReport {
            migration: MigrationReport { lost: 1, ..good.migration.clone() },
            ..good.clone()
        };
        assert_eq!(lost.violations().len(), 1);
        let failover =
            FailoverReport { understated: Some("too small".to_owned()), ..good.failover.clone() };
        assert_eq!(TourReport { failover, ..good.clone() }.violations().len(), 1);
        assert_eq!(
            TourReport { double_run: Some("both".to_owned()), ..good.clone() }.violations().len(),
            1
        );
        let unlisted = TourReport { orphan: None, ..good.clone() };
        assert_eq!(unlisted.violations().len(), 1);
        assert!(unlisted.text().contains("VIOLATION: the newer data of the failed node"));
        // Nothing was lost, so there is no orphan.
        let failover = FailoverReport { lost: LostEntries::default(), ..good.failover.clone() };
        assert!(
            TourReport { failover, orphan: None, lost_in_all: 0, ..good }.violations().is_empty()
        );
    }
}
