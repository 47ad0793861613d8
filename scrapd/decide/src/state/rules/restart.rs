//! Determines which changes of a grain's spec need a restart, and which apply while the grain runs.

use scrap_schema::spec::{GrainSpec, Program, ProxySpec, Resources, Workload};

use crate::state::cluster::Grain;

/// Returns the fields of a new spec that the running program gets only when it is started again, as JSON pointers.
/// Returns nothing if no program with the present spec can be running.
pub(crate) fn changes_needing_restart(grain: &Grain, new: &GrainSpec) -> Vec<&'static str> {
    // Without data the grain has not been started. If it has data and has not answered yet, it may have been started
    // with the old settings.
    let will_run = new.program().running && grain.trashed_until.is_none();
    if grain.started.is_none() && !(grain.has_dataset && will_run) {
        return Vec::new();
    }
    let (old, program) = (&grain.spec, grain.program());
    // All fields are listed, so that a new one needs a decision here.
    let GrainSpec { workload, resources, policy: _, placement: _ } = new;
    let Program {
        env,
        secrets,
        network,
        second_network,
        proxy,
        tunnel,
        volumes,
        devices,
        ingress: _,
        egress: _,
        health: _,
        stop: _,
        backup: _,
        running: _,
    } = new.program();
    let (app, command): (_, &[String]) = match workload {
        Workload::Process { command, program: _ }
        | Workload::System { template: _, command, program: _ } => (None, command),
        Workload::Application { app, program: _ } => (Some(app), &[]),
        Workload::Volume { pool: _, adopt: _ } => (None, &[]),
    };
    let Resources { cpu: _, memory: _, pids: _, ids: _, disk: _, reserve: _, record_size: _ } =
        resources;
    // The other settings of the proxy are part of its routes.
    let acme = |proxy: &Option<ProxySpec>| proxy.as_ref().map(|it| it.acme.clone());
    let changes = [
        ("/spec/app", old.app() != app),
        ("/spec/command", old.command() != command),
        ("/spec/env", program.env != *env),
        ("/spec/secrets", program.secrets != *secrets),
        ("/spec/volumes", program.volumes != *volumes),
        ("/spec/devices", program.devices != *devices),
        ("/spec/network", program.network != *network),
        ("/spec/secondNetwork", program.second_network != *second_network),
        ("/spec/proxy/acme", acme(&program.proxy) != acme(proxy)),
        // A tunnel ends only with its container, so that none can remain while the daemon is down.
        ("/spec/tunnel", program.tunnel.is_some() && tunnel.is_none()),
    ];
    changes.into_iter().filter(|(_, restarts)| *restarts).map(|(field, _)| field).collect()
}
