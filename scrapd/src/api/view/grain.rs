//! The view of a grain. Pure.

use scrap_decide::explain::health::{
    ViewInput, conditions, device_views, grain_backups, grain_state, limits_error, outlook,
    route_views, sync_view, tunnel_view,
};
use scrap_decide::placement::stores_only;
use scrap_decide::state::cluster::{FailoverRecord, Grain, HealthRestart, Maintenance};
use scrap_schema::api::{
    CopyView, FailoverView, GrainStatus, GrainUsage, GrainView, HealthRestartView, KeptImageView,
    MaintenanceView, MetadataView, ResourcesView, UndoneView, UpdatesView, VolumeUser,
};
use scrap_schema::command::RestartTarget;
use scrap_schema::id::NodeId;
use scrap_schema::manifest::{API_VERSION, Manifest, ManifestKind, Metadata};
use scrap_schema::node::DataReport;
use scrap_schema::unit::{Bytes, Span};

use super::blocked::blocked;
use super::records::orphan;

/// Returns the view of a grain.
pub(crate) fn grain(input: &ViewInput<'_>, grain: &Grain) -> GrainView {
    GrainView {
        api_version: API_VERSION.to_owned(),
        kind: "Grain".to_owned(),
        metadata: MetadataView {
            id: Some(grain.id.to_string()),
            labels: grain.labels.clone(),
            annotations: grain.annotations.clone(),
            created: Some(grain.created),
            generation: Some(grain.generation),
            ..MetadataView::plain(&grain.name, grain.modified)
        },
        spec: grain.spec.clone(),
        status: status(input, grain),
    }
}

/// Returns the grains outside the trash that mount a volume.
fn users(input: &ViewInput<'_>, volume: &Grain) -> Vec<VolumeUser> {
    let user = |grain: &Grain| {
        let mount =
            grain.program().volumes.iter().find(|it| {
                input.cluster.with_children(&it.name).any(|name| *name == volume.name)
            })?;
        Some(VolumeUser { grain: grain.name.clone(), read_only: mount.read_only })
    };
    let users = input.cluster.users_of(volume).filter(|it| it.trashed_until.is_none());
    let mut users: Vec<VolumeUser> = users.filter_map(user).collect();
    users.sort_by(|one, other| one.grain.cmp(&other.grain));
    users
}

/// Returns the manifest of a grain.
pub(crate) fn grain_manifest(grain: &Grain) -> Manifest {
    Manifest {
        metadata: Metadata {
            name: grain.name.clone(),
            labels: grain.labels.clone(),
            annotations: grain.annotations.clone(),
        },
        kind: ManifestKind::Grain(grain.spec.clone()),
        line: 1,
    }
}

fn status(input: &ViewInput<'_>, grain: &Grain) -> GrainStatus {
    let state = grain_state(input, grain);
    let attached = grain.attachment();
    let orphans = input.cluster.orphans.values().filter(|orphan| orphan.key.grain == grain.id);
    let run = input.owner_report(grain).and_then(|report| report.run.as_ref());
    GrainStatus {
        state,
        node: grain.owner.and_then(|owner| input.node_name(owner)),
        moving_to: grain
            .moving_to()
            .filter(|to| Some(*to) != grain.owner)
            .and_then(|to| input.node_name(to)),
        epoch: grain.epoch,
        address: attached.and_then(|attached| attached.v4),
        address6: attached.and_then(|attached| attached.v6),
        second_address: attached.and_then(|attached| attached.second.v4),
        second_address6: attached.and_then(|attached| attached.second.v6),
        mac: attached.map(|attached| format_mac(attached.mac)),
        ids: grain.ids,
        conditions: conditions(input, grain, state),
        copies: copies(input, grain),
        lag_ms: input.best_lag(grain).map(Span::ms),
        sync: sync_view(input, grain),
        usage: usage(input, grain),
        resources: grain.spec.has_auto_size().then(|| ResourcesView {
            reserved: grain.reserved(),
            limits: input.cluster.allowed(grain),
        }),
        egress_drops: input.owner_report(grain).and_then(|report| report.egress_drops.clone()),
        routes: route_views(input, grain),
        tunnel: tunnel_view(input, grain),
        used_by: users(input, grain),
        children: grain.children.clone(),
        group: input
            .cluster
            .group_of(grain)
            .iter()
            .filter(|it| it.id != grain.id)
            .map(|it| it.name.clone())
            .collect(),
        devices: device_views(input.cluster, grain),
        outlook: outlook(input, grain),
        waiting: input.blocked_grain(grain).map(|held| blocked(input, held)),
        operation: grain.operation,
        snapshots: grain.snapshots.clone(),
        backups: grain_backups(input, grain),
        orphans: orphans.filter_map(|it| orphan(input, it)).collect(),
        last_failover: grain.last_failover.as_ref().and_then(|record| failover(input, record)),
        last_health_restart: grain.health_restart.as_ref().map(health_restart),
        last_node_restart: run.and_then(|run| run.node_restart.clone()),
        limits_error: limits_error(input, grain),
        maintenance: grain.maintenance.as_ref().map(|it| maintenance(input, it)),
        downtime: scrap_decide::facts::availability::downtime(input.cluster, grain, input.now.wall),
        updates: updates(grain),
        started: grain.started,
        trashed_until: grain.trashed_until,
    }
}

