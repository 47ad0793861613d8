//! Measures streams between two nodes: a whole grain, and an increment of one mebibyte.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use scrap_schema::time::Timestamp;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, SOON};

use crate::median;
use crate::plain::{self, ReceivedBytes};

/// Size of the whole grain in bytes.
const WHOLE: usize = 1 << 30;
const INCREMENT: usize = 1 << 20;
const ROUNDS: usize = 20;

fn mib_per_second(bytes: u64, time: Duration) -> f64 {
    bytes as f64 / f64::from(1 << 20) / time.as_secs_f64()
}

/// Launches a grain on ada and waits until it answers.
async fn grain(lab: &Lab) -> anyhow::Result<WebSite> {
    let site = WebSite::new("book", WebServer::Nginx, 40)?.prefer_node("ada");
    lab.apply(&site.manifest()).await?;
    wait_for(SOON, "grain book responds", async || site.front_page().await.map(Some)).await?;
    Ok(site)
}

/// Measures the first copy of a grain, compared with the same amount of data through the plain tools.
pub(crate) async fn stream(lab: &Lab) -> anyhow::Result<()> {
    grain(lab).await?;
    // Only ben receives copies, so that there is no other traffic on the network.
    lab.ctl(&["node", "cordon", "cleo"]).await?;
    let fill = format!("head -c {WHOLE} /dev/urandom >/data");
    lab.ctl(&["exec", "book", "--", "sh", "-c", &fill]).await?;
    let received_bytes = ReceivedBytes::start(lab, "ben")?;
    lab.apply(&policy(1)).await?;
    let first = received_bytes.wait_for_data().await?;
    let copied = wait_for(10 * SOON, "the copy is complete", async || {
        // Requests would take processor time from the stream, but not from the plain tools.
        if received_bytes.bytes()? < WHOLE as u64 {
            return Ok(None);
        }
        let grain = lab.api.grain("book").await?;
        Ok(grain.status.copies.iter().any(|copy| copy.snapshot.is_some()).then(Instant::now))
    })
    .await?;
    let bytes = received_bytes.bytes()?;
    let scrap_figure = mib_per_second(bytes, copied - first);
    println!(
        "SCRAP: {scrap_figure:.1} MiB/s, {} MiB from the first byte until the copy is complete",
        bytes >> 20
    );

    let dataset = plain::dataset(lab, "plain", u64::try_from(WHOLE)?).await?;
    let send = format!("zfs send {dataset}@a");
    let bytes = plain::size(lab, &send).await?;
    let mut figures = Vec::new();
    for round in 0..3 {
        let target = format!("{}-ben/plain{round}", lab.name);
        let (_, time) = plain::pipe(lab, &send, &target).await?;
        figures.push(mib_per_second(bytes, time));
    }
    println!("plain: {figures:.1?} MiB/s, zfs send | socat | zfs receive, {} MiB", bytes >> 20);
    println!("ratio: {:.0} % of the plain tools", 100.0 * scrap_figure / median(figures));
    Ok(())
}

/// Returns the times at which ada had sent each increment and received the confirmation of ben, from its log.
fn send_times(lab: &Lab) -> anyhow::Result<Vec<Timestamp>> {
    let log = std::fs::read_to_string(lab.dir.join("nodes/ada/scrapd.log"))?;
    let lines = log.lines().filter(|line| line.contains("send increment of"));
    let done = lines.filter(|line| line.contains("done") && !line.contains("failed"));
    let plain =
        |text: &str| text.trim_start_matches("\u{1b}[2m").trim_end_matches("\u{1b}[0m").to_owned();
    let times = done.filter_map(|line| line.split_whitespace().next().map(plain));
    let parsed = times.map(|time| Ok(serde_json::from_value(time.into())?));
    let parsed: anyhow::Result<Vec<Timestamp>> = parsed.collect();
    parsed.context("the log lines of node ada do not begin with a time")
}

/// Returns the time at which the newest snapshot of ada was requested.
async fn newest_snapshot_time(lab: &Lab) -> anyhow::Result<Timestamp> {
    let text = format!("zfs get -Hp -r -o value scrap:created {}/grains", lab.dataset("ada"));
    let output = lab.sh("ada", &text).await?;
    let newest = output.lines().filter_map(|line| line.trim().parse().ok()).max();
    newest.map(Timestamp).context("there is no snapshot")
}

