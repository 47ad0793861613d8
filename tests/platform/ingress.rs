//! Names and HTTPS with Traefik, pebble as the ACME server, and dnsmasq.

use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use scrap_schema::api::ClusterView;
use scrap_schema::route::RouteView;
use scrap_tests::platform::proxy::{ADDRESS, ADDRESS6, PUBLIC, ProxyLab, TRAEFIK};
use scrap_tests::platform::web_site::{WebServer, policy};
use scrap_tests::platform::{Lab, LabSpec, NAMES, template};

const SMALL: &str = "--disk 64MiB --memory 64MiB --policy test";
const BY_DNS: &str =
    "--dns-provider exec --dns-secret EXEC_PATH=dns-hook --dns-secret AWS_REGION=dns-hook";
const NO_DNS_CHECKS: &str =
    "--certificatesResolvers.dns.acme.dnsChallenge.propagation.disableChecks";
/// An application with a name for each kind of route.
const KINDS: &str = "name: kinds
x-scrap: {policy: test, resources: {disk: 64MiB, memory: 128MiB}}
services:
  web:
    image: echo
    x-scrap:
      - {host: login.home.test, port: 80, authPath: /check}
      - {host: guarded.home.test, port: 80, auth: login.home.test, public: true}
      - {host: broken.home.test, port: 80, auth: missing.home.test}
      - {host: tcp.home.test, port: 80, scheme: tcp, proxyProtocol: true}
      - {host: plain.lan, port: 80, tls: false}
      - {host: mail.other.test, port: 80, scheme: acme, public: true}
  labelled:
    image: echo
    labels:
      traefik.http.routers.a.rule: Host(`labelled.home.test`)
      traefik.http.services.a.loadbalancer.server.port: 80
";