/// Formats a MAC address.
fn format_mac(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

fn copies(input: &ViewInput<'_>, grain: &Grain) -> Vec<CopyView> {
    let copy = |node: NodeId| {
        let report = input.observed.copy(grain, node);
        Some(CopyView {
            node: input.node_name(node)?,
            lag_ms: input.lag(grain, node).map(Span::ms),
            snapshot: report.and_then(|report| report.common),
            pending: input.observed.pending(grain, node, input.now),
            reachable: input.is_online(node),
            problem: report.and_then(|report| report.problem.clone()),
            stores_only: stores_only(input.cluster, grain, node).map(|why| why.to_string()),
        })
    };
    grain.receivers().into_iter().filter_map(copy).collect()
}

/// Returns the space that a grain takes in addition to its current files.
fn snapshots(data: &DataReport) -> Bytes {
    Bytes(data.used.0.saturating_sub(data.live().0))
}

fn usage(input: &ViewInput<'_>, grain: &Grain) -> Option<GrainUsage> {
    let report = input.owner_report(grain)?;
    let run = report.run.as_ref();
    Some(GrainUsage {
        cpu: run.map(|run| run.cpu).unwrap_or_default(),
        memory: run.map(|run| run.memory).unwrap_or_default(),
        disk: report.data.as_ref().map(DataReport::live).unwrap_or_default(),
        snapshots: report.data.as_ref().map(snapshots).unwrap_or_default(),
        restarts: run.map_or(0, |run| {
            run.restarts.saturating_add(run.node_restart.as_ref().map_or(0, |it| it.count))
        }),
    })
}

fn failover(input: &ViewInput<'_>, record: &FailoverRecord) -> Option<FailoverView> {
    Some(FailoverView {
        at: record.at,
        from: input.node_name(record.from)?,
        to: input.node_name(record.to)?,
        epoch: record.epoch,
        loss: record.loss.clone(),
    })
}

fn health_restart(restart: &HealthRestart) -> HealthRestartView {
    let service = match &restart.target {
        RestartTarget::Service(service) => Some(service.clone()),
        RestartTarget::Grain => None,
    };
    HealthRestartView { at: restart.at, service, why: restart.why.clone() }
}

fn updates(grain: &Grain) -> Option<UpdatesView> {
    let mut kept_images: Vec<KeptImageView> = Vec::new();
    for earlier in &grain.app.earlier {
        let snapshots: Vec<_> = earlier.snapshots(&grain.snapshots).collect();
        for (service, it) in earlier.version.services.iter().filter(|_| !snapshots.is_empty()) {
            let (service, image, digest) = (service.clone(), it.image.clone(), it.digest.clone());
            let new = KeptImageView { service, image, digest, snapshots: snapshots.clone() };
            let is_same = |it: &KeptImageView| it.service == new.service && it.digest == new.digest;
            match kept_images.iter_mut().find(|it| is_same(it)) {
                Some(kept) => kept.snapshots.extend(new.snapshots),
                None => kept_images.push(new),
            }
        }
    }
    let running = &grain.spec.app()?.services;
    kept_images.retain(|kept| running.values().all(|it| it.digest != kept.digest));
    let undone = grain
        .app
        .undone
        .as_ref()
        .and_then(|it| Some(UndoneView { at: it.at, why: it.why.clone()? }));
    let (on_trial, before) = (grain.app.present.on_trial, grain.before_update().cloned());
    (!grain.app.earlier.is_empty()).then_some(UpdatesView { on_trial, before, undone, kept_images })
}

fn maintenance(input: &ViewInput<'_>, maintenance: &Maintenance) -> MaintenanceView {
    let Maintenance { since, until, by } = maintenance.clone();
    MaintenanceView { since, until, left_ms: until.since(input.now.wall).ms(), by }
}
