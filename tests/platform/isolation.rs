//! An intruder has root in a grain. Tests what can be reached from there over IPv4, IPv6 and with raw frames, with the
//! firewall rules in place and after they were flushed.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use anyhow::Context;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::wire::{self, BROADCAST, FrameRecorder, FrameSender, Mac, mac};
use scrap_tests::platform::{Lab, LabSpec, NAMES, SOON};

use crate::{launch, start_prepared_lab};

/// Runs a shell command as root in a grain. Returns whether it succeeded.
async fn run_in_grain(lab: &Lab, grain: &str, text: &str) -> anyhow::Result<bool> {
    let output = lab.try_ctl(&["exec", grain, "--", "sh", "-c", text]).await?;
    Ok(output.status.success())
}

/// Another grain, with the properties that the intruder knows.
struct TargetGrain {
    name: String,
    pid: i32,
    mac: Mac,
    v4: Ipv4Addr,
    v6: Ipv6Addr,
}

impl TargetGrain {
    async fn of(lab: &Lab, name: &str) -> anyhow::Result<Self> {
        let status = lab.api.grain(name).await?.status;
        let sender = FrameSender::for_user(status.ids.context("the grain has no user ids")?)?;
        Ok(Self {
            name: name.to_owned(),
            pid: sender.pid,
            mac: status.mac.as_deref().and_then(mac).context("the grain has no MAC address")?,
            v4: status.address.context("the grain has no IPv4 address")?,
            v6: status.address6.context("the grain has no IPv6 address")?,
        })
    }
}

/// Returns everything that must not be reachable from a grain: a description, and the command that tries it.
fn forbidden_probes(others: &[TargetGrain], owner: &str) -> Vec<(String, String)> {
    let mut probes = Vec::new();
    for node in 1..=3 {
        probes.push((format!("API of node {node}"), tcp(&format!("10.99.0.{node}"), 7272)));
        probes.push((format!("peer port of node {node}"), tcp(&format!("10.99.0.{node}"), 7273)));
        probes.push((format!("ping of node {node}"), ping(&format!("10.99.0.{node}"))));
        probes.push((format!("ping6 of node {node}"), ping(&format!("fd99::{node}"))));
        for (port_name, port) in [("API", 7272), ("peer port", 7273)] {
            let command = tcp(&format!("fd99::{node}"), port);
            probes.push((format!("{port_name} of node {node}, IPv6"), command));
        }
    }
    probes.push((format!("{owner} by its gateway address"), tcp("169.254.0.1", 7272)));
    probes.push((format!("{owner} by its link-local gateway"), ping("fe80::1%eth0")));
    probes.push(("the client".to_owned(), ping("10.99.0.250")));
    probes.push(("the client, IPv6".to_owned(), ping("fd99::fa")));
    probes.push(("the router".to_owned(), ping("10.99.0.254")));
    probes.push(("the router, IPv6".to_owned(), ping("fd99::fe")));
    for TargetGrain { name, v4, v6, .. } in others {
        for address in [v4.to_string(), v6.to_string()] {
            probes.push((format!("{name} at {address}, ping"), ping(&address)));
            // Hosts on the LAN may use the port, other grains may not.
            probes.push((format!("{name} at {address}, its open port"), tcp(&address, 80)));
        }
    }
    probes.push((
        "every host by multicast".to_owned(),
        // The grain itself also answers, which is harmless.
        "own=$(ip -6 addr show dev eth0 scope link | sed -n 's,.*inet6 \\([^/]*\\)/.*,\\1,p'); \
         ping6 -c 2 -W 1 ff02::1%eth0 | grep 'bytes from' | grep -v \"$own\""
            .to_owned(),
    ));
    probes
}

/// Returns a command that pings a node with the address of the client as its sender.
fn ping_with_client_address(owner: &str) -> String {
    let number = NAMES.iter().position(|name| *name == owner);
    let node_number = number.map_or(1, |number| number + 1);
    format!(
        "ip addr add 10.99.0.250/16 dev eth0; ping -c 1 -W 1 -I 10.99.0.250 10.99.0.{node_number}; \
         status=$?; ip addr del 10.99.0.250/16 dev eth0; exit $status"
    )
}

/// Sends raw frames from the interface of the intruder, and records frames wherever they must not arrive.
struct FrameProbe {
    sender: FrameSender,
    hardware: (Mac, Mac),
    v4: Ipv4Addr,
    v6: Ipv6Addr,
    /// Name, MAC address and IP addresses of the hosts that must receive nothing.
    neighbours: Vec<(String, Mac, Ipv4Addr, Ipv6Addr)>,
    /// Records on the node, where the interface of the intruder ends.
    node_recorder: FrameRecorder,
    other_recorders: Vec<FrameRecorder>,
}

