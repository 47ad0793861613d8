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
    Resources, ResticTarget, ServiceCheck, SnapshotRetention, SshLogin, Stop, TargetCredentials,
    TargetSpec, TcpCheck, Tunnel, UpdateWindow, VolumeMount, VolumeSpec, ZfsTarget,
};
use crate::access::{Grant, Invited};
use crate::availability::Availability;
use crate::feature::Feature;
use crate::fence::FenceSpec;
use crate::kind::NotifierSpec;
use crate::node::StreamRates;

/// A part of a log entry.
pub trait Needs {
    /// Returns the newest feature that the value uses; `None`: every peer can decode it.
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
    GrainDocument { template, command, env, secrets, policy, running, pool, adopt } uses(
        app, resources, volumes, devices, network, second_network, ingress, egress, proxy, tunnel, health, backup,
        placement, stop
    );
    VolumeSpec { size, policy, pool, adopt } uses(placement);
    VolumeMount { name, directory, path, read_only, user, group };
    GrainDevice { source, path, optional };
    App { secret, pull_secret, architecture, subnet } uses(services, other_architectures, networks, incoming);
    Incoming { paths, size, since, docker_host };
    AppNetwork { internal, subnet };
    NetworkAttachment { aliases, address };
    OtherArchitectures { allow } uses(after);
    ServiceCommand { service, command };
    Service {
        image, digest, architectures, entrypoint, command, env, user, groups, working_dir, devices, secrets, depends_on,
        restart
    } uses(mounts, ports, health, network, process);
    ServiceMount { kind, source, target, read_only, size, options, name };
    PublishedPort { port, target, protocol };
    ServiceHealth { command, every, timeout, grace, start_every, retries };
    ServiceNetwork { mode, hostname, aliases, address, hosts, dns, sysctls, ipv6 } uses(networks)
        => { UmaskAndIpv6 if ipv6.is_some() };
    ServiceProcess {
        memory, cpu, pids, shm_size, ulimits, cap_add, cap_drop, no_new_privileges, read_only, init, tty, stdin_open,
        stop_signal, stop_timeout, umask
    } => { UmaskAndIpv6 if umask.is_some() };
    Resources { cpu, memory, disk, pids, ids, reserve, record_size };
    GrainNetwork { name, address, address6, keep_mac, discovery };
    Ingress { port, ports, protocol, from, host, public, scheme, tls, auth, auth_path, proxy_protocol };
    ProxySpec { domains, certificates, local, not_local } uses(acme);
    Tunnel { endpoint, ports, outbound };
    Acme { email, server, server_root, retry_after } uses(dns);
    DnsChallenge { provider, secrets, resolvers };
    Egress { port, ports, protocol, to };
    Placement { require, prefer, apart_from };
    Stop { timeout, order };
    GrainBackup {} uses(pre_snapshot);
    PreSnapshot { command, timeout };

    Health { every, grace, timeout } uses(tcp, http, exec, listen, service, checks);
    Check {} uses(tcp, http, exec, listen, service);
    TcpCheck { port, restart };
    HttpCheck { port, path, restart };
    ExecCheck { command, restart };
    ListenCheck { port, restart };
    ServiceCheck { name };

    Policy {} uses(replicate, failover, snapshots, backup, updates, availability);
    Availability { downtime, resolution };
    UpdateWindow { at, within, time_zone };
    Replicate { mode, without_copy, timeout, every, copies, spread, alert_after };
    Failover { mode, after, max_data_loss };
    SnapshotRetention { keep_last, keep_hourly, keep_daily };
    BackupPolicy {
        targets, every, at, time_zone, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly,
        test_every, alert_after
    } => { DefaultBackups if targets.as_ref().is_none_or(Vec::is_empty) };

    TargetSpec { node, allow_plaintext, append_only, read_only, opt_in, protected, password, verify_every }
        uses(restic, removable, zfs, ssh)
        => { DefaultBackups if *opt_in };
    ResticTarget { repository, shared, certificate, region } uses(credentials);
    TargetCredentials { user, secret };
    RemovableTarget { devices } uses(disks);
    RemovableDisk { name, guid };
    ZfsTarget { host, dataset, program };
    SshLogin { key, host_key, port };

    NodeSpec { cordoned } uses(fence, streams);
    StreamRates { max_rate, max_zone_rate };
    FenceSpec { program, protocol, timeout };
    NetworkSpec { v4, v6, exclude, keep_mac };
    NotifierSpec { service, secret, to, from, body, severity, grains };
    Grant { role, grains, until } uses(node);
    Invited { role, name, worker };
}
