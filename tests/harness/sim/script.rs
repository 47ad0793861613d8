//! Parses and runs scripts of scenarios. Each line is a command: `at SECONDS COMMAND`. Nodes and grains are given by
//! their names.

use anyhow::{Context, Result, bail};
use scrap_decide::node::DatasetRole;
use scrap_decide::replication::snapshot_choice::choose;
use scrap_decide::state::cluster::{Grain, OrphanKey};
use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::node::ChildDatasets;
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::{GrainSpec, Labels};
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Preset;
use scrap_schema::unit::{Bytes, Span};

use super::Sim;
use super::machine::wall;
use super::script_words::{failing_service, is_on, name, setting};

/// One line of a script.
#[derive(Debug, Clone)]
pub struct ScriptCommand {
    /// Time in milliseconds since the log began.
    pub at_ms: u64,
    /// The command.
    pub text: String,
}

/// Commands in order of time, and the end of the scenario.
#[derive(Debug, Clone, Default)]
pub struct Script {
    /// The commands.
    pub commands: Vec<ScriptCommand>,
    /// End of the scenario in seconds.
    pub end: u64,
}

impl Script {
    /// Parses a script.
    ///
    /// # Errors
    /// A line is not valid.
    pub fn parse(text: &str) -> Result<Self> {
        let mut script = Self::default();
        for line in text.lines().map(str::trim) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            match line.split_once(' ').context("a line is `at SECONDS COMMAND` or `end SECONDS`")? {
                ("end", seconds) => {
                    script.end = seconds.parse().context("expected `end SECONDS`")?
                }
                ("at", rest) => {
                    let (seconds, text) =
                        rest.trim().split_once(' ').context("expected `at SECONDS COMMAND`")?;
                    let seconds: f64 = seconds.parse().with_context(|| format!("`{line}`"))?;
                    let at_ms = std::time::Duration::from_secs_f64(seconds).as_millis();
                    let (at_ms, text) = (u64::try_from(at_ms)?, text.trim().to_owned());
                    script.commands.push(ScriptCommand { at_ms, text });
                }
                (other, _) => bail!("`{other}` is neither `at` nor `end`"),
            }
        }
        script.commands.sort_by_key(|command| command.at_ms);
        if script.end == 0 {
            bail!("the script has no line `end SECONDS`");
        }
        Ok(script)
    }
}

/// Returns the spec for a clone or a fork.
fn started(spec: &GrainSpec) -> GrainSpec {
    let mut spec = spec.clone();
    spec.program_mut().into_iter().for_each(|it| (it.running, it.devices) = (true, Vec::new()));
    spec
}

impl Sim {
    /// Runs a script to its end.
    ///
    /// # Errors
    /// A line is not valid, or names something that does not exist.
    pub fn play(&mut self, script: &Script) -> Result<()> {
        for command in &script.commands {
            self.run_until(command.at_ms);
            self.log_line("script", &command.text);
            self.run_command(&command.text).with_context(|| format!("`{}`", command.text))?;
        }
        self.run_until(script.end * 1000);
        Ok(())
    }

    /// Runs a command if another module has it.
    fn run_command_of_topic(&mut self, parts: &[&str]) -> Result<bool> {
        Ok(self.run_fault_command(parts)?
            || self.run_name_command(parts)?
            || self.run_zone_command(parts)?
            || self.run_volume_command(parts)?
            || self.run_battery_command(parts)?
            || self.run_backup_command(parts)?
            || self.run_update_command(parts)?)
    }

