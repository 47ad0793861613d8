//! Measures whether the start of a grain depends on the number of files in its volume.

use scrap_tests::platform::web_site::WebServer;
use scrap_tests::platform::{Lab, LabSpec, template};
use tokio::time::Instant;

use crate::median;

const FILES: [u32; 2] = [10, 200_000];
const ROUNDS: usize = 9;

/// Starts two grains in turn. Each has a writable volume with another `user` than that of its files.
pub(crate) async fn volumes() -> anyhow::Result<()> {
    let file = template::build(WebServer::Busybox, &[]).await?;
    // zfs-fuse cannot map owners. One node has no copies, whose scans would take the processors.
    let lab =
        Lab::start(LabSpec::default().option("--datasets", "dir").option("--nodes", "1")).await?;
    lab.import(WebServer::Busybox, &file).await?;
    for files in FILES {
        let (grain, volume) = (format!("g{files}"), format!("v{files}"));
        lab.ctl(&["volume", "create", &volume]).await?;
        lab.ctl(&["launch", "busybox", &grain, "--volume", &format!("{volume}:/v:user=33")])
            .await?;
        lab.ctl(&[
            "exec",
            &grain,
            "--",
            "sh",
            "-c",
            &format!("cd /v && seq {files} | xargs touch"),
        ])
        .await?;
    }
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (files, times) in FILES.iter().zip(&mut times) {
            let grain = format!("g{files}");
            lab.ctl(&["stop", &grain]).await?;
            let began = Instant::now();
            lab.ctl(&["start", &grain, "--no-wait"]).await?;
            lab.wait_for_output(
                &["exec", &grain, "--", "stat", "-c", "mode %a", "/v/1"],
                "mode 644",
            )
            .await?;
            times.push(began.elapsed().as_secs_f64() * 1000.0);
        }
    }
    let [few, many] = times.map(median);
    println!(
        "from `start` until a program in the grain sees a file, median of {ROUNDS}: {few:.0} ms with {} files, {many:.0} ms with {}; ratio {:.2}",
        FILES[0],
        FILES[1],
        many / few
    );
    lab.end().await
}