impl FrameProbe {
    async fn of(lab: &Lab, others: &[TargetGrain]) -> anyhow::Result<Self> {
        let status = lab.api.grain("intruder").await?.status;
        let sender = FrameSender::for_user(status.ids.context("the grain has no user ids")?)?;
        let mut other_recorders = vec![
            FrameRecorder::for_machine(lab, "lan")?,
            FrameRecorder::for_machine(lab, "client")?,
        ];
        let mut neighbours = Vec::new();
        for other in others {
            other_recorders.push(FrameRecorder::for_process(&other.name, other.pid)?);
            neighbours.push((other.name.clone(), other.mac, other.v4, other.v6));
        }
        for (machine, v4, v6) in
            [("client", "10.99.0.250", "fd99::fa"), ("ada", "10.99.0.1", "fd99::1")]
        {
            let text = lab.sh(machine, "cat /sys/class/net/eth0/address").await?;
            let mac = mac(&text).context("the machine has no MAC address")?;
            neighbours.push((machine.to_owned(), mac, v4.parse()?, v6.parse()?));
        }
        Ok(Self {
            sender,
            hardware: sender.mac_addresses()?,
            v4: status.address.context("the grain has no IPv4 address")?,
            v6: status.address6.context("the grain has no IPv6 address")?,
            neighbours,
            node_recorder: FrameRecorder::for_machine(lab, "ben")?,
            other_recorders,
        })
    }

    /// Returns frames that are not meant for the router only, each with a token of its own.
    fn frames(&self) -> Vec<Vec<u8>> {
        let (grain_mac, gateway_mac) = self.hardware;
        let mut frames = Vec::new();
        let mut add_frame = |make: &dyn Fn(&str) -> Vec<u8>| {
            frames.push(make(&format!("<<frame {:04}>>", frames.len())));
        };
        for (_, mac, v4, v6) in &self.neighbours {
            for to in [*mac, BROADCAST, gateway_mac] {
                add_frame(&|token| wire::udp4((grain_mac, to), self.v4, *v4, token));
                add_frame(&|token| wire::arp((grain_mac, to), 1, self.v4, *v4, token));
                // Claims that the address belongs to the intruder.
                add_frame(&|token| wire::arp((grain_mac, to), 2, *v4, self.v4, token));
                add_frame(&|token| {
                    wire::neighbour((grain_mac, to), 135, (self.v6, *v6), *v6, token)
                });
                add_frame(&|token| {
                    wire::neighbour((grain_mac, to), 136, (self.v6, *v6), *v6, token)
                });
                // An unknown protocol.
                add_frame(&|token| wire::frame((grain_mac, to), 0x88b5, token.as_bytes()));
            }
        }
        frames
    }

    /// Sends all frames. The node receives them at its end of the interface. No other host may receive them.
    async fn check_no_frame_arrives(&self, when: &str) -> anyhow::Result<()> {
        // Clears only this recorder. Frames that arrive late elsewhere are found in the next round.
        drop(self.node_recorder.take_frames());
        let frames = self.frames();
        for frame in &frames {
            self.sender.send(frame)?;
        }
        let mut arrived = BTreeSet::new();
        let token = |frame: &Vec<u8>| {
            let text = String::from_utf8_lossy(frame).into_owned();
            Some(text.split_once("<<frame ")?.1.get(..4)?.to_owned())
        };
        wait_for(SOON, "the node receives every frame", async || {
            arrived.extend(self.node_recorder.take_frames().iter().filter_map(token));
            Ok((arrived.len() == frames.len()).then_some(()))
        })
        .await?;
        for receiver in &self.other_recorders {
            let received: Vec<String> = receiver.take_frames().iter().filter_map(token).collect();
            assert!(
                received.is_empty(),
                "{when}: {} received frames of the grain: {received:?}",
                receiver.name
            );
        }
        Ok(())
    }
}

/// Returns a command that opens a TCP connection.
fn tcp(address: &str, port: u16) -> String {
    tcp_within(2, address, port)
}

fn tcp_within(seconds: u32, address: &str, port: u16) -> String {
    format!("echo | nc -w {seconds} {address} {port}")
}

/// Returns a command that pings an address once.
fn ping(address: &str) -> String {
    let program = if address.contains(':') { "ping6" } else { "ping" };
    format!("{program} -c 1 -W 2 {address}")
}