    /// Runs a command of a script, without its time.
    pub(super) fn run_command(&mut self, text: &str) -> Result<()> {
        let parts: Vec<&str> = text.split_whitespace().collect();
        if self.run_command_of_topic(&parts)? {
            return Ok(());
        }
        match parts.as_slice() {
            ["network", node, state] => {
                let at = self.machine_named(node)?;
                self.set_connected(at, is_on(state)?);
            }
            ["partition", ..] => {
                let groups = self.machine_groups(text.trim_start_matches("partition"))?;
                self.partition(&groups);
            }
            ["heal"] => self.heal(),
            ["kill", node] => {
                let at = self.machine_named(node)?;
                self.kill(at);
            }
            ["kill-daemon", node] => {
                let at = self.machine_named(node)?;
                self.kill_daemon(at);
            }
            ["start", node] => {
                let at = self.machine_named(node)?;
                self.start(at);
            }
            ["shutdown", node] => {
                let at = self.machine_named(node)?;
                self.shut_down(at);
            }
            ["join", node] => {
                let at = self.machine_named(node)?;
                self.join(at)?;
            }
            ["elect", node] => {
                let at = self.machine_named(node)?;
                // Only a voter can win an election.
                if self.voters().contains(&at) && self.has_majority(at) {
                    self.make_leader(at);
                }
            }
            ["cut-streams", a, b, state] => {
                let (a, b, cut) = (self.machine_named(a)?, self.machine_named(b)?, is_on(state)?);
                self.set_stream_link(a, b, !cut);
            }
            ["clock", node, "drift", percent] => {
                let at = self.machine_named(node)?;
                let percent: i64 = percent.trim_end_matches('%').parse()?;
                self.set_drift(at, percent * 10_000);
            }
            ["log-streams", state] => self.log_all_streams = is_on(state)?,
            ["pool", node, state] => {
                let at = self.machine_named(node)?;
                self.machines[at].pool = serde_json::from_value((*state).into())?;
            }
            ["import", template, node] => self.import(&name(template)?, &name(node)?)?,
            ["disk", node, used] => {
                let at = self.machine_named(node)?;
                let used: Bytes = used.parse()?;
                self.machines[at].foreign_disk = used.0;
            }
            _ => return self.run_grain_command(&parts),
        }
        Ok(())
    }

    /// Parses groups of machines: `a,b | c`.
    fn machine_groups(&self, text: &str) -> Result<Vec<Vec<usize>>> {
        let group = |names: &str| -> Result<Vec<usize>> {
            names.split(',').map(|name| self.machine_named(name.trim())).collect()
        };
        text.split('|').map(group).collect()
    }

    /// Runs a command for grains, the lease, or confirmations of the operator.
    fn run_grain_command(&mut self, parts: &[&str]) -> Result<()> {
        match parts {
            ["create", name, rest @ ..] => self.create(&name.parse()?, &setting(rest)?),
            ["slow-stop", grain, time] => {
                let (grain, time): (GrainId, Span) = (self.grain(grain)?, time.parse()?);
                self.slow_stops.insert(grain, time.ms());
            }
            ["never-ready", grain, "on", node, rest @ ..] => {
                let (grain, at) = (self.grain(grain)?, self.machine_named(node)?);
                match rest {
                    ["no", "more"] => drop(self.machines[at].never_ready.remove(&grain)),
                    _ => drop(self.machines[at].never_ready.insert(grain)),
                }
            }
            ["fail-health", grain, "on", node, rest @ ..] => {
                let (grain, at) = (self.grain(grain)?, self.machine_named(node)?);
                match rest {
                    ["no", "more"] => drop(self.machines[at].failing_health.remove(&grain)),
                    _ => self.fail_health(at, grain, failing_service(rest)?),
                }
            }
            ["disarm", rest @ ..] => {
                let (mut node, mut until) = (None, None);
                for word in rest {
                    match word.strip_prefix("for=") {
                        Some(span) => until = Some(wall(self.now) + span.parse::<Span>()?),
                        None => node = Some(self.node_id(word)?),
                    }
                }
                self.request(Command::Disarm { node, until, by: "kim@desk".to_owned() });
            }
            ["arm", rest @ ..] => {
                let node = rest.first().map(|node| self.node_id(node)).transpose()?;
                self.request(Command::Arm { node, by: Some("kim@desk".to_owned()) });
            }
            ["confirm-off", node] => {
                let node = self.node_id(node)?;
                // The operator looks at the machine before she confirms it.
                let online = self.committed.nodes[&node].liveness.is_online();
                if !online && self.machine_of(node).is_some_and(|at| self.machines[at].up) {
                    bail!("the machine is on");
                }
                let boot =
                    self.committed.nodes[&node].boot.context("the node has never registered")?;
                let (until, by) = (wall(self.now), "kim@desk".to_owned());
                let by = ConfirmedBy::Person { by };
                self.request(Command::ConfirmNodeOff { node, boot, until, by });
            }
            ["remove", grain] => {
                let (grain, keep_until) = (self.grain(grain)?, wall(self.now + 3_600_000));
                self.request(Command::TrashGrain { grain, if_index: None, keep_until });
            }
            ["purge", name] => {
                let grain = self.trashed(name)?;
                self.request(Command::PurgeGrain { grain, if_index: None });
            }
            ["undelete", name] => {
                let grain = self.trashed(name)?;
                self.request(Command::UndeleteGrain { grain });
            }
            _ => return self.run_change_command(parts),
        }
        Ok(())
    }

