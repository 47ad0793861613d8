//! Measures what synchronous replication adds to commits, requests and downloads, and what an idle grain costs.

use std::time::{Duration, Instant};

use scrap_tests::platform::post::{self, ADDRESS, NAME, Postgres};
use scrap_tests::platform::{Lab, LabSpec};
use tokio::task::JoinSet;

use super::{median, plain};

/// Duration of each series of commits, and of the idle time, which is longer than the interval of the policy.
const SERIES: Duration = Duration::from_secs(20);
const DOWNLOAD_MIB: u32 = 64;

/// The figures of one policy.
struct Figures {
    commit_ms: f64,
    /// Commits per second with 1 and with 16 clients.
    rates: [f64; 2],
    request_ms: f64,
    download_mib: f64,
}

pub(crate) async fn sync() -> anyhow::Result<()> {
    let file = post::build().await?;
    let lab = Lab::start(LabSpec::default().option("--size", "24G")).await?;
    post::launch(&lab, &file, "standard").await?;
    let fill = format!("head -c {DOWNLOAD_MIB}M /dev/urandom >/srv/www/large");
    lab.ctl(&["exec", NAME, "--", "sh", "-c", &fill]).await?;
    let without = measure().await?;
    lab.apply(&post::manifest("lossless")).await?;
    lab.wait_for_grain(NAME, "has a synchronous copy", |grain| post::sync_copy(grain).is_some())
        .await?;
    let with = measure().await?;
    let idle = idle_snapshots(&lab).await?;
    // The first downloads can overlap with the copies of their file.
    lab.apply(&post::manifest("standard")).await?;
    lab.wait_for_grain(NAME, "is asynchronous", |grain| grain.status.sync.is_none()).await?;
    let baseline_mib = without.download_mib.max(download().await?);
    let plain_ms = median(plain::rounds(&lab, 40).await?);
    let added = with.commit_ms - without.commit_ms;
    println!(
        "   commit of one client   {:.1} ms, without sync {:.1} ms",
        with.commit_ms, without.commit_ms
    );
    println!(
        "   plain snapshot + send  {plain_ms:.1} ms; ratio of the added time {:.2} (target: at most 0.7)",
        added / plain_ms
    );
    let [one, many] = with.rates;
    println!(
        "   commits a second       {one:.1} with 1 client, {many:.1} with 16; ratio {:.1} (target: at least 12)",
        many / one
    );
    let (request, before) = (with.request_ms, without.request_ms);
    println!(
        "   request                {request:.2} ms, without sync {before:.2} ms (target: at most 1 ms more)"
    );
    let (rate, before) = (with.download_mib, baseline_mib);
    println!(
        "   download               {rate:.0} MiB/s, without sync {before:.0} MiB/s; ratio {:.2} (target: at least 0.9)",
        rate / before
    );
    println!("   idle for {SERIES:?}           {idle} snapshots (target: none)");
    lab.end().await
}

/// Repeats a request, and returns the median of its seconds.
async fn get(path: &str, count: u32) -> anyhow::Result<f64> {
    let (http, mut times) = (scrap_wire::plain_client().build()?, Vec::new());
    for _ in 0..count {
        let began = Instant::now();
        let mut response =
            http.get(format!("http://{ADDRESS}/{path}")).send().await?.error_for_status()?;
        while response.chunk().await?.is_some() {}
        times.push(began.elapsed().as_secs_f64());
    }
    Ok(median(times))
}

/// Returns the mebibytes per second of a download.
async fn download() -> anyhow::Result<f64> {
    Ok(f64::from(DOWNLOAD_MIB) / get("large", 75).await?)
}

async fn measure() -> anyhow::Result<Figures> {
    let (download_mib, request_ms) = (download().await?, get("", 1000).await? * 1000.0);
    let (one, many) = (commits(1).await?, commits(16).await?);
    let rates = [&one, &many].map(|times| times.len() as f64 / SERIES.as_secs_f64());
    Ok(Figures { commit_ms: median(one), rates, request_ms, download_mib })
}

/// Lets clients insert rows for some time. Returns the milliseconds of each commit.
async fn commits(clients: usize) -> anyhow::Result<Vec<f64>> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(Postgres::connect().await?);
    }
    let (mut tasks, end) = (JoinSet::new(), Instant::now() + SERIES);
    for mut postgres in connections {
        tasks.spawn(async move {
            let mut times = Vec::new();
            while Instant::now() < end {
                let began = Instant::now();
                postgres.query("insert into numbers values (txid_current())").await?;
                times.push(began.elapsed().as_secs_f64() * 1000.0);
            }
            anyhow::Ok(times)
        });
    }
    Ok(tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

/// Stops PostgreSQL, which writes by itself, and counts the snapshots after the last regular one.
async fn idle_snapshots(lab: &Lab) -> anyhow::Result<u64> {
    lab.ctl(&["maintenance", NAME]).await?;
    lab.ctl(&["exec", NAME, "--", "sv", "-w", "60", "stop", "/etc/service/postgres"]).await?;
    let owner = lab.owner(NAME).await?;
    let list =
        format!("zfs list -H -o name -t snapshot -r {}", lab.dataset_of(&owner, NAME).await?);
    let mut numbers = [0; 2];
    for number in &mut numbers {
        tokio::time::sleep(SERIES).await;
        let names = lab.sh(&owner, &list).await?;
        let names = names.lines().filter_map(|line| line.split_once('@')?.1.parse().ok());
        *number =
            names.map(|name: scrap_schema::snapshot::SnapshotName| name.seq).max().unwrap_or(0);
    }
    Ok(numbers[1] - numbers[0])
}