/// Measures an increment of one mebibyte, from its snapshot until the copy counts.
pub(crate) async fn increment(lab: &Lab) -> anyhow::Result<()> {
    let site = grain(lab).await?;
    lab.wait_for_copies("book", 1).await?;
    let mut scrap_figure = Vec::new();
    let mut known_count = send_times(lab)?.len();
    for _ in 0..ROUNDS {
        site.fill(INCREMENT).await?;
        let ended = wait_for(SOON, "the increment is copied", async || {
            let sent = send_times(lab)?;
            Ok(sent
                .get(known_count..)
                .and_then(<[Timestamp]>::last)
                .map(|last| (sent.len(), *last)))
        });
        let (count, ended) = ended.await?;
        known_count = count;
        scrap_figure.push(ended.since(newest_snapshot_time(lab).await?).ms() as f64);
        // If a snapshot is taken while the file is written, the rest arrives with another increment.
        lab.wait_for_copies("book", 1).await?;
        known_count = known_count.max(send_times(lab)?.len());
    }
    let scrap_figure = median(scrap_figure);
    println!(
        "SCRAP:   median {scrap_figure:.0} ms from the snapshot until both nodes hold it, {ROUNDS} rounds"
    );

    let dataset = plain::dataset(lab, "plain", 1 << 20).await?;
    let target = format!("{}-ben/plain", lab.name);
    plain::pipe(lab, &format!("zfs send {dataset}@a"), &target).await?;
    let mut piped = Vec::new();
    for round in 0..ROUNDS {
        let last = if round == 0 { "a".to_owned() } else { format!("r{}", round - 1) };
        lab.sh("ada", "head -c 1048576 /dev/urandom >/run/plain/data").await?;
        let send = format!(
            "zfs snapshot {dataset}@r{round} && zfs send -i {dataset}@{last} {dataset}@r{round}"
        );
        let (total, _) = plain::pipe(lab, &format!("{{ {send}; }}"), &target).await?;
        piped.push(total.as_secs_f64() * 1000.0);
    }
    let piped = median(piped);
    println!("plain:   median {piped:.0} ms, zfs snapshot, zfs send -i | socat | zfs receive");
    println!("ratio:   {:.2} times the plain tools", scrap_figure / piped);
    syncoid(lab, &dataset).await
}

/// Measures syncoid between two pools of one node, if it is installed.
async fn syncoid(lab: &Lab, dataset: &str) -> anyhow::Result<()> {
    // The package is only unpacked, because it depends on another ZFS than the one that can be installed here.
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/syncoid/usr");
    let (program, perl) = (unpacked.join("sbin/syncoid"), unpacked.join("share/perl5"));
    let program =
        if program.exists() { program.display().to_string() } else { "syncoid".to_owned() };
    if !lab.sh("ada", &format!("command -v {program} || true")).await?.contains("syncoid") {
        println!("syncoid: not installed");
        return Ok(());
    }
    let (file, pool) = (lab.dir.join("second.img"), format!("{}-second", lab.name));
    let make = format!("truncate -s 2G {0}; zpool create -f -m none {pool} {0}", file.display());
    lab.sh("ada", &make).await?;
    let sync = format!(
        "PERL5LIB={} {program} --quiet --no-privilege-elevation {dataset} {pool}/plain",
        perl.display()
    );
    if let Err(error) = lab.sh("ada", &sync).await {
        println!("syncoid: does not work with this ZFS: {error:#}");
        return Ok(());
    }
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        // The names of its snapshots contain the time in seconds, so each round needs a new second.
        let next = "head -c 1048576 /dev/urandom >/run/plain/data; now=$(date +%s); until [ $(date +%s) -gt $now ]; do sleep 0.01; done";
        lab.sh("ada", next).await?;
        let began = Instant::now();
        lab.sh("ada", &sync).await?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    println!("syncoid: median {:.0} ms, between two pools of one node", median(times));
    Ok(())
}
