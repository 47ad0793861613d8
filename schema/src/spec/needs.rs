//! States which [`Feature`] a node must have to decode each specification.
//!
//! **Invariant:** every pattern here names all fields, so that a new field does not compile until its version is stated.

#![expect(unused_variables, reason = "the patterns must name all fields")]

use std::collections::BTreeMap;

use super::app::{
    App, AppNetwork, Incoming, NetworkAttachment, OtherArchitectures, PublishedPort, Service,
    ServiceCommand, ServiceHealth, ServiceMount, ServiceNetwork, ServiceProcess,
};
use super::{
    Acme, BackupPolicy, Check, DnsChallenge, Egress, ExecCheck, Failover, GrainBackup, GrainDevice,
    GrainDocument, GrainNetwork, GrainSpec, Health, HttpCheck, Ingress, ListenCheck, NetworkSpec,
    NodeSpec, Placement, Policy, PreSnapshot, ProxySpec, RemovableDisk, RemovableTarget, Replicate,
    ReplicationMode, Resources, ResticTarget, ServiceCheck, SnapshotRetention, SshLogin, Stop,
    TargetCredentials, TargetSpec, TcpCheck, Template, Tunnel, UpdateWindow, VolumeMount,
    VolumeSpec, ZfsTarget,
};
use crate::access::{Grant, Invited};
use crate::availability::Availability;
use crate::feature::Feature;
use crate::fence::FenceSpec;
use crate::node::StreamRates;

/// A part of a log entry.
pub trait Needs {
    /// Returns the newest feature that the value uses; `None`: the first release can decode it.
    fn needs(&self) -> Option<Feature>;
}

impl<T: Needs> Needs for Option<T> {
    fn needs(&self) -> Option<Feature> {
        self.as_ref()?.needs()
    }
}

impl<T: Needs> Needs for Vec<T> {
    fn needs(&self) -> Option<Feature> {
        self.iter().filter_map(Needs::needs).max()
    }
}

impl<K, T: Needs> Needs for BTreeMap<K, T> {
    fn needs(&self) -> Option<Feature> {
        self.values().filter_map(Needs::needs).max()
    }
}

impl Needs for GrainSpec {
    fn needs(&self) -> Option<Feature> {
        GrainDocument::from(self.clone()).needs()
    }
}

/// Implements [`Needs`] for structs. After `uses` come the fields whose own needs count, and after `=>` the features of
/// this struct, each with the condition under which it is used.
macro_rules! needs {
    ($($type:ident { $($field:ident),* } $(uses($($part:ident),*))? $(=> { $($feature:ident if $used:expr),* })?;)*) => {$(
        impl Needs for $type {
            fn needs(&self) -> Option<Feature> {
                let Self { $($field,)* $($($part,)*)? } = self;
                None $($(.max($part.needs()))*)? $($(.max($used.then_some(Feature::$feature)))*)?
            }
        }
    )*};
}

