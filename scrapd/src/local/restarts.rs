//! Determines why the daemon has started, and counts the restarts of grains that no operator has requested. For the
//! former, it stores the boot of the machine and whether the daemon has ended cleanly.
//!
//! **Invariant:** both results are only for reports. No decision depends on them.

use std::collections::BTreeMap;
use std::path::Path;

use scrap_decide::facts::host_alerts::HostAlert;
use scrap_decide::node::StopReason;
use scrap_decide::state::cluster::Grain;
use scrap_host::os::files::read_json;
use scrap_schema::id::GrainId;
use scrap_schema::node::NodeRestart;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::data_dir::write_whole;

/// Name of the file in the data folder.
pub(crate) const FILE: &str = "restarts.json";

/// Why the daemon has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartCause {
    DaemonRestart,
    DaemonCrash,
    Reboot,
    MachineCrash,
}

impl StartCause {
    fn text(self) -> &'static str {
        match self {
            Self::DaemonRestart => "its daemon restarted",
            Self::DaemonCrash => "its daemon restarted after it had failed or was killed",
            Self::Reboot => "its machine rebooted",
            Self::MachineCrash => "its machine lost power or crashed",
        }
    }

    /// Returns the report for the events of the cluster.
    pub(crate) fn alert(self) -> HostAlert {
        let harmless = matches!(self, Self::DaemonRestart | Self::Reboot);
        HostAlert { what: self.text().to_owned(), harmless }
    }
}

/// The last run of the daemon that has registered, and the restarts of its grains.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Restarts {
    /// Identifies the boot of the machine.
    boot: Option<String>,
    /// Whether the daemon has ended cleanly.
    pub(crate) has_ended: bool,
    /// Whether the daemon has stopped its grains because it ends.
    #[serde(default)]
    pub(crate) stops_grains: bool,
    /// The same for the previous daemon.
    #[serde(skip)]
    were_stopped: bool,
    /// The last restart of each grain, with the value of `Grain::started` at that time.
    grains: BTreeMap<GrainId, (Timestamp, NodeRestart)>,
    /// Why the present daemon has started. `None`: no earlier one has stored this file.
    #[serde(skip)]
    pub(crate) cause: Option<StartCause>,
    /// Why each grain was stopped, until its next start.
    #[serde(skip)]
    pub(crate) stops: BTreeMap<GrainId, StopReason>,
}

impl Restarts {
    /// Continues the records of the previous daemon in the present boot of the machine.
    pub(crate) fn read(data_dir: &Path, boot: Option<String>) -> Self {
        let path = data_dir.join(FILE);
        let stored = read_json::<Self>(&path).inspect_err(|error| {
            warn!(path = %path.display(), %error, "cannot read how the previous run has ended");
        });
        let stored = stored.ok().flatten().unwrap_or_default();
        let has_booted = stored.boot.as_ref().zip(boot.as_ref()).map(|(then, now)| then != now);
        let cause = has_booted.map(|has_booted| match (has_booted, stored.has_ended) {
            (false, true) => StartCause::DaemonRestart,
            (false, false) => StartCause::DaemonCrash,
            (true, true) => StartCause::Reboot,
            (true, false) => StartCause::MachineCrash,
        });
        let were_stopped = stored.has_ended && stored.stops_grains;
        Self { boot, has_ended: false, stops_grains: false, were_stopped, cause, ..stored }
    }

    /// Writes the file. Only logs an error, because nothing but reports depends on it.
    pub(crate) fn store(&self, data_dir: &Path) {
        let text = serde_json::to_string(self).map_err(anyhow::Error::from);
        if let Err(error) = text.and_then(|text| Ok(write_whole(data_dir, FILE, &text)?)) {
            warn!(%error, "cannot store the restarts of this node");
        }
    }

    /// Records that a grain was started. Returns the reason of its last stop, if this daemon has one. `is_first`: this
    /// daemon has not started the grain before.
    pub(crate) fn record_start(
        &mut self,
        grain: &Grain,
        is_first: bool,
        at: Timestamp,
    ) -> Option<StopReason> {
        let booted =
            |cause: &StartCause| matches!(cause, StartCause::Reboot | StartCause::MachineCrash);
        let with_daemon = self.were_stopped.then_some("it was stopped together with the daemon");
        let earlier = self.cause.filter(booted).map(StartCause::text).or(with_daemon);
        let earlier = earlier.filter(|_| is_first);
        let stop = self.stops.remove(&grain.id).filter(|_| earlier.is_none());
        // The replicated state records the stop before every start that an operator requests.
        let started = grain.started?;
        let why = earlier.unwrap_or_else(|| describe_stop(stop)).to_owned();
        let count = self.last_of(grain).map_or(0, |last| last.count);
        let count = count.saturating_add(u32::from(stop != Some(StopReason::Unhealthy)));
        self.grains.insert(grain.id, (started, NodeRestart { at, why, count }));
        stop
    }

    /// Returns the last restart of a grain, unless it was started on request or has moved since.
    pub(crate) fn last_of(&self, grain: &Grain) -> Option<&NodeRestart> {
        let (started, restart) = self.grains.get(&grain.id)?;
        (grain.started == Some(*started)).then_some(restart)
    }

    /// Forgets a grain that has left this node.
    pub(crate) fn forget(&mut self, grain: GrainId) {
        self.grains.remove(&grain);
        self.stops.remove(&grain);
    }
}

fn describe_stop(stop: Option<StopReason>) -> &'static str {
    match stop {
        Some(StopReason::LeaseEnds) => "its node had lost its lease",
        Some(StopReason::Unhealthy) => "a health check failed",
        Some(StopReason::Moves) => "its move was given up",
        Some(StopReason::NoVolume) => "one of its volumes was not available",
        Some(StopReason::NoHead) => "its dataset was missing",
        Some(
            StopReason::Unwanted
            | StopReason::NotOwner
            | StopReason::OldEpoch
            | StopReason::Restarts
            | StopReason::Removed,
        ) => "it was stopped for a moment",
        None => "it had ended unexpectedly",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_cause_follows_from_the_boot_and_the_end_of_the_previous_run() {
        for (boot, has_ended, expected) in [
            (Some("a"), true, Some(StartCause::DaemonRestart)),
            (Some("a"), false, Some(StartCause::DaemonCrash)),
            (Some("b"), true, Some(StartCause::Reboot)),
            (Some("b"), false, Some(StartCause::MachineCrash)),
            (None, true, None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let first = Restarts::read(dir.path(), Some("a".to_owned()));
            assert_eq!(first.cause, None);
            Restarts { has_ended, ..first }.store(dir.path());
            assert_eq!(Restarts::read(dir.path(), boot.map(str::to_owned)).cause, expected);
        }
    }

    #[test]
    fn damaged_file_gives_no_cause() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{\"boot\":").unwrap();
        assert_eq!(Restarts::read(dir.path(), Some("a".to_owned())).cause, None);
    }
}