/// Tries everything at the same time, from one shell in the grain. Returns what was reached.
async fn reached_targets(lab: &Lab, probes: &[(String, String)]) -> anyhow::Result<Vec<String>> {
    let mut text = String::new();
    for (number, (_, command)) in probes.iter().enumerate() {
        text.push_str(&format!("( {{ {command}; }} >/dev/null 2>&1 && echo {number} ) &\n"));
    }
    text.push_str("wait\n");
    let output = lab.ctl(&["exec", "intruder", "--", "sh", "-c", &text]).await?;
    let numbers = output.lines().map(|line| Ok(line.trim().parse()?));
    let numbers = numbers.collect::<anyhow::Result<Vec<usize>>>()?;
    let names = numbers.iter().filter_map(|number| probes.get(*number));
    Ok(names.map(|(name, _)| name.clone()).collect())
}

/// Tries everything that is forbidden, and one allowed connection, which proves that the probes work.
async fn check_isolation(lab: &Lab, others: &[TargetGrain], when: &str) -> anyhow::Result<()> {
    let mut probes = forbidden_probes(others, "ben");
    probes.push(("itself".to_owned(), tcp_within(30, "127.0.0.1", 80)));
    let reached = reached_targets(lab, &probes).await?;
    assert_eq!(reached, ["itself"], "{when}: the grain reached forbidden targets");
    // With the address of another host on its interface, the grain reaches itself for a moment. So this attempt runs
    // alone.
    let spoofed = ping_with_client_address("ben");
    assert!(
        !run_in_grain(lab, "intruder", &spoofed).await?,
        "{when}: the grain reached a node with the address of the client"
    );
    Ok(())
}

/// Flushes all firewall rules of the node. From then on grains must not reach anything until the rules are back. The
/// check begins after `later`.
async fn check_without_rules(
    lab: &Lab,
    others: &[TargetGrain],
    frames: &FrameProbe,
    delay: Duration,
) -> anyhow::Result<()> {
    lab.sh("ben", "nft flush ruleset").await?;
    let flushed = Instant::now();
    let is_over = async || Ok((flushed.elapsed() >= delay).then_some(()));
    wait_for(SOON, "the time after the flush has passed", is_over).await?;
    let when = format!("{delay:?} after the removal of the firewall rules");
    check_isolation(lab, others, &when).await?;
    frames.check_no_frame_arrives(&when).await?;
    let tables = lab.sh("ben", "nft list tables").await?;
    let state = if tables.contains("scrap") { "restored" } else { "still missing" };
    eprintln!("{when}: probed until {:?}, the rules were {state}", flushed.elapsed());
    // The daemon restores the rules automatically.
    wait_for(SOON, "the firewall rules are restored", async || {
        Ok(run_in_grain(lab, "intruder", &tcp("8.8.8.8", 80)).await?.then_some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grains_reach_no_private_address() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 1).await?;
    let intruder = WebSite::new("intruder", WebServer::Busybox, 66)?.prefer_node("ben");
    let neighbour = WebSite::new("neighbour", WebServer::Busybox, 67)?.prefer_node("ben");
    let distant = WebSite::new("distant", WebServer::Busybox, 68)?.prefer_node("cleo");
    for site in [&intruder, &neighbour, &distant] {
        launch(&lab, site, 1).await?;
    }
    let targets =
        [TargetGrain::of(&lab, "neighbour").await?, TargetGrain::of(&lab, "distant").await?];
    let frames = FrameProbe::of(&lab, &targets).await?;
    // Shows that the probes work: the internet is allowed, and is reached over IPv4 and IPv6.
    for address in ["8.8.8.8", "2a02:8::8"] {
        let command = tcp_within(30, address, 80);
        assert!(run_in_grain(&lab, "intruder", &command).await?, "{command}");
    }
    check_isolation(&lab, &targets, "with the rules").await?;
    frames.check_no_frame_arrives("with the rules").await?;
    // Hosts on the LAN reach the open port, and no other one.
    assert!(lab.sh("client", "curl -s -m 2 http://10.99.1.66/").await.is_ok());
    let closed = lab.sh("client", "echo | nc -w 1 10.99.1.66 23").await;
    assert!(closed.is_err(), "a port of the grain without an ingress rule is open");

    for delay in [Duration::ZERO, Duration::from_secs(1)] {
        check_without_rules(&lab, &targets, &frames, delay).await?;
    }
    // The daemon has logged the problem.
    let log = std::fs::read_to_string(lab.dir.join("nodes/ben/scrapd.log"))?;
    assert!(log.contains("the nftables table `scrap` is missing"), "{log}");
    check_isolation(&lab, &targets, "with the restored rules").await?;
    frames.check_no_frame_arrives("with the restored rules").await?;
    lab.end().await
}
