//! Measures the machine once, when the daemon starts. Values under `[reserve]` in the configuration replace the
//! measured ones.

use std::path::Path;

use anyhow::Context as _;
use scrap_host::image::architecture_name;
use scrap_host::os::{machine, wake};
use scrap_schema::node::{NodeFacts, NodeRole, RuntimeKind};
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::config::{self, Config};

/// Measures the machine. The data folder must exist.
///
/// # Errors
/// Returns an error if a value cannot be measured and the configuration does not contain it.
pub fn measure(config: &Config) -> anyhow::Result<NodeFacts> {
    let reserve = &config.reserve;
    let machine = machine::facts()
        .context("cannot determine the processors and the memory of this machine\n  hint: set `cpu` and `memory` under `[reserve]`");
    let (cpu, memory) = match (reserve.cpu, reserve.memory) {
        (Some(cpu), Some(memory)) => (cpu, memory),
        (cpu, memory) => {
            let machine = machine?;
            let cores = MilliCpu(u64::from(machine.cores).saturating_mul(1000));
            (cpu.unwrap_or(cores), memory.unwrap_or(machine.memory))
        }
    };
    let disk = match reserve.disk {
        Some(disk) => disk,
        None => disk(&config.data_dir)?,
    };
    let runtime = runtime_kind(config.host.runtime);
    let runtimes = match config.role {
        NodeRole::Data => [runtime].into(),
        NodeRole::Storage | NodeRole::Witness => [].into(),
    };
    let arch = architecture();
    let os = runtime.runs_systems_of().unwrap_or(std::env::consts::OS).to_owned();
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let peer = config.advertise.peer.parse::<std::net::SocketAddr>().ok();
    Ok(NodeFacts {
        cpu,
        memory,
        disk,
        arch,
        os,
        runtimes,
        network: config.network.uplink.clone(),
        second_networks: config.network.others.keys().cloned().collect(),
        mac: peer.and_then(|peer| wake::own_address(peer.ip())),
        version,
    })
}

/// Returns the architecture of this machine, by the name that it has on Linux.
pub(crate) fn architecture() -> String {
    architecture_name(&rustix::system::uname().machine().to_string_lossy()).to_owned()
}

/// Returns the kind of grains that a backend runs.
pub(crate) fn runtime_kind(backend: config::RuntimeBackend) -> RuntimeKind {
    match backend {
        config::RuntimeBackend::Process => RuntimeKind::Process,
        config::RuntimeBackend::Lxc => RuntimeKind::Lxc,
        config::RuntimeBackend::Jail => RuntimeKind::Jail,
    }
}

fn disk(path: &Path) -> anyhow::Result<Bytes> {
    let message = || format!("the size of the disk under `{}` cannot be read", path.display());
    let stat = rustix::fs::statvfs(path).with_context(message)?;
    Ok(Bytes(stat.f_blocks.saturating_mul(stat.f_frsize)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_values_replace_measured_ones() {
        let dir = tempfile::tempdir().unwrap();
        let text = |rest: &str| {
            format!(
                "data_dir = \"{}\"\nrun_dir = \"/run/s\"\nname = \"ada\"\n{rest}",
                dir.path().display()
            )
        };
        let plain = measure(&Config::parse(&text("")).unwrap()).unwrap();
        assert!(plain.cpu.0 >= 1000 && plain.memory.0 > 0 && plain.disk.0 > 0);
        assert!(plain.runtimes.contains(&RuntimeKind::Process));
        let reserved =
            "role = \"storage\"\n[reserve]\ncpu = 0.5\nmemory = \"1GiB\"\ndisk = \"2GiB\"";
        let reserved = measure(&Config::parse(&text(reserved)).unwrap()).unwrap();
        assert_eq!(
            (reserved.cpu, reserved.memory, reserved.disk),
            (MilliCpu(500), Bytes(1 << 30), Bytes(2 << 30))
        );
        assert!(reserved.runtimes.is_empty());
    }
}
