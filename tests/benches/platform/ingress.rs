//! Measures the proxy: the time until a new name answers, its failover, and its throughput, locally and through a VPS.

use std::time::Instant;

use anyhow::Context as _;
use scrap_schema::api::ClusterView;
use scrap_schema::timing::Timing;
use scrap_tests::platform::proxy::{ADDRESS, ProxyLab, TRAEFIK, VPS};
use scrap_tests::platform::{LabSpec, NAMES};

use super::median;

const HOSTS: [&str; 5] =
    ["a.home.test", "b.home.test", "c.home.test", "d.home.test", "e.home.test"];
const DOWNLOAD_MIB: u32 = 256;
const ROUNDS: usize = 9;
const PLAIN_PORT: u16 = 8443;

pub(crate) async fn ingress() -> anyhow::Result<()> {
    let it = ProxyLab::start(LabSpec::default().option("--outside", "vps")).await?;
    it.create_public(VPS, "").await?;
    let serve = format!(
        "truncate -s {DOWNLOAD_MIB}M /dev/shm/large; echo ok >/dev/shm/index.html; exec httpd -f -h /dev/shm"
    );
    it.lab
        .ctl(&[
            "launch",
            "--image",
            "echo",
            "web",
            "--publish",
            "80",
            "--disk",
            "64MiB",
            "--",
            "sh",
            "-c",
            &serve,
        ])
        .await?;
    let (mut times, mut serials) = (Vec::new(), Vec::new());
    let mut rules = vec![serde_json::json!({"port": 80})];
    for host in HOSTS {
        rules.push(serde_json::json!({"port": 80, "host": host, "public": true}));
        let (patch, began) =
            (serde_json::json!({"spec": {"ingress": rules}}).to_string(), Instant::now());
        it.lab.ctl(&["api", "patch", "/v1/grains/web?force=true", "--data", &patch]).await?;
        serials.push(it.serial(host).await?);
        times.push(began.elapsed().as_secs_f64());
    }
    let slowest = times.iter().copied().fold(0.0, f64::max);
    println!(
        "   new name until trusted  {:.1} s, at most {slowest:.1} s (target: at most 10 s)",
        median(times)
    );
    let leader = it.lab.api.get::<ClusterView>("/v1/cluster").await?.leader.context("no leader")?;
    let followers: Vec<&str> = NAMES.into_iter().filter(|name| *name != leader.as_str()).collect();
    let [follower, other] = followers[..] else { anyhow::bail!("the leader is unknown") };
    place(&it, "web", other).await?;
    place(&it, "proxy", follower).await?;
    throughput(&it, follower).await?;
    for (node, role) in [(follower, "follower"), (leader.as_str(), "leader")] {
        place(&it, "proxy", node).await?;
        it.lab.wait_for_copies("proxy", 2).await?;
        fail_over(&it, node, role, &serials).await?;
    }
    it.lab.end().await
}

async fn place(it: &ProxyLab, grain: &str, node: &str) -> anyhow::Result<()> {
    if it.lab.owner(grain).await? != node {
        it.ctl(&format!("migrate {grain} --to {node}")).await?;
    }
    Ok(())
}

