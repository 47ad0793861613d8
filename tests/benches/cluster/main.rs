//! Measures real clusters on this machine: `make bench`. Prints the results and asserts nothing. Every cluster has
//! three nodes, which share the processors and the disk of one machine.

mod api;
mod dashboard;
mod etcd;
mod figures;
mod idle;
mod moves;
mod writes;

use std::process::ExitCode;

const ALL: [&str; 7] = ["writes", "list", "leader", "migrate", "failover", "idle", "dashboard"];

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let names: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    if let Some(unknown) = names.iter().find(|argument| !ALL.contains(&argument.as_str())) {
        println!("unknown benchmark `{unknown}`, expected one of: {}", ALL.join(", "));
        return Ok(ExitCode::from(2));
    }
    let daemon = scrap_tests::cluster::program("scrapd")?;
    for name in ALL {
        if !names.is_empty() && !names.iter().any(|argument| argument == name) {
            continue;
        }
        println!("\n== {name} ({})", daemon.display());
        println!("   repeat: make bench BENCH={name}");
        match name {
            "writes" => writes::writes().await?,
            "list" => api::list().await?,
            "leader" => api::leader().await?,
            "migrate" => moves::migrate().await?,
            "failover" => moves::failover().await?,
            "dashboard" => dashboard::dashboard().await?,
            _ => idle::idle().await?,
        }
    }
    Ok(ExitCode::SUCCESS)
}
