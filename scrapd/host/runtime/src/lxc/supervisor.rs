//! Reads the states of services from the supervisor of an application (`scrap-host-app`), which keeps them in a file.
//! The content of the file is untrusted.

use std::net::{IpAddr, Ipv4Addr};
use std::{fs, io};

use scrap_host_os::processes::{self, Process};
use scrap_schema::api::ServiceRestarts;
use scrap_schema::spec::app::ALL_SERVICES;
use serde::Deserialize;

use super::rootfs;
use crate::{Activity, ServiceState};

/// The program of the supervisor in its container.
pub(super) const PROGRAM: &str = "/run/app/scrap-keeper";
const STATUS: &str = "/run/supervisor/status.json";

#[derive(Debug, Deserialize)]
struct Entry {
    name: String,
    activity: String,
    words: String,
    /// The first process of the service, as the container numbers it.
    pid: Option<u32>,
    address: Option<Ipv4Addr>,
    /// The published TCP ports: that of the grain, and that of the service.
    ports: Vec<(u16, u16)>,
    restarts: Option<ServiceRestarts>,
}

fn parse_entries(text: &str) -> Vec<Entry> {
    serde_json::from_str(text).unwrap_or_default()
}

/// Returns the states in the text of the file. It is missing until the supervisor has set up the grain.
pub(super) fn parse(text: &str) -> Vec<ServiceState> {
    let state = |Entry { name, activity, words, restarts, .. }| {
        let activity = match activity.as_str() {
            "active" => Activity::Active,
            "inactive" => Activity::Inactive,
            "failed" => Activity::Failed,
            _ => Activity::Changing,
        };
        ServiceState { name, activity, words, restarts }
    };
    let mut states: Vec<_> = parse_entries(text).into_iter().map(state).collect();
    if states.is_empty() {
        states.push(ServiceState::new(ALL_SERVICES, Activity::Changing, "starting"));
    }
    states
}

pub(super) fn read_states(init: Process) -> io::Result<Vec<ServiceState>> {
    Ok(parse(&rootfs::read_text_in_memory(init, STATUS)?))
}

/// Returns whether a port of the grain is published, and its service listens in its own network.
pub(super) fn service_listens(init: Process, port: u16) -> io::Result<bool> {
    let entries = parse_entries(&rootfs::read_text_in_memory(init, STATUS).unwrap_or_default());
    let found = entries.iter().find_map(|entry| {
        let (_, target) = entry.ports.iter().find(|(published, _)| *published == port)?;
        Some((entry.pid?.to_string(), IpAddr::V4(entry.address?), *target))
    });
    let Some((inner, address, target)) = found else { return Ok(false) };
    let is_service = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
        pids.and_then(|pids| pids.split_ascii_whitespace().nth(1)) == Some(&inner)
    };
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", init.pid))?;
    let mut children = children.split_ascii_whitespace().filter_map(|pid| pid.parse().ok());
    let Some(pid) = children.find(is_service) else { return Ok(false) };
    Ok(!processes::listening_sockets(pid, target, Some(address))?.is_empty())
}
