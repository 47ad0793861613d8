//! Simulates shared volumes and a USB device, and checks that no volume has writers on two nodes. Does not use the code
//! that forms groups.

use anyhow::{Context as _, Result};
use scrap_decide::node::{DatasetRole, HostAction};
use scrap_decide::state::cluster::{Cluster, Grain, Stage};
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::{DeviceKind, NodeDevice, NodeOffer};
use scrap_schema::operation::Work;
use scrap_schema::spec::{DeviceSource, FoundChild, GrainDevice, Template, UsbId, VolumeMount};

use super::Sim;
use super::machine::SimMachine;

const STICK: UsbId = UsbId { vendor: 0x1a86, product: 0x55d4, serial: None };

pub(super) fn mount(volume: &Name, template: &Template) -> VolumeMount {
    VolumeMount {
        name: Some(volume.clone()),
        path: template.is_isolated().then(|| format!("/{volume}")),
        ..VolumeMount::default()
    }
}

/// Returns the volumes that a grain gets at its start.
pub(super) fn mounted<'a>(
    cluster: &'a Cluster,
    grain: &'a Grain,
) -> impl Iterator<Item = &'a Grain> {
    let named = grain.spec.volume_names().filter_map(|name| cluster.grain_named(name));
    named.flat_map(|it| {
        it.children.iter().filter_map(|it| cluster.grain_named(&it.name)).chain([it])
    })
}

pub(super) fn stick() -> GrainDevice {
    GrainDevice { source: DeviceSource::Usb(STICK), path: None, optional: false }
}

/// Returns the assignments that an entry makes: its own, and those of the grains that migrate with its grain.
pub(super) fn assignments(before: &Cluster, after: &Cluster, command: &Command) -> Vec<Command> {
    let Command::AssignGrain { grain: lead, cause, .. } = command else { return Vec::new() };
    let others = before.grains.values().filter(|it| it.id != *lead).filter_map(|old| {
        let new = after.grains.get(&old.id).filter(|new| new.epoch != old.epoch)?;
        let mut other = command.clone();
        if let Command::AssignGrain { grain, to, base, .. } = &mut other {
            let last = if let Stage::Released { last, .. } = &old.stage {
                Some(last.clone())
            } else {
                None
            };
            (*grain, *to, *base) =
                (old.id, new.owner?, last.filter(|_| matches!(cause, AssignCause::Migrate { .. })));
        }
        Some(other)
    });
    others.chain([command.clone()]).collect()
}

/// Returns the work of the operations on a grain, and on those that can be in its group.
pub(super) fn work_on<'a>(
    cluster: &'a Cluster,
    grain: &'a Grain,
) -> impl Iterator<Item = &'a Work> {
    let is_member =
        |it: &&Grain| it.id == grain.id || it.owner == grain.owner && it.shares() && grain.shares();
    cluster
        .grains
        .values()
        .filter(is_member)
        .filter_map(|it| Some(&cluster.operations.get(&it.operation?)?.work))
}

impl SimMachine {
    /// Returns whether a process on this machine can write to the data of a grain or a volume.
    pub(super) fn writes_to(&self, id: GrainId) -> bool {
        self.up && self.instances.iter().any(|(grain, it)| *grain == id || it.volumes.contains(&id))
    }
}

impl Sim {
    /// Runs a command if it is about volumes or the device. Returns `false` for all other commands.
    pub(super) fn run_volume_command(&mut self, parts: &[&str]) -> Result<bool> {
        match parts {
            [verb @ ("mount" | "unmount"), grain, volume] => {
                let volume: Name = volume.parse()?;
                self.change_spec(grain, |spec| {
                    let added = (*verb == "mount").then(|| mount(&volume, &spec.template()));
                    let Some(program) = spec.program_mut() else { return };
                    program.volumes.retain(|it| it.source() != volume.as_str());
                    program.volumes.extend(added);
                })?;
            }
            ["plug", node] => self.plug(Some(&node.parse()?)),
            ["unplug"] => self.plug(None),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reports a child of the dataset that a new volume adopts.
    pub(super) fn adopt_child(&mut self, volume: &Name) -> Result<()> {
        let grain = self.committed.grain_named(volume).context("the volume was not created")?.id;
        let children =
            vec![FoundChild { dataset: "kids".to_owned(), path: Some("kids".to_owned()) }];
        self.request(Command::AdoptChildren { grain, children });
        let child = self
            .committed
            .children_of(&self.committed.grains[&grain])
            .next()
            .context("the child was not created")?
            .id;
        self.names.insert(child, format!("{volume}-kids"));
        self.sizes.insert(child, self.sizes[&grain]);
        Ok(())
    }

    /// Moves the only USB device to a node. Nodes that are not online cannot report that they have lost it.
    pub(super) fn plug(&mut self, into: Option<&Name>) {
        let (kind, files) = (DeviceKind::Serial, vec!["/dev/ttyUSB0".to_owned()]);
        let stick = NodeDevice {
            kind,
            files,
            usb: Some(STICK),
            name: None,
            description: String::new(),
            refused: None,
        };
        for node in self.committed.nodes.clone().values().filter(|it| it.liveness.is_online()) {
            let devices = Vec::from_iter((Some(&node.name) == into).then(|| stick.clone()));
            let offer = NodeOffer { devices, ..NodeOffer::default() };
            if offer != node.offer {
                self.request(Command::OfferChanged { node: node.id, offer });
            }
        }
    }

    /// Checks that the writers of each volume are on one node, which has its writable dataset.
    pub(super) fn judge_volumes(&mut self) {
        let mut violations = Vec::new();
        for machine in self.machines.iter().filter(|it| it.up) {
            for volume in machine.instances.values().flat_map(|it| &it.volumes) {
                let (name, node) = (self.name(*volume), &machine.name);
                if let Some(other) =
                    self.machines.iter().find(|it| it.name != *node && it.writes_to(*volume))
                {
                    violations.push(format!(
                        "volume {name} has writers on nodes {node} and {}",
                        other.name
                    ));
                }
                if machine.datasets.get(volume).is_none_or(|it| it.role != DatasetRole::Owner) {
                    violations.push(format!("volume {name} is mounted on node {node}, which has no writable dataset of it"));
                }
            }
        }
        violations.into_iter().for_each(|violation| self.report_violation(violation));
    }

    /// Checks that an action does not replace the files of a mounted volume.
    pub(super) fn judge_volume_action(&mut self, at: usize, action: &HostAction) {
        let (HostAction::Restore { grain, .. }
        | HostAction::LoadBackup { grain, .. }
        | HostAction::RestoreOrphan { grain, .. }) = action
        else {
            return;
        };
        if self.machines[at].instances.values().any(|it| it.volumes.contains(grain)) {
            self.report_violation(format!(
                "the files of volume {} are replaced while it is mounted",
                self.name(*grain)
            ));
        }
    }
}