    /// Runs a command that changes settings of nodes or grains, or cancels an operation.
    fn run_change_command(&mut self, parts: &[&str]) -> Result<()> {
        match parts {
            ["cordon", node] => self.cordon(node, true)?,
            ["timing", preset] => {
                self.request(Command::ChangeTiming { timing: preset.parse::<Preset>()?.timing() });
            }
            ["voter-is-off", node] => self.confirm_voter_off(self.machine_named(node)?)?,
            ["uncordon", node] => self.cordon(node, false)?,
            ["undrain", node] => {
                let node = self.node_id(node)?;
                self.request(Command::UndrainNode { node });
            }
            ["policy", grain, policy] => {
                let name: Name = policy.parse()?;
                self.change_spec(grain, |spec| spec.policy = name)?;
            }
            ["memory", grain, memory] => {
                let memory: Bytes = memory.parse()?;
                self.change_spec(grain, |spec| spec.resources.memory = memory)?;
            }
            ["env", grain, variable] => {
                let (key, value) = variable.split_once('=').context("expected KEY=VALUE")?;
                self.change_spec(grain, |spec| {
                    let Some(program) = spec.program_mut() else { return };
                    program.env.insert(key.to_owned(), value.to_owned());
                })?;
            }
            ["maintenance", grain, end] => {
                let span = end.strip_prefix("for=").map(str::parse::<Span>).transpose()?;
                let until = span.map(|span| wall(self.now) + span);
                let (grain, by) = (self.grain(grain)?, Some("kim@desk".to_owned()));
                self.request(Command::SetMaintenance { grain, until, by });
            }
            ["copies", grain, nodes] => {
                let (id, nodes) = (self.grain(grain)?, nodes.split(','));
                let standbys: Result<_> = nodes.map(|node| self.node_id(node)).collect();
                let epoch = self.committed.grains[&id].epoch;
                self.request(Command::SetStandbys { grain: id, epoch, standbys: standbys? });
            }
            ["child-dataset", grain, "on", node, size] => {
                let (grain, node) = (self.grain(grain)?, self.node_id(node)?);
                let used: Bytes = size.parse()?;
                let names = vec!["tank/scrap/grains/web/db".to_owned()];
                let datasets = (used > Bytes(0)).then_some(ChildDatasets { names, used });
                self.request(Command::ChildDatasetsFound { grain, node, datasets });
            }
            ["cancel", target] => {
                let of = |operation: &&scrap_schema::operation::Operation| {
                    operation.target.as_str() == *target && !operation.state.is_final()
                };
                let operation = self.committed.operations.values().find(of);
                if let Some(operation) = operation.map(|operation| operation.id) {
                    self.request(Command::CancelOperation { operation });
                }
            }
            _ => return self.run_operation_command(parts),
        }
        Ok(())
    }

