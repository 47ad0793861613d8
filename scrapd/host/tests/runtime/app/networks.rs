//! Separate networks, DNS, and the namespaces of services.

use std::net::Ipv6Addr;

use scrap_host::net::GATEWAY6;
use tokio::net::UdpSocket;

use super::*;

mod contained_tests {
    super::contained! {
        services_reach_only_those_in_their_networks
        dns_server_forwards_other_names_to_the_servers_of_the_service
        restart_gives_a_clean_namespace_to_all_services_in_it
        client_with_ipv6_reaches_a_service_that_listens_only_on_ipv4
    }
}

async fn services_reach_only_those_in_their_networks() {
    let joined = |networks: Value| {
        let mut service = web_server(0);
        (service["ports"], service["network"]) = (json!([]), json!({"networks": networks}));
        service
    };
    let mut bench = AppBench::new(json!({
        "proxy": joined(json!({"front": {}})),
        "web": joined(json!({"front": {}, "back": {"aliases": ["api"]}})),
        "db": joined(json!({"back": {"address": "10.7.0.9"}})),
    }))
    .await;
    let networks = json!({"front": {}, "back": {"internal": true, "subnet": "10.7.0.0/24"}});
    bench.plan.app.networks = serde_json::from_value(networks).unwrap();
    bench.service("db").process.cap_add.push("NET_ADMIN".to_owned());
    let grain = bench.connect();
    for name in ["proxy", "web", "db"] {
        bench.add_file(name, "/www/index.html", name);
    }
    bench.start_and_wait(1).await;
    for (from, to, name) in [("proxy", "web", "web"), ("web", "db", "db"), ("db", "api", "web")] {
        let get = format!("until wget -qO- http://{to}/ 2>&-; do :; done");
        assert_eq!(bench.shell(from, &get).await, name);
    }
    bench
        .shell("proxy", "! grep -w -e db -e api /etc/hosts && ! nc -w 1 10.7.0.9 80 </dev/null")
        .await;
    // The filter also holds for a service that adds a route.
    let outside = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    let probe = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    probe.connect((grain, 9)).await.unwrap();
    let server =
        format!("{}:{}", probe.local_addr().unwrap().ip(), outside.local_addr().unwrap().port());
    let route = [
        PROGRAM, "service", "exec", "--user", "0", "db", "--", "ip", "route", "add", "default",
        "via", "10.7.0.1",
    ];
    assert_eq!(bench.lxc.run_inside(&route).await.1, Some(0));
    for service in ["db", "web"] {
        bench
            .shell(service, &format!("nslookup -type=a -timeout=1 from-{service} {server}; true"))
            .await;
    }
    let mut query = [0; 512];
    let length = outside.recv(&mut query).await.unwrap();
    assert!(String::from_utf8_lossy(&query[..length]).contains("from-web"));
    bench.stop().await;
}

async fn dns_server_forwards_other_names_to_the_servers_of_the_service() {
    // The DNS server of the grain's network stands for one on the internet.
    let mut bench =
        AppBench::new(json!({"a": {"command": script(IDLE)}, "b": {"command": script(IDLE)}}))
            .await;
    let grain = bench.connect();
    bench.start_and_wait(1).await;
    let probe = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    probe.connect((grain, 9)).await.unwrap();
    let node = probe.local_addr().unwrap().ip();
    bench.stop().await;
    let upstream = UdpSocket::bind((node, 53)).await.unwrap();
    bench.service("a").network.dns = vec![node];
    fs::write(bench.path("app/names"), "10.99.45.7 wiki.scrap.internal\n").unwrap();
    bench.start_and_wait(1).await;
    let b = bench.shell("b", "grep -w b /etc/hosts").await;
    for (name, address) in
        [("B", b.split('\t').next().unwrap()), ("wiki.scrap.internal", "10.99.45.7")]
    {
        let text = bench.shell("a", &format!("nslookup -type=a {name}")).await;
        assert!(
            text.contains("127.0.0.11") && text.contains(&format!("Address: {address}\n")),
            "{text}"
        );
    }
    let respond = async {
        let mut query = [0; 512];
        let (length, client) = upstream.recv_from(&mut query).await.unwrap();
        (query[2], query[3], query[7]) = (0x81, 0x80, 1);
        let answer = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 7];
        upstream.send_to(&[&query[..length], &answer].concat(), client).await.unwrap();
    };
    let (text, ()) = tokio::join!(bench.shell("a", "nslookup -type=a example.test"), respond);
    assert!(text.contains("Address: 192.0.2.7"), "{text}");
    bench.stop().await;
}

async fn restart_gives_a_clean_namespace_to_all_services_in_it() {
    let bench = AppBench::new(json!({
        "vpn": {"command": script(IDLE), "process": {"capAdd": ["NET_ADMIN"]}},
        "client": {"command": script(IDLE), "network": {"mode": "service:vpn"}},
    }))
    .await;
    bench.start_and_wait(1).await;
    bench.shell("vpn", "ip route del default && echo nameserver 127.0.0.1 >/etc/resolv.conf").await;
    let view = "ip route | grep -c default; cat /etc/resolv.conf";
    assert_eq!(bench.shell("client", view).await, "0\nnameserver 127.0.0.1\n");
    // Without the VPN, its client has no link.
    bench.change("stop", "vpn").await;
    bench.shell("client", "test $(cat /sys/class/net/eth0/carrier) = 0").await;
    bench.change("start", "vpn").await;
    wait_until(async || bench.starts("client").await == 2).await;
    assert_eq!(bench.shell("client", view).await, "1\nnameserver 127.0.0.1\n");
    bench.stop().await;
}

async fn client_with_ipv6_reaches_a_service_that_listens_only_on_ipv4() {
    let mut services =
        json!({"four": web_server(8004), "both": web_server(8006), "vpn": web_server(8007)});
    services["vpn"]["process"]["capAdd"] = json!(["NET_ADMIN"]);
    services["four"]["command"] = json!(["httpd", "-f", "-h", "/www", "-p", "0.0.0.0:80"]);
    let mut bench = AppBench::new(services).await;
    // The tests have a network namespace of their own.
    fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").unwrap();
    crate::bench::output_of("ip", &["address", "replace", "fd00:45::1/128", "dev", "lo"]);
    let grain: Ipv6Addr = "fd00:45::2".parse().unwrap();
    bench.connect();
    bench
        .interface
        .iter_mut()
        .for_each(|it| (it.v6, it.gateway6) = (Some((grain, 128)), Some(GATEWAY6)));
    for name in ["four", "both", "vpn"] {
        bench.add_file(name, "/www/index.html", name);
    }
    bench.start_and_wait(1).await;
    assert_eq!(get(TcpStream::connect((grain, 8004)).await.unwrap()).await, "four");
    // A service that listens on IPv6 needs no relay, so it sees the address of its client.
    let connection = TcpStream::connect((grain, 8006)).await.unwrap();
    let client = connection.local_addr().unwrap();
    assert_eq!(get(connection).await, "both");
    wait_until(async || bench.log().await.contains(&format!("]:{}", client.port()))).await;
    assert!(bench.log().await.contains(&format!("both | [{}", client.ip())));
    // A service that can run a VPN accepts IPv6 clients, and has no route past its tunnel.
    assert_eq!(get(TcpStream::connect((grain, 8007)).await.unwrap()).await, "vpn");
    assert!(bench.shell("both", "ip -6 route").await.contains("default via"));
    assert!(!bench.shell("vpn", "ip -6 route").await.contains("default via"));
    bench.stop().await;
}