async fn fail_over(
    it: &ProxyLab,
    node: &str,
    role: &str,
    serials: &[String],
) -> anyhow::Result<()> {
    let (orders, began) = (it.script(&["orders"]).await?, Instant::now());
    it.lab.run_command(&["kill", node]).await?;
    let all_answer = async |machine, address| {
        for host in HOSTS {
            let request = it.curl(address, &format!("-f --connect-timeout 0.3 https://{host}/"));
            it.until(machine, &request, "ok").await?;
        }
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let (took, public) =
        tokio::try_join!(all_answer("client", ADDRESS), all_answer("internet", VPS))?;
    let mut are_same = true;
    for (host, serial) in HOSTS.into_iter().zip(serials) {
        are_same &= it.serial(host).await? == *serial;
    }
    let fence = Timing::default().fenced_after();
    let has_ordered = it.script(&["orders"]).await? != orders;
    println!(
        "   power cut of a {role:<8} {took:.1} s until all names answer (target: the fence time of {fence} + 5 s)"
    );
    println!("                           {public:.1} s through the VPS (the same target)");
    println!("                           same certificates: {are_same}; new orders: {has_ordered}");
    it.lab.run_command(&["start", node]).await?;
    it.lab.is_online(node).await
}

/// Compares downloads with those through the same program on the same node.
async fn throughput(it: &ProxyLab, node: &str) -> anyhow::Result<()> {
    let backend = it.lab.api.grain("web").await?.status.address.context("no address")?;
    let routes = it.lab.dir.join("routes.yml");
    let router = "{rule: 'Host(`a.home.test`)', service: web, tls: {}}";
    let service = format!("{{loadBalancer: {{servers: [url: 'http://{backend}']}}}}");
    std::fs::write(
        &routes,
        format!("http: {{routers: {{web: {router}}}, services: {{web: {service}}}}}"),
    )?;
    let options = format!(
        "--global.checkNewVersion=false --entryPoints.s.address=:443 --providers.file.filename={}",
        routes.display()
    );
    it.lab.sh(node, &format!("setsid -f {TRAEFIK} {options} >/dev/null 2>&1")).await?;
    let outside =
        format!("10.99.0.{}", NAMES.iter().position(|name| *name == node).unwrap_or_default() + 1);
    it.until("client", &it.curl(&outside, "-k https://a.home.test/"), "ok").await?;
    compare(it, "download", "client", [(ADDRESS, 443), (&outside, 443)]).await?;
    connect_node_to_vps(it, node).await?;
    compare(it, "through the VPS", "internet", [(VPS, 443), (VPS, PLAIN_PORT)]).await?;
    it.lab.sh(node, "ip link delete plain").await.map(drop)
}

/// Forwards [`PLAIN_PORT`] of the VPS to port 443 of a node, with the same WireGuard, MTU and MSS as in a grain.
async fn connect_node_to_vps(it: &ProxyLab, node: &str) -> anyhow::Result<()> {
    let key = |name: &str| format!("{}/{name}.key", it.lab.dir.display());
    let (of_vps, of_node) = (key("vps"), key("node"));
    it.lab.sh(node, &format!("wg genkey >{of_vps}; wg genkey >{of_node}")).await?;
    let ends = [
        ("vps", 1, &of_vps, &of_node, String::new()),
        (node, 2, &of_node, &of_vps, format!("endpoint {VPS}:51821 persistent-keepalive 5")),
    ];
    for (machine, number, own, other, options) in ends {
        let commands = format!(
            "ip link add plain type wireguard || wireguard-go plain >/dev/null 2>&1 </dev/null
            wg set plain private-key {own} listen-port 51821 peer $(wg pubkey <{other}) allowed-ips 10.97.0.0/24 {options}
            ip address add 10.97.0.{number}/24 dev plain
            ip link set plain mtu 1280 up"
        );
        it.lab.sh(machine, &commands).await?;
    }
    let rules = format!(
        "nft 'table ip plain {{
          chain ports {{ type nat hook prerouting priority dstnat; tcp dport {PLAIN_PORT} dnat to 10.97.0.2:443; }}
          chain clamp {{ type filter hook forward priority filter; tcp flags & syn == syn tcp option maxseg size set 1140; }}
          chain sources {{ type nat hook postrouting priority srcnat; oifname plain masquerade; }}
        }}'"
    );
    it.lab.sh("vps", &rules).await?;
    let request = it.curl(VPS, &format!("-k https://a.home.test:{PLAIN_PORT}/"));
    it.until("internet", &request, "ok").await.map(drop)
}

/// Prints the rates of downloads from the proxy and from the program outside of a grain, which take turns.
async fn compare(
    it: &ProxyLab,
    title: &str,
    machine: &str,
    servers: [(&str, u16); 2],
) -> anyhow::Result<()> {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for ((address, port), rates) in servers.into_iter().zip(&mut rates) {
            let options = "-fk -m 120 -o /dev/null -w '%{speed_download}'";
            let download = it.curl(address, &format!("{options} https://a.home.test:{port}/large"));
            rates.push(it.lab.sh(machine, &download).await?.parse::<f64>()? / f64::from(1 << 20));
        }
    }
    let [inside, plain] = rates.map(median);
    println!(
        "   {title:<23} {inside:.0} MiB/s, outside a grain {plain:.0} MiB/s; ratio {:.2} (target: at least 0.9)",
        inside / plain
    );
    Ok(())
}
