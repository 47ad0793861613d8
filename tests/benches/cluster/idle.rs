//! Measures processor time, memory and disk writes of an idle daemon, without grains and with quiet ones.

use std::fs;
use std::time::Duration;

use anyhow::Context;
use scrap_tests::cluster::processes::ProcessIdentity;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};

const SETTLING: Duration = Duration::from_secs(20);
const WATCHING: Duration = Duration::from_secs(60);
/// Number of grains that run and write nothing. Each has a copy on the other two nodes.
pub(crate) const QUIET_GRAINS: usize = 50;
/// Ticks per second, which are the same on every supported platform.
const TICKS: f64 = 100.0;

struct Cost {
    ticks: u64,
    resident_kib: u64,
    written: u64,
}

/// Returns the processor time, memory and written bytes of a process.
fn measure_cost(process: ProcessIdentity) -> anyhow::Result<Cost> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.pid))?;
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .context("cannot parse /proc/PID/stat")?
        .1
        .split_ascii_whitespace()
        .collect();
    let ticks = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok());
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid))?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let resident = resident.and_then(|text| text.trim().strip_suffix("kB")?.trim().parse().ok());
    Ok(Cost {
        ticks: ticks(11)
            .zip(ticks(12))
            .map(|(user, system)| user + system)
            .context("no processor times in /proc/PID/stat")?,
        resident_kib: resident.context("no VmRSS in /proc/PID/status")?,
        written: process.bytes_written()?,
    })
}

pub(crate) fn resident_mib(process: ProcessIdentity) -> anyhow::Result<f64> {
    Ok(measure_cost(process)?.resident_kib as f64 / 1024.0)
}

pub(crate) async fn idle() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
    println!("without grains");
    print_costs(&cluster).await?;
    start_quiet_grains(&cluster).await?;
    println!("with {QUIET_GRAINS} quiet grains");
    print_costs(&cluster).await?;
    cluster.end().await
}

pub(crate) async fn start_quiet_grains(cluster: &LocalCluster) -> anyhow::Result<()> {
    let names: Vec<String> = (0..QUIET_GRAINS).map(|number| format!("quiet-{number}")).collect();
    let manifest = |name| {
        format!(
            "---\napiVersion: scrap/v1\nkind: Grain\nmetadata: {{name: {name}}}\n\
             spec: {{template: process, command: [sleep, '100000']}}\n"
        )
    };
    cluster.api.apply(&names.iter().map(manifest).collect::<String>()).await?;
    for name in &names {
        cluster.wait_for_copies(name, 2).await?;
    }
    Ok(())
}

pub(crate) async fn print_costs(cluster: &LocalCluster) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLING).await;
    let leader = cluster.leader().await?;
    let mut before = Vec::new();
    for node in &cluster.nodes {
        let process =
            node.process().with_context(|| format!("node {} is not running", node.name))?;
        before.push((node, process, measure_cost(process)?, Vec::new()));
    }
    for _ in 0..WATCHING.as_secs() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (_, process, _, resident) in &mut before {
            resident.push(measure_cost(*process)?.resident_kib);
        }
    }
    for (node, process, before, mut resident) in before {
        resident.sort_unstable();
        let mib = |kib: Option<&u64>| kib.map_or(0.0, |kib| *kib as f64 / 1024.0);
        let after = measure_cost(process)?;
        let spent = (after.ticks - before.ticks) as f64 / TICKS / WATCHING.as_secs_f64();
        println!(
            "   {:8} {}: {:.2} % of a core, {:.1} MiB resident (at most {:.1}), {} bytes written in {} s",
            if node.name == leader { "leader" } else { "follower" },
            node.name,
            spent * 100.0,
            mib(resident.get(resident.len() / 2)),
            mib(resident.last()),
            after.written - before.written,
            WATCHING.as_secs()
        );
    }
    Ok(())
}
