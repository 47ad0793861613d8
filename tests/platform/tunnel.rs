//! Tunnels to a VPS, from the view of a client in the internet. The router has NAT.

use anyhow::Context as _;
use scrap_schema::tunnel::TunnelState;
use scrap_tests::platform::proxy::{ADDRESS, ProxyLab, VPS};
use scrap_tests::platform::web_site::policy;
use scrap_tests::platform::{LabSpec, NAMES, SOON};

const SMALL: &str = "--disk 64MiB --memory 64MiB --policy test";
/// Each port prints the address of its client. Only port 25 is public.
const MAIL: &str = "name: mail
x-scrap:
  policy: test
  resources: {disk: 64MiB, memory: 128MiB}
  network: {address: 10.99.1.25}
  tunnel: {endpoint: vps.test, ports: [25], outbound: [25]}
services:
  calm: {image: echo}
  smtp:
    image: echo
    ports: ['25:80', '26:80']
    environment: {VERSION: one}
    command: [sh, -c, 'printf \"#!/bin/sh\\necho; echo $$VERSION \\$$REMOTE_ADDR\" >/dev/shm/who;
      mkdir -p /cgi-bin; cp /dev/shm/who /cgi-bin/; chmod +x /cgi-bin/who; exec httpd -f -h /']
";

/// Starts a lab with the public name `web.home.test`, the local name `inner.home.test`, and the dashboard.
async fn start() -> anyhow::Result<ProxyLab> {
    let it =
        ProxyLab::start(LabSpec::default().option("--outside", "vps").option("--timing", "fast"))
            .await?;
    it.lab.apply(&policy(2)).await?;
    resolve_vps_to(&it, VPS)?;
    for node in NAMES {
        it.lab.sh(node, &format!("mount --bind {}/hosts /etc/hosts", it.lab.dir.display())).await?;
    }
    it.create_public("vps.test", "--dashboard scrap.home.test").await?;
    it.ctl(&format!("launch --image echo web --host web.home.test --public {SMALL}")).await?;
    sees_client(&it, VPS).await?;
    Ok(it)
}

fn resolve_vps_to(it: &ProxyLab, address: &str) -> std::io::Result<()> {
    std::fs::write(it.lab.dir.join("hosts"), format!("{address} vps.test\n"))
}

async fn sees_client(it: &ProxyLab, vps: &str) -> anyhow::Result<()> {
    let request = it.curl(vps, "--connect-timeout 1 https://web.home.test/");
    it.until("internet", &request, "X-Forwarded-For: 8.8.8.8\n").await.map(drop)
}

async fn has_state(it: &ProxyLab, grain: &str, state: TunnelState) -> anyhow::Result<()> {
    let has_it = |view: &scrap_schema::api::GrainView| {
        view.status.tunnel.as_ref().is_some_and(|it| it.state == state)
    };
    it.lab.wait_for_grain(grain, &format!("has a tunnel that is {state}"), has_it).await.map(drop)
}

/// Checks that a request gets neither a response nor a reset.
async fn is_dropped(it: &ProxyLab, machine: &str, url: &str) -> anyhow::Result<()> {
    let output = it.lab.exec(machine, &["curl", "-sS", "-m", "1", url]).await?;
    assert_eq!(output.status.code(), Some(28), "{url}: {}", output.combined());
    Ok(())
}

async fn apply_mail(it: &ProxyLab, compose: &str) -> anyhow::Result<()> {
    let file = it.lab.dir.join("compose.yaml");
    std::fs::write(&file, compose)?;
    it.ctl(&format!("apply -f {}", file.display())).await.map(drop)
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn public_ports_follow_their_grains_and_nothing_else_is_reachable() -> anyhow::Result<()> {
    let it = start().await?;
    has_state(&it, "proxy", TunnelState::Open).await?;
    let v6 = it.curl("[2a02:8::9]", "https://web.home.test/");
    it.until("internet", &v6, "X-Forwarded-For: 2a02:8::8\n").await?;
    use_dashboard(&it).await?;
    assert_eq!(it.script(&["orders"]).await?, "2", "an order has not waited for the VPS");
    send_and_receive_mail(&it).await?;
    distrust_vps(&it).await?;

    it.ctl("clone mail twin").await?;
    assert_eq!(it.lab.api.grain("twin").await?.spec.program().tunnel, None);
    it.ctl("migrate proxy").await?;
    sees_client(&it, VPS).await?;
    for grain in ["proxy", "web"] {
        it.lab.wait_for_copies(grain, 2).await?;
    }
    let owner = it.lab.owner("proxy").await?;
    it.lab.run_command(&["daemon", &owner, "kill"]).await?;
    it.lab
        .wait_for_grain("proxy", "fails over", |it| {
            it.status.node.as_ref().is_some_and(|it| it.as_str() != owner)
        })
        .await?;
    sees_client(&it, VPS).await?;
    let left = it.lab.exec(&owner, &["pgrep", "-af", "wireguard-go"]).await?.combined();
    assert_eq!(left, "", "the fence has left a tunnel");
    use_dashboard(&it).await?;
    it.lab.end().await
}

async fn send_and_receive_mail(it: &ProxyLab) -> anyhow::Result<()> {
    let server = "socat TCP-LISTEN:25,fork,reuseaddr 'SYSTEM:echo $SOCAT_PEERADDR'";
    it.lab.sh("internet", &format!("setsid -f {server} >/dev/null 2>&1")).await?;
    let file = it.lab.dir.join("other.yaml");
    std::fs::write(&file, MAIL.replace("vps.test, ports: [25]", "'vps.test:1', ports: [27]"))?;
    let notes =
        it.lab.try_ctl(&["apply", "--dry-run", "-f", &file.to_string_lossy()]).await?.combined();
    for note in ["this file lacks grain proxy", "no service of grain mail publishes port 27"] {
        assert!(notes.contains(note), "{notes}");
    }
    apply_mail(it, MAIL).await?;
    let send = "scrapctl exec mail --service smtp -- sh -c 'nc -w 1 8.8.8.8 25 </dev/zero'";
    let early = it.lab.exec("client", &["sh", "-c", send]).await?.combined();
    assert!(early.contains("timed out"), "it sends from the address of the router: {early}");
    it.script(&["vps", "mail"]).await?;
    it.until("client", send, VPS).await?;
    let receive = format!("curl -sS -m 2 http://{VPS}:25/cgi-bin/who");
    it.until("internet", &receive, "one [::ffff:8.8.8.8]").await?;
    // This update pauses the grain, which marks its connections, too.
    apply_mail(it, &MAIL.replace("VERSION: one", "VERSION: two")).await?;
    it.until("internet", &receive, "two [::ffff:8.8.8.8]").await?;
    sees_client(it, VPS).await
}

async fn use_dashboard(it: &ProxyLab) -> anyhow::Result<()> {
    let url = "https://scrap.home.test";
    it.until("internet", &it.curl(VPS, &format!("{url}/v1/session")), "Forbidden").await?;
    let link = it
        .lab
        .wait_for_output(&["-o", "json", "ui", "--link"], &format!("{url}/ui/#code="))
        .await?;
    let code =
        link.split("#code=").nth(1).and_then(|it| it.split('"').next()).context("no code")?;
    let browser = format!("-f -H 'Origin: {url}' -b {0}/jar -c {0}/jar", it.lab.dir.display());
    let sign_in = format!(
        "{browser} -H 'Content-Type: application/json' -d '{{\"code\": \"{code}\"}}' {url}/v1/session"
    );
    it.until("client", &it.curl(ADDRESS, &sign_in), "").await?;
    it.until("client", &it.curl(ADDRESS, &format!("{browser} {url}/v1/grains")), "\"web\"")
        .await
        .map(drop)
}

/// Changes the rules of the VPS as its intruder would.
async fn distrust_vps(it: &ProxyLab) -> anyhow::Result<()> {
    let nft = async |rules: &str| it.lab.sh("vps", &format!("nft '{rules}'")).await;
    nft("flush chain inet wg-scrap own").await?;
    let direct = |port| format!("http://10.99.1.25:{port}/cgi-bin/who");
    it.until("vps", &format!("curl -sS -m 2 {}", direct(25)), VPS).await?;
    is_dropped(it, "vps", &direct(26)).await?;
    it.until("client", &format!("curl -sS -m 2 {}", direct(26)), "10.99.0.250").await?;
    for source in ["10.99.0.77", "169.254.0.1"] {
        nft(&format!("insert rule inet wg-scrap sources ip daddr {ADDRESS} snat ip to {source}"))
            .await?;
        is_dropped(it, "internet", &format!("http://{VPS}/")).await?;
    }
    it.script(&["vps", "proxy"]).await.map(drop)
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn tunnel_recovers_from_faults_or_names_their_cause() -> anyhow::Result<()> {
    let it = start().await?;
    let (lab, large) = (&it.lab, "head -c 20M /dev/zero");
    // A veth pair drops larger packets without an ICMP error.
    lab.sh("router", "ip link set wan0 mtu 1280").await?;
    let upload = it.curl(VPS, "-m 60 -H Expect: --data-binary @- https://web.home.test/");
    it.until("internet", &format!("{large} | {upload}"), "20971520").await?;
    let header = "-H \"X-Large: $(printf %09000d 1)\" https://web.home.test/";
    it.until("internet", &it.curl(VPS, header), "0001\n").await?;

    lab.sh("vps", "wg genkey | wg set scrap private-key /dev/stdin").await?;
    lab.wait_for_output(&["status"], "its file is missing or has another key").await?;
    // The local network keeps its certificates.
    it.serial("web.home.test").await?;
    let metrics = "for n in 1 2 3; do scrapctl --server 10.99.0.$n:7272 api get /metrics; done";
    it.until("client", metrics, "scrap_tunnel_up{grain=\"proxy\"} 0").await?;
    it.script(&["vps", "proxy"]).await?;
    sees_client(&it, VPS).await?;

    let patch = async |spec: &str| {
        lab.ctl(&["api", "patch", "/v1/grains/proxy?force=true", "--data", spec]).await
    };
    patch(r#"{"spec": {"tunnel": {"ports": [80, 443, 8443]}}}"#).await?;
    lab.wait_for_output(&["status"], "does not forward port 8443").await?;
    it.script(&["vps", "proxy"]).await?;
    has_state(&it, "proxy", TunnelState::Open).await?;
    lab.sh("vps", "nft flush ruleset").await?;
    lab.wait_for_output_within(2 * SOON, &["status"], "its rules were flushed").await?;
    it.script(&["vps", "proxy"]).await?;

    patch(r#"{"spec": {"egress": []}}"#).await?;
    lab.wait_for_output(&["status"], &format!("add {{protocol: udp, port: 51820, to: \"{VPS}\"}}"))
        .await?;
    patch(&format!(
        r#"{{"spec": {{"egress": [{{"protocol": "udp", "port": 51820, "to": "{VPS}"}}]}}}}"#
    ))
    .await?;
    sees_client(&it, VPS).await?;
    patch(r#"{"spec": {"egress": null}}"#).await?;

    lab.sh("vps", "ip address del 8.8.8.9/24 dev eth0; ip address add 8.8.8.19/24 dev eth0")
        .await?;
    resolve_vps_to(&it, "8.8.8.19")?;
    sees_client(&it, "8.8.8.19").await?;

    let owner = lab.owner("proxy").await?;
    let inside = "nsenter -n -t $(pgrep -x traefik)";
    // With the WireGuard of the kernel, there is no process to kill.
    let remove = format!("{inside} ip link delete $({inside} wg show interfaces)");
    for fault in
        [format!("{inside} nft flush ruleset"), format!("pkill -KILL -x wireguard-go || {remove}")]
    {
        lab.sh(&owner, &fault).await?;
        sees_client(&it, "8.8.8.19").await?;
    }
    patch(r#"{"spec": {"tunnel": null}}"#).await?;
    it.until(&owner, "pgrep -x traefik && ! pgrep -x wireguard-go", "").await?;
    is_dropped(&it, "internet", "http://8.8.8.19/").await?;
    it.lab.end().await
}