async fn start() -> anyhow::Result<ProxyLab> {
    // The tests keep connections open, which a lease of a few seconds ends on a busy machine.
    let it = ProxyLab::start(LabSpec::default()).await?;
    it.lab.apply(&policy(2)).await?;
    Ok(it)
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn names_keep_their_certificates_through_moves_and_failovers() -> anyhow::Result<()> {
    let it = start().await?;
    it.ctl(&format!("launch --image echo web --host web.other.test --public {SMALL}")).await?;
    assert!(it.ctl("status").await?.contains("the cluster has none"));
    let printed = it.create(&format!("--acme-retry-after 6s {BY_DNS} -- {NO_DNS_CHECKS}")).await?;
    let serial = it.serial("web.other.test").await?;
    let mut socket = it.web_socket("web.other.test").await?;
    let file = it.lab.dir.join("compose.yaml");
    std::fs::write(&file, KINDS)?;
    it.ctl(&format!("apply -f {}", file.display())).await?;
    let wildcard = it.serial("labelled.home.test").await?;
    assert_eq!(it.serial("login.home.test").await?, wildcard);
    socket.ping().await?;

    it.ctl("pull proxy:/layers/traefik/definition.json -").await?;
    assert!(it.ctl("pull proxy:/layers/traefik/copied -").await.is_err(), "the image is copied");

    serve_clients(&it, &printed).await?;
    guard_names(&it).await?;
    find_names(&it).await?;
    socket.ping().await?;
    it.ctl("migrate web").await?;
    it.web_socket("web.other.test").await?;

    let (orders, mac) = (it.script(&["orders"]).await?, neighbour(&it).await?);
    assert_eq!(orders, "2", "one order for the name, and one for the wildcard");
    let leader = it.lab.api.get::<ClusterView>("/v1/cluster").await?.leader.unwrap();
    for to in [it.lab.other_node(leader.as_str()), leader.as_str()] {
        if it.lab.owner("proxy").await? != to {
            it.ctl(&format!("migrate proxy --to {to}")).await?;
            it.serial("web.other.test").await?;
        }
    }
    // As in a snapshot that is taken while Traefik writes the file.
    it.ctl("exec proxy --service traefik -- truncate -s 99 /data/http.json").await?;
    it.ctl("snapshot proxy damaged").await?;
    has_copies_of_snapshot(&it).await?;
    it.lab.run_command(&["kill", leader.as_str()]).await?;
    assert_eq!(it.serial("web.other.test").await?, serial);
    assert_eq!(it.serial("labelled.home.test").await?, wildcard);
    it.web_socket("web.other.test").await?;
    assert_eq!((it.script(&["orders"]).await?, neighbour(&it).await?), (orders, mac));
    it.lab.wait_for_output(&["logs", "proxy"], "was incomplete").await?;

    it.lab.wait_for_output(&["routes"], "200, ").await?;
    it.ctl("rm web kinds").await?;
    it.until("client", &it.curl(ADDRESS, "https://web.other.test/"), "404").await?;
    it.lab.end().await
}

/// Returns the MAC address that the router has for the proxy, after a request from the internet.
async fn neighbour(it: &ProxyLab) -> anyhow::Result<String> {
    it.until("internet", &it.curl(PUBLIC, "https://web.other.test/"), "X-Forwarded-For: 8.8.8.8")
        .await?;
    let known = it.lab.sh("router", &format!("ip neigh show {ADDRESS}")).await?;
    let mac = it.lab.api.grain("proxy").await?.status.mac.context("no MAC address")?;
    assert!(known.contains(&mac), "{known}");
    Ok(mac)
}

async fn has_copies_of_snapshot(it: &ProxyLab) -> anyhow::Result<()> {
    for node in NAMES {
        let list = format!(
            "zfs list -H -o name -t snapshot -r {}",
            it.lab.dataset_of(node, "proxy").await?
        );
        it.until(node, &list, "damaged").await?;
    }
    it.lab.wait_for_copies("web", 2).await?;
    it.lab.wait_for_copies("kinds", 2).await.map(drop)
}

async fn serve_clients(it: &ProxyLab, printed: &str) -> anyhow::Result<()> {
    let lines = printed.lines().skip_while(|line| !line.contains("dnsmasq:")).skip(1).take(3);
    let options: Vec<String> = lines.map(|line| format!("--{}", line.trim())).collect();
    let dnsmasq =
        format!("dnsmasq --conf-file=/dev/null --pid-file --no-resolv {}", options.join(" "));
    it.lab.sh("router", &dnsmasq).await?;
    let found = it.until("client", "busybox nslookup any.home.test 10.99.0.254", ADDRESS).await?;
    assert!(found.contains(ADDRESS6), "{found}");

    let v6 = format!("[{ADDRESS6}]");
    let upload = format!(
        "head -c 20M /dev/zero | {}",
        it.curl(ADDRESS, "-H Expect: --data-binary @- https://login.home.test/")
    );
    let by_sni = format!(
        "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | socat -t 10 - OPENSSL:{ADDRESS}:443,snihost=tcp.home.test,commonname=tcp.home.test,cafile={}",
        it.root()
    );
    for (command, expected) in [
        (
            it.curl(ADDRESS, "-H 'X-Forwarded-For: 1.2.3.4' https://login.home.test/"),
            "X-Forwarded-For: 10.99.0.250\n",
        ),
        (it.curl(&v6, "https://login.home.test/"), "X-Forwarded-For: fd99::fa\n"),
        (it.curl(ADDRESS, "-i http://login.home.test/a"), "Location: https://login.home.test/a"),
        (it.curl(ADDRESS, "http://plain.lan/"), "Host: plain.lan"),
        (
            it.curl(ADDRESS, "http://mail.other.test/.well-known/acme-challenge/a"),
            "Host: mail.other.test",
        ),
        (it.curl(ADDRESS, "http://mail.other.test/"), "404"),
        // A browser has reused the connection of another name.
        (it.curl(ADDRESS, "-i -H 'Host: tcp.home.test' https://login.home.test/"), "HTTP/2 421"),
        ("scrapctl exec proxy --service traefik -- env".to_owned(), "AWS_REGION=/bin/dns-hook\n"),
        (upload, "20971520"),
        // The header of the PROXY protocol begins with an empty line, which ends the request for this server.
        (by_sni, "Content-Length: 0"),
    ] {
        it.until("client", &command, expected).await?;
    }
    it.lab.wait_for_output(&["info", "web"], "certificate until").await?;
    let metrics = "for n in 1 2 3; do scrapctl --server 10.99.0.$n:7272 api get /metrics; done";
    for series in ["scrap_route_up", "scrap_route_certificate_expiry_timestamp_seconds"] {
        it.until(
            "client",
            metrics,
            &format!("{series}{{host=\"web.other.test\",grain=\"web\"}} 1"),
        )
        .await?;
    }
    it.lab.wait_for_output(&["status"], "broken.home.test: closed").await.map(drop)
}

async fn guard_names(it: &ProxyLab) -> anyhow::Result<()> {
    let forged = "-H 'Remote-User: root' -H 'Remote_User: root' -H 'Remote.User: root' \
        -H 'Remote~User: root' -H 'X_Forwarded.For: root' -H 'Forwarded: for=root'";
    for (machine, address, request, expected) in [
        ("internet", PUBLIC, "https://login.home.test/", "Forbidden"),
        ("internet", &format!("[{ADDRESS6}]"), "https://login.home.test/", "Forbidden"),
        (
            "internet",
            PUBLIC,
            "-H 'X-Forwarded-For: 10.99.0.250' https://login.home.test/",
            "Forbidden",
        ),
        ("internet", PUBLIC, "-H 'Host: login.home.test' https://web.other.test/", "Forbidden"),
        ("router", ADDRESS, "https://login.home.test/", "Forbidden"),
        ("internet", PUBLIC, "https://guarded.home.test/", "sign in"),
        ("internet", PUBLIC, "-b a=b https://guarded.home.test/", "Remote-User: ana"),
        ("internet", PUBLIC, "https://web.other.test/", "Host: web.other.test"),
        ("client", ADDRESS, "https://broken.home.test/", "no available server"),
    ] {
        let answer =
            it.until(machine, &it.curl(address, &format!("{forged} {request}")), expected).await?;
        assert!(!answer.contains("root"), "{answer}");
    }
    let address = it.lab.api.grain("web").await?.status.address.context("no address")?;
    assert!(it.lab.sh("client", &format!("curl -m 1 http://{address}/")).await.is_err());

    let taken = it
        .ctl("launch --image echo thief --host web.other.test")
        .await
        .err()
        .context("it is accepted")?;
    assert!(format!("{taken:#}").contains("still used by grain web"), "{taken:#}");
    it.ctl("clone web twin").await?;
    let routes: Vec<RouteView> = it.lab.api.get("/v1/routes").await?;
    assert!(routes.iter().all(|route| route.grain.as_str() != "twin"));
    it.ctl("rm twin --purge --yes").await.map(drop)
}

/// A running application and a running container learn new names.
async fn find_names(it: &ProxyLab) -> anyhow::Result<()> {
    it.lab.import(WebServer::Busybox, &template::build(WebServer::Busybox, &[]).await?).await?;
    let container = |rules: &str| {
        format!(
            "apiVersion: scrap/v1\nkind: Grain\nmetadata: {{name: client}}\nspec:\n  template: busybox\n  \
             command: [/bin/sleep, '9999']\n  stop: {{timeout: 1s}}\n  network: {{name: lan}}\n  {rules}\n"
        )
    };
    it.lab.apply(&container("")).await?;
    let known = it.ctl("exec client -- cat /etc/hosts").await?;
    assert!(known.contains("guarded.home.test") && !known.contains("login.home.test"), "{known}");
    assert!(!known.contains("grain.internal"), "{known}");
    it.lab.apply(&container("egress: [{to: 10.99.1.0/24}]")).await?;
    let request =
        "scrapctl exec client -- timeout 5 wget -q -O - http://proxy.grain.internal/ || true";
    it.until("client", request, "404").await?;
    it.ctl("rm client --purge --yes").await?;

    let request = "printf 'GET / HTTP/1.0\\r\\nHost: login.home.test\\r\\n\\r\\n' | nc -w 5 guarded.home.test 80";
    let inside = format!("scrapctl exec web -- sh -c \"{request}\"");
    it.until("client", &inside, "403 Forbidden").await.map(drop)
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn certificate_arrives_when_the_acme_server_returns() -> anyhow::Result<()> {
    let it = start().await?;
    let folder = it.lab.dir.display();
    let (key, day) = (rcgen::KeyPair::generate()?, Duration::from_secs(24 * 3600));
    let mut own = rcgen::CertificateParams::new(["own.home.test".to_owned()])?;
    (own.not_before, own.not_after) =
        ((SystemTime::now() - 87 * day).into(), (SystemTime::now() + 3 * day).into());
    std::fs::write(
        it.lab.dir.join("own.pem"),
        own.self_signed(&key)?.pem() + &key.serialize_pem(),
    )?;
    it.lab.sh("client", &format!("scrapctl secret set own <{folder}/own.pem")).await?;
    // The server refuses connections, as one that is off does.
    let refuse = "nft 'add table ip off; add chain ip off in { type filter hook input priority 0; }; \
                  add rule ip off in tcp dport 14000 reject with tcp reset'";
    it.lab.sh("internet", refuse).await?;
    it.create("--acme-retry-after 6s --certificate own").await?;
    it.ctl(&format!("launch --image echo web --host web.home.test --host own.home.test {SMALL}"))
        .await?;
    it.lab.wait_for_output(&["status"], "web.home.test: the proxy has no certificate").await?;
    it.lab.wait_for_output(&["status"], "own.home.test: the certificate ends in").await?;
    let trusted = format!(
        "curl -sS --cacert {folder}/own.pem --connect-to ::{ADDRESS}: https://own.home.test/"
    );
    it.until("client", &trusted, "Host: own.home.test").await?;
    it.lab.sh("internet", "nft delete table ip off").await?;
    it.serial("web.home.test").await?;
    assert_eq!(it.script(&["orders"]).await?, "1");

    change_acme_server(&it).await?;
    reach_tls_backend(&it).await?;
    let omitted = it.create("").await.unwrap_err();
    assert!(format!("{omitted:#}").contains("omit: acme.retryAfter, certificates"), "{omitted:#}");
    it.ctl("stop proxy").await?;
    it.lab.wait_for_output(&["status"], "the proxy is stopped").await?;
    use_outside_proxy(&it).await?;
    it.lab.end().await
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn recovered_proxy_has_its_names_and_certificates() -> anyhow::Result<()> {
    let spec = || LabSpec::default().option("--nodes", "1");
    let (it, folder) = (ProxyLab::start(spec()).await?, tempfile::tempdir()?);
    let kept = folder.path().display();
    it.create("").await?;
    it.ctl("launch --image echo web --host web.home.test").await?;
    it.serial("web.home.test").await?;
    it.ctl(&format!("target create box {kept}/repository")).await?;
    std::fs::write(folder.path().join("key"), it.ctl("backup key").await?)?;
    std::fs::copy(it.root(), folder.path().join("root.pem"))?;
    it.lab.end().await?;

    // It has no registry and no ACME server.
    let lab = Lab::start(spec()).await?;
    lab.sh("ada", &format!("scrapd recover --from {kept}/repository --key-file {kept}/key"))
        .await?;
    lab.wait_for_output(&["routes"], "200, ").await?;
    let request = format!(
        "curl -fsS --cacert {kept}/root.pem --connect-to ::{ADDRESS}: https://web.home.test/"
    );
    assert!(lab.sh("client", &request).await?.contains("Host: web.home.test"));
    lab.end().await
}

/// Another server, here the same one at another port, brings new certificates. Those of the first one are kept.
async fn change_acme_server(it: &ProxyLab) -> anyhow::Result<()> {
    let first = it.serial("web.home.test").await?;
    it.lab
        .sh("internet", "setsid -f socat TCP-LISTEN:14001,fork TCP:8.8.8.8:14000 >/dev/null 2>&1")
        .await?;
    for (port, is_first) in [(14001, false), (14000, true)] {
        it.ctl(&format!(
            "proxy create --domain home.test --acme-retry-after 6s --certificate own \
             --acme-server https://8.8.8.8:{port}/dir --acme-server-root acme-root"
        ))
        .await?;
        assert_eq!(it.serial("web.home.test").await? == first, is_first);
    }
    Ok(())
}

/// A second Traefik serves `/ping` with a certificate of its own.
async fn reach_tls_backend(it: &ProxyLab) -> anyhow::Result<()> {
    let compose = "name: secure
x-scrap: {policy: test, resources: {disk: 64MiB}}
services:
  web:
    image: traefik:v3
    command: --global.checkNewVersion=false --entryPoints.s.address=:443 --entryPoints.s.http.tls=true --ping.entryPoint=s
    x-scrap: [{host: a.home.test, port: 443, scheme: https}, {host: b.home.test, port: 443, scheme: passthrough}]
";
    let file = it.lab.dir.join("compose.yaml");
    std::fs::write(&file, compose)?;
    it.ctl(&format!("apply -f {}", file.display())).await?;
    it.until("client", &it.curl(ADDRESS, "https://a.home.test/ping"), "OK").await?;
    let passed = "-k https://b.home.test/ping";
    it.until("client", &it.curl(ADDRESS, passed), "OK").await?;
    assert!(it.lab.sh("internet", &it.curl(PUBLIC, passed)).await.is_err());
    Ok(())
}

/// A Traefik on the client gets the routes from a node.
async fn use_outside_proxy(it: &ProxyLab) -> anyhow::Result<()> {
    let rule =
        r#"{"spec": {"ingress": [{"port": 80, "host": "web.home.test", "from": "10.99.0.250"}]}}"#;
    it.lab.ctl(&["api", "patch", "/v1/grains/web?force=true", "--data", rule]).await?;
    it.ctl("rm proxy").await?;
    let token: serde_json::Value =
        serde_json::from_str(&it.ctl("token create traefik --role integration -o json").await?)?;
    let server = format!(
        "setsid -f {TRAEFIK} --global.checkNewVersion=false --entryPoints.web.address=:80 --entryPoints.websecure.address=:443 \
         --providers.http.endpoint=https://10.99.0.2:7272/v1/integrations/traefik --providers.http.tls.insecureSkipVerify \
         --providers.http.headers.Authorization='Bearer {}' >/dev/null 2>&1",
        token["bearer"].as_str().context("no token")?
    );
    it.lab.sh("client", &server).await?;
    let request = it.curl("10.99.0.250", "-k https://web.home.test/");
    it.until("ada", &request, "X-Forwarded-For: 10.99.0.1").await?;
    it.until("internet", &request, "Forbidden").await.map(drop)
}
