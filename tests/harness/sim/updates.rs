//! Models the versions of applications: each has a number, and may be broken. A broken version writes, but never becomes
//! healthy. Checks that a version starts only with its own data, or with older data with which it has a trial.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use scrap_decide::node::{HostAction, Pause};
use scrap_decide::state::cluster::Grain;
use scrap_schema::command::{Command, UpdateStep};
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::{App, Service};
use scrap_schema::spec::{GrainSpec, Workload};

use super::Sim;
use super::execute::Effect;

const SERVICE: &str = "main";

/// The version that an instance runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SimVersion {
    /// Later versions have higher numbers. Grains that are no applications have 0.
    pub number: u32,
    /// Whether it never becomes healthy.
    pub is_broken: bool,
}

impl SimVersion {
    pub(super) fn of(spec: &GrainSpec) -> Self {
        let image = spec.app().and_then(|app| app.services.get(SERVICE)?.image.split_once(':'));
        let (name, tag) = image.unwrap_or_default();
        Self { number: tag.parse().unwrap_or_default(), is_broken: name == "broken" }
    }

    /// Returns the application with this version.
    pub(super) fn app(self) -> App {
        let image = format!("{}:{}", if self.is_broken { "broken" } else { "good" }, self.number);
        let service = Service { image, ..Service::default() };
        // Only an application with several services is paused for its update.
        let names = [SERVICE].into_iter().chain((self.number % 4 == 3).then_some("second"));
        let services = names.map(|name| (name.to_owned(), service.clone())).collect();
        App { services, architecture: Some("x86_64".to_owned()), ..App::default() }
    }
}

/// The versions of all applications.
#[derive(Debug, Clone, Default)]
pub(super) struct Versions {
    /// The number of updates that were requested.
    updates: u32,
    /// For each grain: the numbers of the writes from which on another version has written.
    writers: BTreeMap<GrainId, BTreeMap<u32, u32>>,
    /// The grain, the version and the last write at the start of each trial.
    trials: BTreeSet<(GrainId, u32, u32)>,
    /// The versions that have returned with an orphan that an operator promoted.
    promoted: BTreeSet<(GrainId, u32)>,
}

impl Versions {
    pub(super) fn record_promotion(&mut self, grain: &Grain) {
        self.promoted.insert((grain.id, SimVersion::of(&grain.spec).number));
    }

    /// Returns whether a grain has a broken version and cannot roll back. It was forked during a failing update, or an
    /// operator has promoted an orphan of such an update after its snapshot was removed.
    pub(super) fn has_only_broken(&self, grain: &Grain) -> bool {
        let version = SimVersion::of(&grain.spec);
        let is_promoted = self.promoted.contains(&(grain.id, version.number));
        version.is_broken
            && (grain.app.earlier.is_empty() || is_promoted && grain.before_update().is_none())
    }

    pub(super) fn record_write(&mut self, grain: GrainId, write: u32, version: SimVersion) {
        let writers = self.writers.entry(grain).or_default();
        if writers.values().next_back() != Some(&version.number) {
            writers.insert(write, version.number);
        }
    }
}

impl Sim {
    /// Runs `update GRAIN good|broken` and `kill-owner GRAIN`. Returns `false` for all other commands.
    pub(super) fn run_update_command(&mut self, parts: &[&str]) -> Result<bool> {
        if let ["kill-owner", grain] = parts {
            let owner = self.committed.grains[&self.grain(grain)?].owner;
            owner.and_then(|owner| self.machine_of(owner)).into_iter().for_each(|at| self.kill(at));
            return Ok(true);
        }
        let ["update", grain, kind @ ("good" | "broken")] = parts else { return Ok(false) };
        let state = &self.committed.grains[&self.grain(grain)?];
        ensure!(
            state.spec.app().is_some() && !state.app.is_blank,
            "{grain} is no application with data"
        );
        self.versions.updates += 1;
        let version =
            SimVersion { number: self.versions.updates + 1, is_broken: *kind == "broken" };
        self.change_spec(grain, |spec| {
            let program = spec.program().clone();
            spec.workload = Workload::Application { app: version.app(), program };
        })?;
        Ok(true)
    }

    pub(super) fn prepare_update(&mut self, at: usize, action: HostAction) -> Effect {
        let HostAction::PrepareUpdate { grain, operation } = action else {
            return Err("all simulated machines have the same architecture".to_owned());
        };
        let machine = &self.machines[at];
        let Some(epoch) = machine.cluster.grains.get(&grain).map(|it| it.epoch) else {
            return Ok(());
        };
        let step = UpdateStep::Prepared { operation, node: machine.id };
        let command = Command::AdvanceUpdate { grain, epoch, step };
        // The lock of the action stays taken until the node has applied the report.
        self.report(at, command)?;
        let running = self.machines[at].running_actions.last_mut();
        running
            .into_iter()
            .for_each(|it| it.action = HostAction::PrepareUpdate { grain, operation });
        Ok(())
    }

    /// Freezes a running application, or lets it continue with the version of its spec.
    pub(super) fn set_paused(&mut self, at: usize, grain: GrainId, is_paused: bool) {
        let now = self.machines[at].now(self.now).boot;
        let machine = &mut self.machines[at];
        let (Some(instance), Some(run), Some(known)) = (
            machine.instances.get_mut(&grain),
            machine.runs.get_mut(&grain),
            machine.cluster.grains.get(&grain),
        ) else {
            return;
        };
        instance.is_paused = is_paused;
        (run.ready, run.healthy, run.failing, run.stopping) = (None, None, 0, None);
        (run.pause, run.stopped) = (is_paused.then_some(Pause::Complete), is_paused.then_some(now));
        if !is_paused {
            let version = SimVersion::of(&known.spec);
            (instance.version, run.since) = (version, now);
            self.judge_version(at, grain, version);
        }
    }

    pub(super) fn judge_version(&mut self, at: usize, grain: GrainId, version: SimVersion) {
        let machine = &self.machines[at];
        let Some((_, last)) = machine.datasets.get(&grain).and_then(|it| it.head.bounds()) else {
            return;
        };
        let writers = self.versions.writers.get(&grain);
        let Some((_, &writer)) = writers.and_then(|all| all.range(..=last).next_back()) else {
            return;
        };
        let number = version.number;
        if machine.cluster.grains.get(&grain).is_some_and(|it| it.app.present.on_trial) {
            self.versions.trials.insert((grain, number, last));
        }
        if writer > number
            || writer < number && !self.versions.trials.contains(&(grain, number, last))
        {
            let name = self.name(grain);
            self.report_violation(format!(
                "version {number} of grain {name} starts with data of version {writer}"
            ));
        }
    }
}
