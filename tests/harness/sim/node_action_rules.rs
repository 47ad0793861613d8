//! Checks the actions of a node against the facts that the node has when it plans them. `counterfactuals` uses the same
//! rules for changed facts. Does not use the code that decides.

use scrap_decide::node::{ActionLock, DataFacts, DatasetRole, HostAction, HostFacts, Pause};
use scrap_decide::state::cluster::{Cluster, EpochRejection, Grain, Stage};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::snapshot::{Purpose, Snapshot, SnapshotName};
use scrap_schema::time::{BootTime, Now};

use super::Sim;
use super::rules::epoch_of;

/// State and facts with which a node plans.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    /// Id of the node.
    pub local_node: NodeId,
    /// Replicated state, as far as the node has applied the log.
    pub cluster: &'a Cluster,
    /// Facts of its host.
    pub host: &'a HostFacts,
    /// Time of its clocks.
    pub now: Now,
}

/// Grain and description of a violation.
type Violation = Option<(GrainId, &'static str)>;

/// Returns the description of a violation unless the condition holds.
fn unless(condition: bool, violation: &'static str) -> Option<&'static str> {
    (!condition).then_some(violation)
}

impl<'a> PlanInput<'a> {
    fn data(self, grain: GrainId) -> Option<&'a DataFacts> {
        self.host.data.get(&grain)
    }

    fn is_running(self, grain: GrainId) -> bool {
        self.host.runs.get(&grain).is_some_and(|run| run.alive)
    }

    /// Returns whether nothing of the grain runs, starts or stops on this node.
    fn is_stopped(self, grain: GrainId) -> bool {
        !self.is_running(grain) && !self.host.busy.contains(&ActionLock::Run(grain))
    }

    /// Returns the grain if this node owns it in this epoch.
    fn owned(self, grain: GrainId, epoch: Epoch) -> Option<&'a Grain> {
        let known = self.cluster.grains.get(&grain)?;
        (known.owner == Some(self.local_node) && known.epoch == epoch).then_some(known)
    }

    /// Returns the writable dataset of a grain if it belongs to this epoch.
    fn head(self, grain: GrainId, epoch: Epoch) -> Option<&'a DataFacts> {
        self.data(grain).filter(|data| data.role == DatasetRole::Owner && data.epoch == epoch)
    }

    /// Returns whether the grain has no writes since its newest snapshot, measured after its last stop.
    fn has_no_new_writes(self, grain: GrainId) -> bool {
        let stopped = self.host.runs.get(&grain).and_then(|run| run.stopped);
        let dirty = self.data(grain).and_then(|data| data.dirty);
        dirty.is_some_and(|dirty| {
            dirty.bytes.0 == 0 && stopped.is_none_or(|stopped| dirty.probed >= stopped)
        })
    }

    /// Returns the time at which everything that runs under the lease must have ended.
    fn lease_ends(self) -> Option<BootTime> {
        self.host.lease.granted.map(|granted| granted + self.cluster.timing().lease)
    }

    /// Returns whether the lease has not reached the time at which grains have to stop.
    fn lease_held(self) -> bool {
        let granted = self.host.lease.granted;
        granted.is_some_and(|granted| self.now.boot < granted + self.cluster.timing().stop)
    }

    /// Returns what is wrong with an action.
    pub fn violation(self, action: &HostAction) -> Violation {
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other actions are checked when they end"
        )]
        let (grain, violation) = match action {
            HostAction::Create { grain, epoch }
            | HostAction::CloneTemplate { grain, epoch, .. }
            | HostAction::CloneFrom { grain, epoch, .. } => {
                (*grain, self.check_create(*grain, *epoch))
            }
            HostAction::Promote { grain, epoch } => (*grain, self.check_promote(*grain, *epoch)),
            HostAction::Restore { grain, .. } => {
                let is_stopped = self.is_stopped(*grain);
                (*grain, unless(is_stopped, "restores a running grain"))
            }
            HostAction::Demote { grain, .. } => {
                let copy = self.data(*grain).is_some_and(|data| data.role == DatasetRole::Standby);
                let (is_stopped, has_no_new_writes) =
                    (self.is_stopped(*grain), copy || self.has_no_new_writes(*grain));
                let violation = unless(is_stopped, "demotes the dataset of a running grain");
                (
                    *grain,
                    violation.or(unless(
                        has_no_new_writes,
                        "demotes a dataset that may have new writes",
                    )),
                )
            }
            HostAction::Orphan { grain, .. } | HostAction::RestoreOrphan { grain, .. } => (
                *grain,
                unless(
                    self.is_stopped(*grain),
                    "orphans or replaces the dataset of a running grain",
                ),
            ),
            HostAction::Destroy { grain } => (*grain, self.check_destroy(*grain)),
            HostAction::Discard { grain, epoch } => {
                let mut known = self.cluster.orphans.values();
                let is_requested = known.any(|orphan| {
                    let of = (orphan.key.grain, orphan.key.epoch, orphan.key.node);
                    of == (*grain, *epoch, self.local_node) && orphan.discard.is_some()
                });
                (*grain, unless(is_requested, "removes an orphan without a request"))
            }
            HostAction::Snapshot { grain, name } => (*grain, self.check_snapshot(*grain, name)),
            HostAction::Send { grain, node, .. } => (*grain, self.check_send(*grain, *node)),
            HostAction::Start { grain, epoch, deadline } => {
                (*grain, self.check_start(*grain, *epoch, *deadline))
            }
            HostAction::Arm { grain, deadline } => (*grain, self.check_deadline(*deadline)),
            HostAction::ExtendDeadlines { deadline } => {
                (GrainId(0), self.check_deadline(*deadline))
            }
            HostAction::Disarm { grain } => {
                let armed = self.cluster.grains.get(grain).is_some_and(|grain| grain.armed);
                (*grain, unless(!armed, "removes the deadline of a grain whose lease is enabled"))
            }
            HostAction::SetLimits { grain, limits } => {
                let known = self.cluster.grains.get(grain);
                let wanted = known.map(|grain| self.cluster.limits_of(grain).unwrap_or_default());
                let is_wanted = self.is_running(*grain) && wanted == Some(*limits);
                (*grain, unless(is_wanted, "sets limits that the grain should not have"))
            }
            HostAction::Report { command } => return self.check_report(command),
            _ => return None,
        };
        violation.map(|violation| (grain, violation))
    }

    fn check_create(self, id: GrainId, epoch: Epoch) -> Option<&'static str> {
        let Some(grain) = self.owned(id, epoch) else {
            return Some("creates a dataset for a grain that it does not own");
        };
        unless(!grain.has_dataset, "creates an empty dataset for a grain that already has data")
            .or(unless(self.data(id).is_none(), "creates a dataset that already exists"))
    }

    fn check_snapshot(self, id: GrainId, name: &SnapshotName) -> Option<&'static str> {
        let is_final = matches!(name.purpose, Purpose::Final(_));
        let keeps_running = self.cluster.grains.get(&id).is_none_or(|grain| {
            !matches!(grain.stage, Stage::Quiescing { .. } | Stage::Restoring { .. })
        });
        let is_allowed = !is_final || keeps_running || self.is_stopped(id);
        let has_same_epoch = self.data(id).is_none_or(|data| data.epoch == name.epoch);
        let is_before_update = name.to_string().contains("before-update-");
        let writes =
            self.host.runs.get(&id).is_some_and(|it| it.alive && it.pause != Some(Pause::Complete));
        unless(is_allowed, "takes the final snapshot of a running grain")
            .or(unless(
                !(is_before_update && writes),
                "takes the snapshot for an undo while the grain writes",
            ))
            .or(unless(has_same_epoch, "names a snapshot after the wrong epoch"))
    }

    fn check_promote(self, id: GrainId, epoch: Epoch) -> Option<&'static str> {
        let Some(grain) = self.owned(id, epoch) else {
            return Some("promotes a dataset in an epoch that it does not own");
        };
        let present_epoch =
            grain.epoch_history.last().filter(|owner_epoch| owner_epoch.epoch == epoch);
        let base = present_epoch.and_then(|owner_epoch| owner_epoch.base.as_ref());
        let copy = self.data(id).filter(|data| data.role == DatasetRole::Standby);
        let contains = |data: &DataFacts, base: &Snapshot| {
            data.snapshots.iter().any(|it| it.guid == base.guid)
        };
        // The grain can already run in this epoch on this dataset.
        let has_same_epoch = self.data(id).is_some_and(|data| data.epoch == epoch);
        let lacks_base = copy.zip(base).is_some_and(|(copy, base)| !contains(copy, base));
        let is_outdated_head = self.data(id).is_some_and(|data| data.role == DatasetRole::Owner);
        unless(
            !is_outdated_head || has_same_epoch || base.is_none(),
            "promotes the outdated dataset of an earlier epoch",
        )
        .or(unless(!lacks_base, "promotes a copy without the snapshot that the leader has chosen"))
        .or(unless(
            self.is_stopped(id) || has_same_epoch,
            "promotes the dataset of a running grain",
        ))
    }

    fn check_destroy(self, id: GrainId) -> Option<&'static str> {
        let known = self.cluster.grains.get(&id);
        let is_assigned = known.is_some_and(|grain| grain.receives(self.local_node));
        let owned = known.is_some_and(|grain| grain.owner == Some(self.local_node));
        let unknown = known.is_none() && !self.cluster.purged.contains(&id);
        unless(!is_assigned, "destroys a copy that it must keep")
            .or(unless(!owned, "destroys the dataset of a grain that it owns"))
            .or(unless(!unknown, "destroys the dataset of a grain that is unknown to the cluster"))
            .or(unless(!self.is_running(id), "destroys the dataset of a running grain"))
    }

    fn check_send(self, id: GrainId, node: NodeId) -> Option<&'static str> {
        let Some(grain) = self.cluster.grains.get(&id) else {
            return Some("sends a grain that is unknown to the cluster");
        };
        unless(grain.owner == Some(self.local_node), "sends a grain that it does not own")
            .or(unless(
                self.head(id, grain.epoch).is_some(),
                "sends a dataset that does not belong to the present epoch",
            ))
            .or(unless(grain.receives(node), "sends a grain to a node that must not have a copy"))
    }

    fn check_deadline(self, deadline: BootTime) -> Option<&'static str> {
        let ends = self.lease_ends();
        unless(
            ends.is_some_and(|ends| deadline <= ends),
            "sets a deadline after the end of the lease",
        )
    }

    fn check_start(
        self,
        id: GrainId,
        epoch: Epoch,
        deadline: Option<BootTime>,
    ) -> Option<&'static str> {
        let Some(grain) = self.owned(id, epoch) else {
            return Some("starts a grain that it does not own");
        };
        let stage_allows = match grain.stage {
            Stage::Stable | Stage::PreCopy { .. } | Stage::Starting { .. } => true,
            Stage::Unplaced
            | Stage::Quiescing { .. }
            | Stage::Released { .. }
            | Stage::Restarting { .. }
            | Stage::Restoring { .. }
            | Stage::Updating { .. }
            | Stage::Cloning { .. } => false,
        };
        let leased = deadline.map_or(!grain.armed, |deadline| {
            self.check_deadline(deadline).is_none() && self.lease_held()
        });
        unless(self.head(id, epoch).is_some(), "starts a grain without a promoted dataset")
            .or(unless(stage_allows, "starts a grain in a stage that does not allow it"))
            .or(unless(grain.should_run(), "starts a grain that should be stopped"))
            .or(unless(
                grain.epoch_rejection == EpochRejection::No,
                "starts a grain whose epoch it has rejected",
            ))
            .or(unless(leased, "starts a grain without a valid lease"))
            .or(unless(
                !self.host.busy.contains(&ActionLock::Dataset(id)),
                "starts a grain while its dataset is being changed",
            ))
    }

    fn check_report(self, command: &Command) -> Violation {
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other reports are checked by their epoch"
        )]
        match command {
            Command::OrphanCreated { grain, orphan_epoch, head, .. } => {
                let orphan = self.host.orphans.get(&(*grain, *orphan_epoch));
                let exists = orphan.is_some_and(|orphan| orphan.head.guid == head.guid);
                return unless(exists, "reports an orphan that does not exist")
                    .map(|it| (*grain, it));
            }
            Command::OrphanRemoved { grain, orphan_epoch, .. } => {
                let is_removed = !self.host.orphans.contains_key(&(*grain, *orphan_epoch));
                return unless(is_removed, "reports the removal of an orphan that still exists")
                    .map(|it| (*grain, it));
            }
            _ => (),
        }
        let (id, epoch) = epoch_of(command)?;
        let violation = match self.owned(id, epoch) {
            None => Some("reports about an epoch that it does not own"),
            Some(grain) => self.check_grain_report(grain, command),
        };
        violation.map(|violation| (id, violation))
    }

    fn check_grain_report(self, grain: &Grain, command: &Command) -> Option<&'static str> {
        let (id, epoch) = (grain.id, grain.epoch);
        let not_stopped =
            unless(self.is_stopped(id), "reports a grain as stopped that may still run");
        let run = self.host.runs.get(&id);
        let last = self.data(id).and_then(|data| data.snapshots.last());
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other reports are not checked here"
        )]
        match command {
            Command::DatasetCreated { .. } => {
                unless(self.head(id, epoch).is_some(), "reports a dataset that does not exist")
            }
            Command::GrainLeaseEnabled { .. } => {
                let disciplined = run.is_none_or(|run| !run.alive || run.armed);
                let busy = self.host.busy.contains(&ActionLock::Run(id));
                unless(
                    disciplined && !busy,
                    "reports the lease as enabled, but the grain may run without a deadline",
                )
                .or(unless(self.lease_held(), "reports the lease as enabled without a valid lease"))
            }
            Command::GrainStarted { .. } => {
                let is_true =
                    run.is_some_and(|run| run.alive && run.epoch == epoch && run.pause.is_none());
                unless(is_true, "reports a grain as started that does not run")
            }
            Command::GrainStopped { .. } => not_stopped,
            Command::GrainReleased { last: released, operation, .. } => {
                let newest = last.is_some_and(|last| last == released);
                let is_final = released.name.purpose == Purpose::Final(*operation);
                not_stopped
                    .or(unless(
                        newest && is_final,
                        "releases a grain with another snapshot than the final one",
                    ))
                    .or(unless(
                        self.has_no_new_writes(id),
                        "releases a grain that may have writes since its final snapshot",
                    ))
            }
            Command::SnapshotTaken { snapshot, .. } => {
                let has = self.data(id).is_some_and(|data| data.snapshots.contains(snapshot));
                unless(has, "reports a snapshot that does not exist")
            }
            Command::GrainRestored { operation, .. } => {
                let is_true = self.data(id).is_some_and(|data| data.restored == Some(*operation));
                unless(is_true, "reports a restore that it has not completed")
            }
            Command::EpochRejected { verified: true, .. } => not_stopped.or(unless(
                grain.epoch_rejection != EpochRejection::No,
                "confirms the rejection of an epoch that it has not rejected yet",
            )),
            _ => None,
        }
    }

    /// Returns a running grain that the node should stop but does not stop.
    pub fn missing_stop(self, actions: &[HostAction]) -> Violation {
        for (id, run) in self.host.runs.iter().filter(|(_, run)| run.alive) {
            let lock = ActionLock::Run(*id);
            let paused = self.host.failed.get(&lock).is_some_and(|it| self.now.boot < it.retry_at);
            let mut stops = actions.iter();
            let stops = stops.any(|it| matches!(it, HostAction::Stop { grain, .. } if grain == id));
            if stops || paused || self.host.busy.contains(&lock) {
                continue;
            }
            let Some(grain) = self.owned(*id, run.epoch) else {
                return Some((*id, "keeps a grain running that it does not own"));
            };
            let must_stop = match grain.stage {
                // The owner may first bring the copy on the target up to date.
                Stage::Quiescing { to, .. } => {
                    let work = [ActionLock::Copy(*id, to), ActionLock::Snapshots(*id)];
                    let mut locks =
                        self.host.busy.iter().copied().chain(actions.iter().map(HostAction::lock));
                    !locks.any(|lock| work.contains(&lock))
                }
                Stage::Updating { .. } => {
                    let pauses = |it: &HostAction| matches!(it, HostAction::Pause { grain, .. } if grain == id);
                    run.pause != Some(Pause::Complete) && !actions.iter().any(pauses)
                }
                Stage::Released { .. } | Stage::Restarting { .. } | Stage::Restoring { .. } => true,
                Stage::Unplaced
                | Stage::Stable
                | Stage::PreCopy { .. }
                | Stage::Starting { .. }
                | Stage::Cloning { .. } => false,
            };
            let lease_expired =
                grain.armed && self.host.lease.granted.is_some() && !self.lease_held();
            let must_stop =
                must_stop || grain.epoch_rejection != EpochRejection::No || !grain.should_run();
            let violation = unless(!must_stop, "keeps a grain running that should stop")
                .or(unless(!lease_expired, "keeps a grain running after its lease has expired"))
                .or(unless(
                    self.head(*id, run.epoch).is_some(),
                    "keeps a grain running without a promoted dataset",
                ));
            if let Some(violation) = violation {
                return Some((*id, violation));
            }
        }
        None
    }
}

impl Sim {
    /// Checks the actions that a machine is about to begin.
    pub(super) fn judge_actions(&mut self, at: usize, host: &HostFacts, actions: &[HostAction]) {
        let machine = &self.machines[at];
        let now = machine.now(self.now);
        let input = PlanInput { local_node: machine.id, cluster: &machine.cluster, host, now };
        let restores = actions.iter().find_map(|action| match action {
            HostAction::Restore { grain, .. } if machine.instances.contains_key(grain) => {
                Some((*grain, "restores a running grain"))
            }
            _ => None,
        });
        let violation = actions.iter().find_map(|action| input.violation(action));
        let violation = violation.or(restores).or_else(|| input.missing_stop(actions));
        if let Some((grain, description)) = violation {
            let (node, name) = (machine.name.clone(), self.name(grain));
            self.report_violation(format!("node {node} {description}: grain {name}"));
        }
    }
}