    /// Runs a command that starts an operation.
    fn run_operation_command(&mut self, parts: &[&str]) -> Result<()> {
        let mut definition = None;
        let work = match parts {
            ["migrate", grain] => Work::Migrate { grain: self.grain(grain)?, to: None },
            ["migrate", grain, "to", node] => {
                Work::Migrate { grain: self.grain(grain)?, to: Some(self.node_id(node)?) }
            }
            ["drain", node] => Work::Drain { node: self.node_id(node)? },
            ["stop", grain] => Work::Stop { grain: self.grain(grain)? },
            ["run", grain] => Work::Start { grain: self.grain(grain)? },
            ["restart", grain] => Work::Restart { grain: self.grain(grain)? },
            ["failover", grain, rest @ ..] => {
                let (mut accept_loss, mut owner_is_off, mut to) = (None, false, None);
                for word in rest {
                    match word.split_once('=') {
                        Some(("accept-loss", span)) => accept_loss = Some(span.parse()?),
                        Some(("to", node)) => to = Some(self.node_id(node)?),
                        _ if *word == "owner-is-off" => owner_is_off = true,
                        _ => bail!("unknown option `{word}` of a failover"),
                    }
                }
                Work::Failover { grain: self.grain(grain)?, to, accept_loss, owner_is_off }
            }
            ["snapshot", grain, snapshot] => {
                Work::Snapshot { grain: self.grain(grain)?, name: snapshot.parse()? }
            }
            ["restore", grain, snapshot] => {
                let id = self.grain(grain)?;
                Work::Restore {
                    grain: id,
                    snapshot: self.user_snapshot(id, snapshot)?,
                    is_undo: false,
                }
            }
            ["restore", grain, "until", seconds] => {
                let id = self.grain(grain)?;
                let snapshot = self.newest_snapshot(id, wall(seconds.parse::<u64>()? * 1000))?;
                Work::Restore { grain: id, snapshot, is_undo: false }
            }
            ["clone", from, to] => {
                let from = self.grain(from)?;
                let grain = GrainId(self.next_id());
                let spec = started(&self.committed.grains[&from].spec);
                let (labels, annotations) = (Labels::new(), Labels::new());
                definition = Some(GrainDefinition { name: to.parse()?, labels, annotations, spec });
                Work::Clone { from, snapshot: None, grain, is_test: false }
            }
            _ => return self.run_orphan_command(parts),
        };
        let operation = OperationId(self.next_id());
        self.request(Command::StartOperation { operation, work, definition });
        Ok(())
    }

    /// Returns the newest snapshot that the owner of a grain took until then, as the API finds it.
    fn newest_snapshot(&self, grain: GrainId, until: Timestamp) -> Result<Guid> {
        let owner = self.committed.grains[&grain].owner.context("the grain has no owner")?;
        let at = self.machine_of(owner).context("no such machine")?;
        let data = self.machines[at].datasets.get(&grain).context("the owner has no data")?;
        let all: Vec<Snapshot> = data.snapshots.iter().map(|it| it.metadata.clone()).collect();
        let Ok(newest) = choose(&all, &until.to_string()) else {
            bail!("no snapshot is old enough")
        };
        Ok(newest.guid)
    }

    /// Runs a command for an orphan.
    fn run_orphan_command(&mut self, parts: &[&str]) -> Result<()> {
        let mut definition = None;
        let work = match parts {
            ["promote", orphan] => {
                let key = self.orphan(orphan)?;
                Work::Promote { grain: key.grain, epoch: key.epoch, node: key.node }
            }
            ["discard", orphan] => {
                let key = self.orphan(orphan)?;
                Work::Discard { of: key.grain, epoch: key.epoch, node: key.node, by: None }
            }
            ["fork", orphan, to] => {
                let key = self.orphan(orphan)?;
                let grain = GrainId(self.next_id());
                let (of, orphan) =
                    (&self.committed.grains[&key.grain], self.committed.orphans.get(&key));
                let spec =
                    started(&orphan.map_or_else(|| of.spec.clone(), |it| of.spec_for_orphan(it)));
                let (labels, annotations) = (Labels::new(), Labels::new());
                definition = Some(GrainDefinition { name: to.parse()?, labels, annotations, spec });
                Work::Fork { grain, of: key.grain, epoch: key.epoch, node: key.node }
            }
            ["orphan", grain, action] => {
                let of = self.grain(grain)?;
                let mut orphans = self.committed.orphans.values().map(|orphan| orphan.key);
                let key = orphans.find(|key| key.grain == of).context("the grain has no orphan")?;
                let node = self.committed.node_name(key.node);
                let orphan = format!("{grain}.{}@{node}", key.epoch);
                return match *action {
                    "fork" => self.run_orphan_command(&["fork", &orphan, &format!("{grain}-2")]),
                    word => self.run_orphan_command(&[word, &orphan]),
                };
            }
            _ => bail!("unknown command"),
        };
        let operation = OperationId(self.next_id());
        self.request(Command::StartOperation { operation, work, definition });
        Ok(())
    }

