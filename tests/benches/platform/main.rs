//! Measures clusters with real ZFS, LXC and networks, compared with the plain tools on the same pools in the same run:
//! `make bench-platform`. Prints the results and asserts nothing. Three nodes share the processors and the disk of this
//! machine.

#[cfg(target_os = "linux")]
mod backups;
#[cfg(target_os = "linux")]
mod failover;
#[cfg(target_os = "linux")]
mod image;
#[cfg(target_os = "linux")]
mod import;
#[cfg(target_os = "linux")]
mod ingress;
#[cfg(target_os = "linux")]
mod launch;
#[cfg(target_os = "linux")]
mod moves;
#[cfg(target_os = "linux")]
mod plain;
#[cfg(target_os = "linux")]
mod streams;
#[cfg(target_os = "linux")]
mod sync;
#[cfg(target_os = "linux")]
mod volumes;

use std::process::ExitCode;

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    println!("the lab needs Linux");
    ExitCode::SUCCESS
}

#[cfg(target_os = "linux")]
const ALL: [&str; 12] = [
    "stream",
    "increment",
    "migrate",
    "failover",
    "launch",
    "many",
    "backup",
    "image",
    "import",
    "sync",
    "ingress",
    "volumes",
];

/// Returns the median.
#[cfg(target_os = "linux")]
fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or_default()
}

#[cfg(target_os = "linux")]
fn main() -> anyhow::Result<ExitCode> {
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
        println!("   repeat: make bench-platform BENCH={name}");
        // Each bench moves its thread into the network of its lab, so it gets a new thread.
        let thread = std::thread::spawn(move || -> anyhow::Result<()> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(measure(name))
        });
        match thread.join() {
            Ok(measured) => measured?,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts a lab and runs one measurement.
#[cfg(target_os = "linux")]
async fn measure(name: &str) -> anyhow::Result<()> {
    use scrap_schema::api::TemplateView;
    use scrap_tests::cluster::wait_for;
    use scrap_tests::platform::web_site::{NETWORK, WebServer, policy};
    use scrap_tests::platform::{Lab, LabSpec, NAMES, SOON, template};

    if name == "image" {
        return image::image().await;
    }
    if name == "import" {
        return import::import().await;
    }
    if name == "ingress" {
        return ingress::ingress().await;
    }
    if name == "sync" {
        return sync::sync().await;
    }
    if name == "volumes" {
        return volumes::volumes().await;
    }
    let kinds: &[WebServer] = match name {
        "many" | "backup" | "failover" => &[WebServer::Busybox],
        "launch" => &[WebServer::Busybox, WebServer::Nginx],
        _ => &[WebServer::Nginx],
    };
    let mut files = Vec::new();
    for kind in kinds {
        files.push(template::build(*kind, &[]).await?);
    }
    let timing = if name == "failover" { failover::PRESET.word() } else { "default" };
    let lab =
        Lab::start(LabSpec::default().option("--size", "24G").option("--timing", timing)).await?;
    for (kind, file) in kinds.iter().zip(&files) {
        lab.import(*kind, file).await?;
    }
    // Nodes fetch templates slowly in the background, which would disturb the measurement.
    wait_for(20 * SOON, "all nodes have the templates", async || {
        let templates: Vec<TemplateView> = lab.api.get("/v1/templates").await?;
        Ok(templates.iter().all(|it| it.status.nodes.len() == NAMES.len()).then_some(()))
    })
    .await?;
    let copies = u32::from(!["many", "stream", "backup"].contains(&name));
    lab.apply(&format!("{NETWORK}---\n{}", policy(copies))).await?;
    match name {
        "stream" => streams::stream(&lab).await?,
        "increment" => streams::increment(&lab).await?,
        "migrate" => moves::migrate(&lab).await?,
        "failover" => failover::failover(&lab).await?,
        "launch" => launch::launch(&lab).await?,
        "backup" => backups::backup(&lab).await?,
        _ => launch::many(&lab).await?,
    }
    lab.end().await
}
