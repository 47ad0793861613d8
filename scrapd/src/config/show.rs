//! Writes a configuration as TOML with all keys. Reading it again results in the same configuration, except that it
//! contains the present addresses of network interfaces instead of their names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use scrap_schema::timing::Timing;

use super::limits::{ConnectionLimits, LimitsConfig, RateLimits};
use super::types::{Config, HostConfig, LoginConfig};
use super::values::{DATASETS, FORMATS, ON_SHUTDOWN, ROLES, RUNTIMES};

/// Returns the word for a value.
fn word<T: PartialEq + Copy>(words: &[(&'static str, T)], value: T) -> &'static str {
    words.iter().find(|(_, meaning)| *meaning == value).map_or("", |(word, _)| word)
}

/// Returns a text as a TOML string.
fn quote(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// Writes the programs and devices of the host backends.
fn paths(f: &mut fmt::Formatter<'_>, host: &HostConfig) -> fmt::Result {
    let paths = [("keeper", &host.keeper), ("guard", &host.guard), ("watchdog", &host.watchdog)];
    for (key, path) in paths {
        if let Some(path) = path {
            writeln!(f, "{key} = {}", quote(&path.display().to_string()))?;
        }
    }
    Ok(())
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "data_dir = {}", quote(&self.data_dir.display().to_string()))?;
        writeln!(f, "run_dir = {}", quote(&self.run_dir.display().to_string()))?;
        writeln!(f, "name = {}", quote(self.name.as_str()))?;
        writeln!(f, "role = {}", quote(word(&ROLES, self.role)))?;
        writeln!(f, "on_shutdown = {}", quote(word(&ON_SHUTDOWN, self.on_shutdown)))?;
        writeln!(f, "\n[labels]")?;
        for (key, value) in &self.labels {
            writeln!(f, "{} = {}", quote(key), quote(value))?;
        }
        writeln!(f, "\n[listen]")?;
        writeln!(f, "api = {}", quote(&self.listen.api.to_string()))?;
        writeln!(f, "peer = {}", quote(&self.listen.peer.to_string()))?;
        writeln!(f, "\n[advertise]")?;
        writeln!(f, "api = {}", quote(&self.advertise.api))?;
        writeln!(f, "peer = {}", quote(&self.advertise.peer))?;
        peers(f, &self.peers)?;
        writeln!(f, "\n[host]")?;
        writeln!(f, "datasets = {}", quote(word(&DATASETS, self.host.datasets)))?;
        writeln!(f, "runtime = {}", quote(word(&RUNTIMES, self.host.runtime)))?;
        paths(f, &self.host)?;
        if let Some(zfs) = &self.host.zfs {
            writeln!(f, "dataset = {}", quote(&zfs.dataset))?;
            writeln!(f, "mount = {}", quote(&zfs.mount.display().to_string()))?;
            writeln!(f, "scrub_every = {}", quote(&zfs.scrub_every.to_string()))?;
        }
        writeln!(f, "\n[network]")?;
        if let Some(uplink) = &self.network.uplink {
            writeln!(f, "uplink = {}", quote(uplink))?;
        }
        if !self.network.others.is_empty() {
            writeln!(f, "\n[second_networks]")?;
        }
        for (name, interface) in &self.network.others {
            writeln!(f, "{} = {}", quote(name.as_str()), quote(interface))?;
        }
        writeln!(f, "\n[fence]")?;
        let fence = &self.fence;
        let folders =
            [("settings", &fence.settings), ("agents", &fence.agents), ("hooks", &fence.hooks)];
        for (key, folder) in folders {
            writeln!(f, "{key} = {}", quote(&folder.display().to_string()))?;
        }
        writeln!(f, "\n[reserve]")?;
        if let Some(cpu) = self.reserve.cpu {
            writeln!(f, "cpu = {}", quote(&cpu.to_string()))?;
        }
        if let Some(memory) = self.reserve.memory {
            writeln!(f, "memory = {}", quote(&memory.to_string()))?;
        }
        if let Some(disk) = self.reserve.disk {
            writeln!(f, "disk = {}", quote(&disk.to_string()))?;
        }
        limits(f, &self.limits)?;
        login(f, self.login.as_ref())?;
        writeln!(f, "\n[log]")?;
        writeln!(f, "format = {}", quote(word(&FORMATS, self.log.format)))?;
        writeln!(f, "filter = {}", quote(&self.log.filter))?;
        timing(f, &self.timing)?;
        writeln!(f, "\n[raft]")?;
        writeln!(f, "heartbeat = {}", quote(&self.raft.heartbeat.to_string()))?;
        writeln!(f, "election = {}", quote(&self.raft.election.to_string()))
    }
}

fn peers(f: &mut fmt::Formatter<'_>, peers: &BTreeMap<String, SocketAddr>) -> fmt::Result {
    if !peers.is_empty() {
        writeln!(f, "\n[peers]")?;
    }
    for (name, address) in peers {
        writeln!(f, "{} = {}", quote(name), quote(&address.to_string()))?;
    }
    Ok(())
}

fn limits(f: &mut fmt::Formatter<'_>, limits: &LimitsConfig) -> fmt::Result {
    let RateLimits { requests, at_once, changes, anonymous, logins, body, body_within } =
        limits.allowance;
    let ConnectionLimits { all, of_one, head, head_within } = limits.connection_limits;
    writeln!(f, "\n[limits]\nrequests = {requests}\nat_once = {at_once}\nchanges = {changes}")?;
    writeln!(f, "strangers = {anonymous}\nlogins = {logins}")?;
    writeln!(f, "connections = {all}\nconnections_of_one = {of_one}")?;
    for (key, size, within) in [("head", head, head_within), ("body", body, body_within)] {
        let (size, within) = (quote(&size.to_string()), quote(&within.to_string()));
        writeln!(f, "{key} = {size}\n{key}_within = {within}")?;
    }
    Ok(())
}

fn login(f: &mut fmt::Formatter<'_>, login: Option<&LoginConfig>) -> fmt::Result {
    writeln!(f, "\n[login]")?;
    let Some(login) = login else { return Ok(()) };
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let texts = [
        ("issuer", Some(login.issuer.clone())),
        ("client", Some(login.client.clone())),
        ("secret", path(&login.secret)),
        ("authority", path(&login.authority)),
        ("scopes", Some(login.scopes.clone())),
        ("name_claim", Some(login.name_claim.clone())),
        ("groups_claim", Some(login.groups_claim.clone())),
        ("lasts", Some(login.lifetime.to_string())),
    ];
    let roles = login.roles.iter().map(|(role, group)| (role.word(), Some(group.clone())));
    for (key, text) in texts.into_iter().chain(roles) {
        if let Some(text) = text {
            writeln!(f, "{key} = {}", quote(&text))?;
        }
    }
    Ok(())
}

fn timing(f: &mut fmt::Formatter<'_>, timing: &Timing) -> fmt::Result {
    writeln!(f, "\n[timing]")?;
    if let Some(preset) = timing.preset() {
        writeln!(f, "preset = {}", quote(preset.word()))?;
    }
    let spans = [
        ("renew", timing.renew),
        ("suspect", timing.suspect),
        ("stop", timing.stop),
        ("lease", timing.lease),
        ("kill", timing.kill),
        ("tick", timing.tick),
    ];
    for (key, span) in spans {
        writeln!(f, "{key} = {}", quote(&span.to_string()))?;
    }
    writeln!(f, "ticks = {}", timing.ticks)
}
