//! Measures the nightly backup of a grain with 2 GiB in 20,000 files, of which 1 % have changed.

use std::time::Instant;

use anyhow::Context as _;
use scrap_host::os::clock;
use scrap_schema::api::EventsView;
use scrap_schema::time::Timestamp;
use scrap_tests::platform::Lab;
use scrap_tests::platform::web_site::{WebServer, WebSite, policy};

use crate::median;

const FILES: u64 = 20_000;
const FILE_BYTES: u64 = (2 << 30) / FILES;
const ROUNDS: u64 = 5;

/// The grain, and the commands on its node.
struct Bench<'a> {
    lab: &'a Lab,
    dataset: String,
    /// The folder with the data of the grain.
    data: String,
}

impl Bench<'_> {
    /// Fills this number of files with new data, from the file `first` on.
    async fn write(&self, first: u64, count: u64) -> anyhow::Result<()> {
        let (data, bytes) = (&self.data, count * FILE_BYTES);
        let split = format!("split -b {FILE_BYTES} -a 5 --numeric-suffixes={first}");
        let text = format!("cd {data}/rootfs/srv; head -c {bytes} /dev/urandom | {split}");
        self.lab.sh("ada", &text).await.map(drop)
    }

    /// Returns the duration of a command in seconds.
    async fn time(&self, text: &str) -> anyhow::Result<f64> {
        let began = Instant::now();
        self.lab.sh("ada", text).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Creates a target, and waits for its first backup.
    async fn use_target(&self, name: &str, spec: &str) -> anyhow::Result<()> {
        let manifests = format!(
            "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: {name}}}\n\
             spec: {{node: ada, {spec}}}\n---\n{}  backup: {{targets: [{name}], every: 365d, testEvery: 0s}}\n",
            policy(0)
        );
        self.lab.apply(&manifests).await?;
        self.lab.ctl(&["target", "wait", name, "--timeout", "1h"]).await.map(drop)
    }

    /// Returns the seconds from a request until the backup is in the catalog, and until the target is pruned. Takes the
    /// first from the event of the backup, because frequent queries would take the processor from restic.
    async fn back_up(&self, target: &str) -> anyhow::Result<(f64, f64)> {
        let began = clock::wall();
        self.lab.ctl(&["backup", "now", "--no-wait"]).await?;
        self.lab.ctl(&["target", "wait", target]).await?;
        let seconds = |time: Timestamp| time.since(began).ms() as f64 / 1000.0;
        let pruned = seconds(clock::wall());
        let EventsView { events, .. } = self.lab.api.get("/v1/events?topic=backup").await?;
        let mut listed =
            events.iter().filter(|it| it.at > began && it.message.contains("is backed up"));
        Ok((seconds(listed.next().context("no backup was made")?.at), pruned))
    }

    /// Alternates between SCRAP and a plain command, whose variable `round` counts from 1.
    async fn compare(&self, target: &str, (what, plain): (&str, &str)) -> anyhow::Result<()> {
        let (mut listed, mut pruned, mut plain_times) = (Vec::new(), Vec::new(), Vec::new());
        for round in 1..=ROUNDS {
            self.write(round * FILES / 100, FILES / 100).await?;
            plain_times.push(self.time(&format!("round={round}; {plain}")).await?);
            let times = self.back_up(target).await?;
            listed.push(times.0);
            pruned.push(times.1);
        }
        let (listed, pruned, plain) = (median(listed), median(pruned), median(plain_times));
        println!(
            "SCRAP: median {listed:.1} s until the backup is listed, {pruned:.1} s with the maintenance of the target"
        );
        println!("plain: median {plain:.1} s, {what}");
        println!("ratio: {:.2} times the plain tools", listed / plain);
        Ok(())
    }

    async fn restic(&self) -> anyhow::Result<()> {
        let dir = self.lab.dir.display();
        self.use_target("restic", &format!("restic: {{repository: {dir}/restic}}")).await?;
        let restic = format!("RESTIC_PASSWORD=x restic -q -r {dir}/plain --cache-dir {dir}/cache");
        let backup = format!("cd {}; {restic} backup .", self.data);
        self.time(&format!("{restic} init; {backup}")).await?;
        self.compare("restic", ("restic backup of the files of the running grain", &backup))
            .await?;

        // A new clone has no cached attributes, which matters most on zfs-fuse.
        let (dataset, clone) = (&self.dataset, format!("{}-ada/clone", self.lab.name));
        let consistent = format!(
            "[ $round = 0 ] || zfs unmount {clone}$((round - 1)); zfs snapshot {dataset}@plain$round
             zfs clone -o mountpoint=/run/clone {dataset}@plain$round {clone}$round
             cd /run/clone; {restic} backup ."
        );
        self.time(&format!("round=0; {consistent}")).await?;
        self.compare("restic", ("restic backup of a new clone of a snapshot", &consistent)).await
    }

    async fn removable(&self) -> anyhow::Result<()> {
        let (dir, name, dataset) = (self.lab.dir.display(), &self.lab.name, &self.dataset);
        let create = format!(
            "mkdir {dir}/usb {dir}/other; truncate -s 4G {dir}/usb/red {dir}/other/blue
             zpool create -m none {name}-red {dir}/usb/red >&2; zpool list -H -o guid {name}-red
             zpool export {name}-red; zpool create -m none {name}-blue {dir}/other/blue >&2"
        );
        let guid = self.lab.sh("ada", &create).await?;
        let disks = format!("devices: {dir}/usb, disks: [{{name: red, guid: '{}'}}]", guid.trim());
        self.use_target("usb", &format!("allowPlaintext: true, removable: {{{disks}}}")).await?;
        let receive = format!("zfs receive -u {name}-blue/book; zpool export {name}-blue");
        self.time(&format!("zfs snapshot {dataset}@r0; zfs send {dataset}@r0 | {receive}")).await?;
        let plain = format!(
            "zpool import -d {dir}/other {name}-blue; zfs snapshot {dataset}@r$round
             zfs send -i @r$((round - 1)) {dataset}@r$round | {receive}"
        );
        self.compare("usb", ("zpool import, zfs send -i | zfs receive, zpool export", &plain)).await
    }
}

/// Measures a repository of restic and a removable pool.
pub(crate) async fn backup(lab: &Lab) -> anyhow::Result<()> {
    let site = WebSite::new("book", WebServer::Busybox, 40)?.prefer_node("ada");
    lab.apply(&site.manifest().replace("128MiB", "4GiB")).await?;
    let dataset = lab.dataset_of("ada", "book").await?;
    let data = lab.sh("ada", &format!("zfs get -H -o value mountpoint {dataset}")).await?;
    let data = data.lines().next().context("the dataset has no mountpoint")?.to_owned();
    let bench = Bench { lab, dataset, data };
    bench.write(0, FILES).await?;
    bench.restic().await?;
    bench.removable().await
}