needs! {
    GrainDocument { template, command, env, secrets, policy, running, pool, adopt }
        uses(
            app, resources, volumes, devices, network, second_network, ingress, egress, proxy, tunnel, health,
            backup, placement, stop
        )
        => {
            SecondNetwork if second_network.is_some(),
            Volumes if *template == Template::Volume,
            VolumePools if pool.is_some(),
            Tunnels if proxy.is_some() && ingress.iter().any(|rule| rule.host.is_some()),
            AutoSizes if app.is_some() && [resources.cpu.0, resources.memory.0, resources.disk.0].contains(&0)
        };
    VolumeSpec { size, policy, pool, adopt } uses(placement) => { Volumes if true, VolumePools if pool.is_some() };
    VolumeMount { name, directory, path, read_only, user, group } => { Volumes if true };
    GrainDevice { source, path, optional } => { Devices if true };
    App { secret, pull_secret, architecture, subnet } uses(services, other_architectures, networks, incoming)
        => { Apps if true };
    Incoming { paths, size, since, docker_host } => { MoveIn if true };
    AppNetwork { internal, subnet } => { ServiceIsolation if true };
    NetworkAttachment { aliases, address } => { ServiceIsolation if true };
    OtherArchitectures { allow } uses(after);
    ServiceCommand { service, command };
    Service {
        image, digest, architectures, entrypoint, command, env, user, groups, working_dir, devices, secrets, depends_on,
        restart
    } uses(mounts, ports, health, network, process)
        => { ServiceIsolation if !devices.is_empty() || !secrets.is_empty() };
    ServiceMount { kind, source, target, read_only, size, options, name }
        => { ServiceOptions if !options.is_empty() || name.is_some() };
    PublishedPort { port, target, protocol };
    ServiceHealth { command, every, timeout, grace, start_every, retries } => { ServiceOptions if start_every.is_some() };
    ServiceNetwork { mode, hostname, aliases, address, hosts, dns, sysctls, ipv6 } uses(networks)
        => { UmaskAndIpv6 if ipv6.is_some() };
    ServiceProcess {
        memory, cpu, pids, shm_size, ulimits, cap_add, cap_drop, no_new_privileges, read_only, init, tty, stdin_open,
        stop_signal, stop_timeout, umask
    } => { ServiceOptions if *tty || *stdin_open, UmaskAndIpv6 if umask.is_some() };
    Resources { cpu, memory, disk, pids, ids, reserve, record_size } => { MoreUserIds if ids.is_some() };
    GrainNetwork { name, address, address6, keep_mac, discovery }
        => { LinkOptions if keep_mac.is_some() || !discovery.is_empty() };
    Ingress { port, ports, protocol, from, host, public, scheme, tls, auth, auth_path, proxy_protocol }
        => { Routes if host.is_some() };
    ProxySpec { domains, certificates, local, not_local } uses(acme) => { Routes if true };
    Tunnel { endpoint, ports, outbound } => { Tunnels if true };
    Acme { email, server, server_root, retry_after } uses(dns);
    DnsChallenge { provider, secrets, resolvers };
    Egress { port, ports, protocol, to };
    Placement { require, prefer, apart_from };
    Stop { timeout, order } => { StopOrder if *order != 0 };
    GrainBackup {} uses(pre_snapshot) => { Backups if true };
    PreSnapshot { command, timeout };

    Health { every, grace, timeout } uses(tcp, http, exec, listen, service, checks);
    Check {} uses(tcp, http, exec, listen, service);
    TcpCheck { port, restart } => { ServiceChecks if restart.is_some() };
    HttpCheck { port, path, restart } => { ServiceChecks if restart.is_some() };
    ExecCheck { command, restart } => { ServiceChecks if restart.is_some() };
    ListenCheck { port, restart } => { ServiceChecks if true };
    ServiceCheck { name } => { ServiceChecks if true };

    Policy {} uses(replicate, failover, snapshots, backup, updates, availability);
    Availability { downtime, resolution } => { Availability if true };
    UpdateWindow { at, within, time_zone } => { Apps if true };
    Replicate { mode, without_copy, timeout, every, copies, spread, alert_after }
        => { Synchronous if *mode == ReplicationMode::Sync || without_copy.is_some() || timeout.is_some() };
    Failover { mode, after, max_data_loss };
    SnapshotRetention { keep_last, keep_hourly, keep_daily };
    BackupPolicy {
        targets, every, at, time_zone, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly,
        test_every, alert_after
    } => {
        Backups if true,
        KeptBackups if time_zone.is_some(),
        DefaultBackups if targets.as_ref().is_none_or(Vec::is_empty)
    };

    TargetSpec { node, allow_plaintext, append_only, read_only, opt_in, protected, password, verify_every }
        uses(restic, removable, zfs, ssh)
        => {
            Backups if true,
            KeptBackups if *append_only || *read_only,
            Verification if verify_every.is_some(),
            ProtectedTargets if *protected || password.is_some(),
            DefaultBackups if *opt_in
        };
    ResticTarget { repository, shared, certificate, region } uses(credentials)
        => { TargetAddresses if region.is_some() || repository.starts_with("sftp://") };
    TargetCredentials { user, secret };
    RemovableTarget { devices } uses(disks);
    RemovableDisk { name, guid };
    ZfsTarget { host, dataset, program };
    SshLogin { key, host_key, port } => { TargetAddresses if !host_key.as_deref().is_none_or(is_one_key) };

    NodeSpec { cordoned } uses(fence, streams);
    StreamRates { max_rate, max_zone_rate } => { StreamRates if true };
    FenceSpec { program, protocol, timeout };
    NetworkSpec { v4, v6, exclude, keep_mac } => { LinkOptions if *keep_mac };
    Grant { role, grains, until } uses(node);
    Invited { role, name, worker };
}

/// Returns whether a text is one public key of ssh, without the name of a machine.
fn is_one_key(text: &str) -> bool {
    let key = text.split_whitespace().nth(1);
    !text.trim().contains('\n') && key.is_some_and(|key| key.starts_with("AAAA"))
}
