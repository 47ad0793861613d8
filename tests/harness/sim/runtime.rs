//! Simulates the runtime and the reports to the cluster, which are the actions of `plan_node` that do not concern data.

use std::collections::BTreeSet;

use scrap_decide::node::{HostAction, RunFacts, StopReason, may_mount_volumes, start_deadline};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::time::BootTime;

use super::execute::Effect;
use super::machine::{RunningAction, SimInstance};
use super::updates::SimVersion;
use super::{NoLeader, Sim};

impl Sim {
    pub(super) fn apply_run_action(&mut self, at: usize, action: &HostAction) -> Effect {
        let now = self.machines[at].now(self.now);
        match action {
            HostAction::Start { grain, epoch, deadline } => {
                self.start_instance(at, *grain, *epoch, *deadline)
            }
            HostAction::Stop { grain, why, .. } => {
                self.stop_instance(at, *grain, *why);
                Ok(())
            }
            HostAction::Pause { grain, .. } | HostAction::Resume { grain, .. } => {
                // The supervisor refuses some changes: here, those in every fifth second.
                if (self.now / 1000).is_multiple_of(5)
                    || !self.machines[at].instances.contains_key(grain)
                {
                    self.stop_instance(at, *grain, StopReason::Restarts);
                } else {
                    self.set_paused(at, *grain, matches!(action, HostAction::Pause { .. }));
                }
                Ok(())
            }
            HostAction::RestartService { grain, service } => {
                self.restart_service(at, *grain, service);
                Ok(())
            }
            HostAction::Arm { grain, deadline } => {
                self.check_deadline(at, Some(*deadline))?;
                let machine = &mut self.machines[at];
                if let (Some(instance), Some(run)) =
                    (machine.instances.get_mut(grain), machine.runs.get_mut(grain))
                {
                    instance.deadline = Some(*deadline);
                    run.armed = true;
                }
                Ok(())
            }
            HostAction::Disarm { grain } => {
                let machine = &mut self.machines[at];
                if let (Some(instance), Some(run)) =
                    (machine.instances.get_mut(grain), machine.runs.get_mut(grain))
                {
                    // An instance whose deadline has passed stays dead.
                    if instance.deadline.is_some_and(|held| held > now.boot) {
                        instance.deadline = None;
                        run.armed = false;
                    }
                }
                Ok(())
            }
            HostAction::SetLimits { grain, limits } => {
                if let Some(run) = self.machines[at].runs.get_mut(grain) {
                    run.limits = Some(*limits);
                }
                Ok(())
            }
            HostAction::ExtendDeadlines { deadline } => {
                let machine = &mut self.machines[at];
                for instance in machine.instances.values_mut() {
                    if let Some(known) = instance.deadline.as_mut().filter(|it| **it > now.boot) {
                        *known = (*known).max(*deadline);
                    }
                }
                machine.extended = Some(*deadline);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn stop_instance(&mut self, at: usize, grain: GrainId, why: StopReason) {
        let now = self.machines[at].now(self.now);
        let machine = &mut self.machines[at];
        let was_running = machine.instances.remove(&grain).is_some();
        if let Some(run) = machine.runs.get_mut(&grain) {
            run.alive = false;
            run.up = false;
            run.stopped.get_or_insert(now.boot);
            let unhealthy = why == StopReason::Unhealthy;
            run.unhealthy_restarts =
                if unhealthy && was_running { run.unhealthy_restarts + 1 } else { 0 };
            if !unhealthy {
                run.restarted_services.clear();
            }
        }
        if was_running {
            self.log_grain_event(at, grain, "is stopped");
        }
    }

    /// Starts an instance of a grain, unless its deadline does not allow it.
    fn start_instance(
        &mut self,
        at: usize,
        grain: GrainId,
        epoch: Epoch,
        deadline: Option<BootTime>,
    ) -> Effect {
        let machine = &self.machines[at];
        let (now, host) = (machine.now(self.now), machine.host_facts(&self.sizes));
        // As the daemon does, because the lease and the spec can be newer than the plan.
        let current = start_deadline(machine.id, &machine.cluster, &host, now, (grain, epoch));
        let deadline = deadline.map(|planned| current.unwrap_or(planned));
        self.check_deadline(at, deadline)?;
        let shares =
            machine.cluster.grains.get(&grain).filter(|it| !it.spec.program().volumes.is_empty());
        if shares.is_some_and(|it| !may_mount_volumes(machine.id, &machine.cluster, &host, now, it))
        {
            return Err("a volume is not available".to_owned());
        }
        let machine = &mut self.machines[at];
        let known = machine.cluster.grains.get(&grain);
        let version = known.map(|it| SimVersion::of(&it.spec)).unwrap_or_default();
        let volumes =
            known.into_iter().flat_map(|it| super::volumes::mounted(&machine.cluster, it));
        let volumes: Vec<_> = volumes.map(|it| it.id).collect();
        machine.instances.insert(
            grain,
            SimInstance { epoch, deadline, started: now.wall, version, volumes, is_paused: false },
        );
        let previous = machine.runs.remove(&grain).unwrap_or_default();
        let run = RunFacts {
            epoch,
            alive: true,
            up: true,
            armed: deadline.is_some(),
            limits: known.and_then(|grain| grain.spec.limits()),
            since: now.boot,
            unhealthy_restarts: previous.unhealthy_restarts,
            restarted_services: previous.restarted_services,
            ..RunFacts::default()
        };
        machine.runs.insert(grain, run);
        self.judge_start(at, grain, epoch);
        self.judge_version(at, grain, version);
        self.check_health(at);
        Ok(())
    }

    /// Checks whether a keeper may start or arm anything with this deadline: not after the deadline, and not after the
    /// guard has closed the registration.
    fn check_deadline(&self, at: usize, deadline: Option<BootTime>) -> Effect {
        let machine = &self.machines[at];
        if deadline.is_some_and(|deadline| deadline <= machine.clock.read(self.now)) {
            return Err("the deadline has passed".to_owned());
        }
        if deadline.is_some() && machine.guard_state.is_closed() {
            return Err("the guard has closed the registration of this node".to_owned());
        }
        Ok(())
    }

    /// Logs an event of a grain on a machine.
    pub(super) fn log_grain_event(&mut self, at: usize, grain: GrainId, event: &str) {
        let source = format!("{}/host", self.machines[at].name);
        let name = self.name(grain);
        self.log_line(&source, &format!("{name} {event}"));
    }

    /// Proposes a report. The action ends when this node has applied the committed entry.
    pub(super) fn report(&mut self, at: usize, command: Command) -> Effect {
        let source = format!("{}/node", self.machines[at].name);
        let reported = HostAction::Report { command: Box::new(command.clone()) };
        match self.submit(at, command) {
            Err(NoLeader) => Err("no leader responded".to_owned()),
            Ok(applied) => {
                self.log_events(&source, &applied.events);
                // A refusal means that the state has changed. The next round plans with the new state, once this node
                // has applied it.
                let index = self.committed.index;
                let started = self.machines[at].now(self.now);
                let end = self.now;
                let (awaits, copies) = (Some(index), BTreeSet::new());
                let running =
                    RunningAction { action: reported, started, end, awaits, new_writes: 0, copies };
                self.machines[at].running_actions.push(running);
                Ok(())
            }
        }
    }
}
