//! Measures the plain tools between the same pools: `zfs send`, a TCP connection of socat, `zfs receive`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::{Lab, SOON};

/// Port of the TCP connection.
const PORT: u16 = 9999;

/// Creates a dataset on ada with a file of this size, which cannot be compressed.
pub(crate) async fn dataset(lab: &Lab, name: &str, bytes: u64) -> anyhow::Result<String> {
    let dataset = format!("{}-ada/{name}", lab.name);
    let mount = format!("/run/{name}");
    let text = format!(
        "mkdir -p {mount}; zfs create -o mountpoint={mount} {dataset}; \
         head -c {bytes} /dev/urandom >{mount}/data; zfs snapshot {dataset}@a"
    );
    lab.sh("ada", &text).await?;
    Ok(dataset)
}

/// Clones the origin of a grain, mounts the clone and changes the owner of its files. Returns the duration.
pub(crate) async fn clone(lab: &Lab, grain: &str) -> anyhow::Result<Duration> {
    let of = lab.dataset_of("ada", grain).await?;
    let origin = lab.sh("ada", &format!("zfs get -Hp -o value origin {of}")).await?;
    // The clone stays until the lab ends, because some tools cannot unmount what was mounted just before.
    let (dataset, mount) =
        (format!("{}-ada/plain-{grain}", lab.name), format!("/run/plain-{grain}"));
    let began = Instant::now();
    let text = format!(
        "zfs clone -o mountpoint={mount} {} {dataset} && chown -hR 1000000:1000000 {mount}",
        origin.trim()
    );
    lab.sh("ada", &text).await?;
    Ok(began.elapsed())
}

/// Transfers a dataset of this size to ben, including an increment that was written last. This is the part of a
/// migration that concerns the data, without the stop and the start of the grain. Returns the median of five durations,
/// from the unmount on ada to the mount on ben.
pub(crate) async fn transfer_dataset(lab: &Lab, bytes: u64) -> anyhow::Result<Duration> {
    // These datasets also stay until the lab ends.
    let name = format!("over-{bytes}");
    let mount = format!("/run/{name}");
    let source = dataset(lab, &name, bytes).await?;
    let target = format!("{}-ben/{name}", lab.name);
    pipe(lab, &format!("zfs send {source}@a"), &target).await?;
    lab.sh("ben", &format!("mkdir -p {mount}; zfs set mountpoint={mount} {target}")).await?;
    let mut all = Vec::new();
    for (before, after) in ["a", "b", "c", "d", "e", "f"].into_iter().zip(["b", "c", "d", "e", "f"])
    {
        lab.sh("ben", &format!("zfs unmount {target}")).await?;
        lab.sh("ada", &format!("head -c 100000 /dev/urandom >{mount}/{after}; sync")).await?;
        let receive = format!(
            "socat -u TCP-LISTEN:{PORT},reuseaddr STDOUT | zfs receive {target}; \
             zfs mount {target} 2>/dev/null || mountpoint -q {mount}; date +%s%N"
        );
        let send = format!(
            "date +%s%N; zfs unmount {source}; zfs snapshot {source}@{after}; \
             zfs send -i @{before} {source}@{after} | \
             socat -u STDIN TCP:10.99.0.2:{PORT},retry=100,interval=0.02; zfs mount {source}"
        );
        let (ended, began) = tokio::join!(lab.sh("ben", &receive), lab.sh("ada", &send));
        let (ended, began): (u64, u64) = (ended?.trim().parse()?, began?.trim().parse()?);
        all.push(Duration::from_nanos(ended.saturating_sub(began)));
    }
    all.sort();
    Ok(all.get(2).copied().unwrap_or_default())
}

/// Returns the size of a stream in bytes.
pub(crate) async fn size(lab: &Lab, send: &str) -> anyhow::Result<u64> {
    Ok(lab.sh("ada", &format!("{send} | wc -c")).await?.trim().parse()?)
}

