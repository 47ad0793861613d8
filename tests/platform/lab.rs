//! Tests of the lab itself: its network, its power, and that nothing is left of it, even if it was killed while it
//! started.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process_group};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::leftovers::LabTrace;
use scrap_tests::platform::{Lab, LabSpec, SOON, lab_program, leave_network, new_name};

/// Returns the settings of a lab whose machines run no daemon.
fn lab_without_daemons() -> LabSpec {
    LabSpec { options: ["--bare", "--size", "1G"].map(ToOwned::to_owned).into(), name: None }
}

#[tokio::test]
#[ignore = "needs lab"]
async fn lab_machines_have_own_links_power_and_pools() -> anyhow::Result<()> {
    let lab = Lab::start(lab_without_daemons()).await?;
    lab.sh("client", "ping -c 1 -W 5 10.99.0.2 && ping -6 -c 1 -W 5 fd99::2").await?;
    let page = lab.sh("ben", "busybox wget -q -O - http://8.8.8.8/").await?;
    assert_eq!(page, "the internet of the lab\n");

    // A change to one pool is not visible on another one.
    let dataset = lab.dataset("ben");
    let list = lab.sh("ben", &format!("zfs create {dataset}/mine && zfs list -H -o name")).await?;
    assert!(list.contains(&format!("{dataset}/mine")), "{list}");
    let list = lab.sh("ada", "zfs list -H -o name").await?;
    assert!(list.contains(&lab.dataset("ada")) && !list.contains("-ben"), "{list}");

    lab.run_command(&["cut", "ben"]).await?;
    assert!(
        lab.sh("client", "ping -c 1 -W 1 10.99.0.2").await.is_err(),
        "the client reaches a disconnected node"
    );
    lab.run_command(&["join", "ben"]).await?;
    lab.sh("client", "ping -c 3 -W 5 10.99.0.2").await?;

    // A power cut ends everything on the node. Data that was on its pool is there afterwards.
    lab.sh(
        "ben",
        &format!("zfs snapshot {dataset}/mine@kept; setsid sleep 1000 >/dev/null 2>&1 &"),
    )
    .await?;
    lab.run_command(&["kill", "ben"]).await?;
    assert!(lab.exec("ben", &["true"]).await?.combined().contains("ben is down"));
    lab.run_command(&["start", "ben"]).await?;
    let processes = lab.sh("ben", "ps -e -o args").await?;
    assert!(!processes.contains("sleep 1000"), "{processes}");
    lab.sh("ben", &format!("zfs get -Hp guid {dataset}/mine@kept")).await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn daemons_have_real_time_priority_also_after_a_power_cut() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--nodes", "2").option("--size", "1G")).await?;
    lab.run_command(&["kill", "ben"]).await?;
    lab.run_command(&["start", "ben"]).await?;
    for node in ["ada", "ben"] {
        wait_for(SOON, "a thread of scrapd has real-time priority", async || {
            let classes = lab.sh(node, "ps -L -o cls= -p $(pgrep -d , -x scrapd)").await?;
            Ok(classes.contains("RR").then_some(()))
        })
        .await?;
    }
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn two_labs_are_isolated() -> anyhow::Result<()> {
    let spec = lab_without_daemons().option("--nodes", "1");
    let one = Lab::start(spec.clone()).await?;
    let two = Lab::start(spec).await?;
    two.end().await?;
    one.sh("client", "ping -c 1 -W 5 10.99.0.1").await?;
    one.sh("ada", "zpool list -H").await?;
    one.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn interrupted_lab_is_torn_down() -> anyhow::Result<()> {
    leave_network()?;
    // At several stages: with only a folder, with some machines, with pools.
    for pause in [50, 400, 1500, 4000] {
        let name = new_name();
        let trace = LabTrace::begin(&name);
        let mut command = Command::new(lab_program());
        command.args(["--name", &name, "up", "--bare", "--size", "1G"]).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn()?;
        // Does not wait for a condition, because the lab may be killed at any point.
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let group = Pid::from_raw(i32::try_from(child.id())?).context("invalid pid of the lab")?;
        kill_process_group(group, Signal::KILL)?;
        child.wait()?;
        trace.record_networks();
        trace.record_end(None);
        for _ in 0..2 {
            let down = Command::new(lab_program()).args(["--name", &name, "down"]).output()?;
            assert!(down.status.success(), "{}", String::from_utf8_lossy(&down.stderr));
        }
        assert_eq!(trace.remaining(), Vec::<String>::new(), "killed after {pause} ms");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn lab_is_removed_when_its_owner_process_exits() -> anyhow::Result<()> {
    let lab = Lab::start(lab_without_daemons()).await?;
    let trace = lab.trace.clone();
    leave_network()?;
    // Three nodes have seven machines. Everything that belongs to them is found as long as it exists.
    assert_eq!(trace.machines(), 7, "{trace:?}");
    let present = trace.remaining();
    // ZFS in the kernel has no process in the lab.
    let pool = if Path::new("/dev/zfs").exists() { "pool " } else { "pool.img open" };
    for resource in
        ["folder ", pool, "the network of ada", "its control group", "control group /sys"]
    {
        assert!(
            present.iter().any(|line| line.contains(resource)),
            "no {resource} in {present:#?}"
        );
    }
    // Simulates a failed test.
    trace.record_end(None);
    drop(lab);
    wait_for(SOON, "the lab is removed completely", async || {
        Ok(trace.remaining().is_empty().then_some(()))
    })
    .await
}