    /// Changes the spec of a grain.
    pub(super) fn change_spec(
        &mut self,
        grain: &str,
        change: impl FnOnce(&mut GrainSpec),
    ) -> Result<()> {
        let id = self.grain(grain)?;
        let Grain { labels, annotations, mut spec, .. } = self.committed.grains[&id].clone();
        change(&mut spec);
        self.request(Command::UpdateGrain { grain: id, if_index: None, labels, annotations, spec });
        Ok(())
    }

    fn cordon(&mut self, node: &str, cordoned: bool) -> Result<()> {
        let node = self.node_id(node)?;
        self.request(Command::SetCordon { node, cordoned });
        Ok(())
    }

    pub(super) fn node_id(&self, text: &str) -> Result<NodeId> {
        self.node(&name(text)?)
    }

    pub(super) fn grain(&self, text: &str) -> Result<GrainId> {
        Ok(self
            .committed
            .grain_named(&name(text)?)
            .with_context(|| format!("no grain `{text}`"))?
            .id)
    }

    /// Parses `GRAIN.EPOCH@NODE`.
    fn orphan(&self, text: &str) -> Result<OrphanKey> {
        let (rest, node) = text.split_once('@').context("expected GRAIN.EPOCH@NODE")?;
        let (grain, epoch) = rest.split_once('.').context("expected GRAIN.EPOCH@NODE")?;
        let (grain, epoch) = (self.grain(grain)?, Epoch(epoch.parse()?));
        Ok(OrphanKey { grain, epoch, node: self.node_id(node)? })
    }

    /// Returns a removed grain that is still in the trash.
    fn trashed(&self, text: &str) -> Result<GrainId> {
        let mut grains = self.committed.grains.values();
        let found =
            grains.find(|grain| grain.name.as_str() == text && grain.trashed_until.is_some());
        Ok(found.with_context(|| format!("no grain `{text}` in the trash"))?.id)
    }

    /// Describes which machines have data of each grain, for the end of a scenario.
    #[must_use]
    pub fn data_locations(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for grain in self.committed.grains.values() {
            let mut locations = Vec::new();
            for machine in &self.machines {
                let role = machine.datasets.get(&grain.id).map(|data| match data.role {
                    DatasetRole::Owner => "head",
                    DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => "copy",
                });
                let runs = machine.instances.contains_key(&grain.id).then_some("running");
                let orphans = machine.orphans.keys().filter(|(of, _)| *of == grain.id).count();
                let orphan = (orphans > 0).then_some("orphan");
                let roles: Vec<&str> = role.into_iter().chain(runs).chain(orphan).collect();
                if !roles.is_empty() {
                    locations.push(format!("{} {}", machine.name, roles.join("+")));
                }
            }
            let epoch = grain.epoch;
            if let Some(attached) = grain.attachment() {
                let v4 = attached.v4.into_iter().chain(attached.second.v4);
                locations.extend(v4.map(|address| format!("address {address}")));
            }
            if locations.is_empty() {
                locations.push("nowhere".to_owned());
            }
            lines.push(format!("{} epoch {epoch}: {}", grain.name, locations.join(", ")));
        }
        lines
    }
}