/// Sends a stream from ada to ben. Returns the duration of all commands, and the duration since the first mebibyte has
/// arrived.
pub(crate) async fn pipe(
    lab: &Lab,
    send: &str,
    target: &str,
) -> anyhow::Result<(Duration, Duration)> {
    let listen = format!("socat -u TCP-LISTEN:{PORT},reuseaddr STDOUT | zfs receive -u {target}");
    let began = Instant::now();
    let received_bytes = ReceivedBytes::start(lab, "ben")?;
    let send = async {
        let text = format!("{send} | socat -u STDIN TCP:10.99.0.2:{PORT},retry=100,interval=0.02");
        lab.sh("ada", &text).await
    };
    let (first, received, sent) =
        tokio::join!(received_bytes.wait_for_data(), lab.sh("ben", &listen), send);
    received?;
    sent?;
    // A small stream can end before its first mebibyte is noticed.
    let from_first = first.map_or_else(|_| began.elapsed(), |first| first.elapsed());
    Ok((began.elapsed(), from_first))
}

/// Writes a block, takes a snapshot and sends the increment to ben, this many times. Returns the milliseconds of each
/// snapshot with its transfer.
pub(crate) async fn rounds(lab: &Lab, count: u32) -> anyhow::Result<Vec<f64>> {
    let (source, target) =
        (dataset(lab, "rounds", 16 << 20).await?, format!("{}-ben/rounds", lab.name));
    pipe(lab, &format!("zfs send {source}@a"), &target).await?;
    lab.sh("ben", &format!("zfs set canmount=off {target}")).await?;
    let listen = format!(
        "socat TCP-LISTEN:{PORT},reuseaddr,fork,nodelay 'EXEC:zfs receive -u -F {target},nofork' >/dev/null 2>&1 </dev/null &"
    );
    lab.sh("ben", &listen).await?;
    let script = format!(
        "before=a; for round in $(seq {count}); do \
           dd if=/dev/urandom of=/run/rounds/data bs=8k count=1 conv=notrunc,fsync 2>/dev/null; \
           began=$(date +%s%N); zfs snapshot {source}@$round; \
           zfs send -i @$before {source}@$round | socat -t 60 - TCP:10.99.0.2:{PORT},nodelay,retry=50,interval=0.1; \
           echo $(($(date +%s%N) - began)); before=$round; \
         done"
    );
    let times = lab.sh("ada", &script).await?;
    lab.sh("ben", &format!("zfs list {target}@{count}")).await?;
    times.lines().map(|line| Ok(line.parse::<f64>()? / 1e6)).collect()
}

/// Counts the bytes that a node receives from the network.
pub(crate) struct ReceivedBytes {
    counter: PathBuf,
    base: u64,
}

impl ReceivedBytes {
    /// Starts to count.
    pub(crate) fn start(lab: &Lab, node: &str) -> anyhow::Result<Self> {
        let record = std::fs::read_to_string(lab.dir.join(format!("machines/{node}.inner")))?;
        let pid = record.split(' ').next().context("the record of the machine contains no pid")?;
        // Reads the statistics of the machine without running a program there.
        let counter = format!("/proc/{pid}/root/sys/class/net/eth0/statistics/rx_bytes").into();
        let mut received_bytes = Self { counter, base: 0 };
        received_bytes.base = received_bytes.bytes()?;
        Ok(received_bytes)
    }

    /// Returns the number of bytes since the start.
    pub(crate) fn bytes(&self) -> anyhow::Result<u64> {
        let all: u64 = std::fs::read_to_string(&self.counter)?.trim().parse()?;
        Ok(all - self.base)
    }

    /// Waits for the first mebibyte. Returns the time of its arrival.
    pub(crate) async fn wait_for_data(&self) -> anyhow::Result<Instant> {
        wait_for(SOON, "the node receives data", async || {
            Ok((self.bytes()? > 1 << 20).then(Instant::now))
        })
        .await
    }
}
