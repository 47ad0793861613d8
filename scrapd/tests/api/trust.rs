//! Tests which requests a node may send to another node, as determined by its certificate.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use reqwest::Method;
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::node::Renewal;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::{BootTime, Timestamp};
use scrapd::api::Daemon;
use scrapd::peer::messages::{CertificateRequest, HEADER_OFFER, OfferBody};
use scrapd::trust::{Authority, CertificateSubject};
use tokio_util::sync::CancellationToken;

use super::access::create_token;
use super::lab::{LIMIT, Lab, wait_for};

/// Sends a request from a node, numbered from 1, to the first node. Returns the response.
async fn send_from_node(
    lab: &Lab,
    node: usize,
    (method, path): (Method, &str),
    with: impl FnOnce(reqwest::RequestBuilder) -> reqwest::RequestBuilder,
) -> (u16, String) {
    let consensus = &lab.nodes[node - 1].daemon.consensus;
    let client = consensus.trust().client().unwrap().build().unwrap();
    let url = scrap_wire::node_url(Some(NodeId(1)), &lab.nodes[0].daemon.addresses.peer).unwrap();
    let request = with(client.request(method, format!("{url}{path}")));
    let cluster = lab.nodes[0].daemon.certificates.cluster.to_string();
    let answer = request.header("x-scrap-cluster", cluster).send().await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

/// Returns the subject in the certificate of this node.
fn subject(daemon: &Daemon) -> CertificateSubject {
    let (cluster, node, name) = (daemon.certificates.cluster, daemon.me, daemon.name.clone());
    CertificateSubject { cluster, generation: 0, node, name, ip_addresses: Vec::new() }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_can_only_send_its_own_reports() {
    let lab = Lab::three().await;
    let grain = lab.grain("web").await;
    let renewal = |node| Renewal {
        node: NodeId(node),
        boot: BootId(1),
        term: None,
        sent: BootTime(1),
        wall: Timestamp(1),
        usage: Default::default(),
        pool: None,
        disks: None,
        encryption: None,
        pools: [].into(),
        network: Vec::new(),
        runtime: None,
        limits: None,
        apps: None,
        sync: None,
        previous_run_end: None,
        orphans: None,
        full: true,
        grains: Default::default(),
    };
    let renew = async |node, of| {
        send_from_node(&lab, node, (Method::POST, "/peer/renew"), |it| it.json(&renewal(of)))
            .await
            .0
    };
    assert_eq!((renew(2, 2).await, renew(2, 3).await), (200, 403));

    let offer = |sender| OfferBody {
        sender: NodeId(sender),
        epoch: Epoch(1),
        from: None,
        to: Guid(1),
        index: 0,
        line: Vec::new(),
        resumed: false,
    };
    let path = format!("/peer/streams/{grain}");
    let stream = async |node, of| {
        let offer = serde_json::to_string(&offer(of)).unwrap();
        send_from_node(&lab, node, (Method::POST, &path), |it| it.header(HEADER_OFFER, offer)).await
    };
    let (status, why) = stream(2, 1).await;
    assert_eq!((status, why.as_str()), (403, "a node may not use a stream of another node"));
    // The same request for itself passes this check. It is rejected because the node does not own the grain.
    assert_eq!(stream(2, 2).await.0, 409);
}

/// The endpoint for nodes rejects every token, even that of an admin, and clients without a certificate.
#[tokio::test(flavor = "multi_thread")]
async fn peer_endpoint_rejects_tokens() {
    let lab = Lab::one().await;
    let pass = create_token(&lab, "root", "admin").await;
    let client = pass.client().unwrap().build().unwrap();
    let daemon = &lab.nodes[0].daemon;
    let url = scrap_wire::node_url(Some(daemon.me), &daemon.addresses.peer).unwrap();
    for (method, path) in [
        (Method::GET, "/peer/authority"),
        (Method::POST, "/peer/renew"),
        (Method::POST, "/peer/not-ready"),
        (Method::POST, "/peer/streams/0"),
        (Method::POST, "/raft/vote"),
        (Method::POST, "/raft/append"),
        (Method::POST, "/raft/propose"),
    ] {
        let asked = client.request(method, format!("{url}{path}"));
        let asked = asked.header("x-scrap-cluster", daemon.certificates.cluster.to_string());
        let answer = asked.header("x-scrap-hop", "1").send().await.unwrap();
        assert_eq!(answer.status().as_u16(), 401, "{path}: {}", answer.text().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_voters_get_ca_key_and_removed_node_is_rejected_at_once() {
    let mut lab = Lab::three().await;
    lab.more(4).await;
    let authority = async |lab: &Lab, node| {
        send_from_node(lab, node, (Method::GET, "/peer/authority"), |it| it).await
    };
    assert!(authority(&lab, 2).await.1.contains("PRIVATE KEY"));
    let (status, why) = authority(&lab, 4).await;
    assert_eq!((status, why.contains("KEY")), (403, false));

    let daemon = &lab.nodes[3].daemon;
    let asked = CertificateRequest {
        certificate: daemon.certificates.files.certificate().unwrap(),
        request: daemon.certificates.files.key().unwrap().request().unwrap(),
    };
    assert!(lab.nodes[0].daemon.certificates.renew_for_member(&asked).unwrap().is_some());
    let node = NodeId(4);
    lab.propose(Command::RemoveNode { node, if_index: None, leave_orphans: false }).await;
    let (status, why) = authority(&lab, 4).await;
    assert_eq!((status, why.as_str()), (410, "node 4 was removed from this cluster"));
    assert!(
        lab.nodes[0]
            .daemon
            .certificates
            .renew_for_member(&asked)
            .unwrap_err()
            .contains("not a member")
    );
}

/// The certificate has already expired, as on a machine that was off for long.
#[tokio::test(flavor = "multi_thread")]
async fn node_renews_certificate_and_gets_ca_key_as_voter() {
    let lab = Lab::three().await;
    let daemon = lab.nodes[2].daemon.clone();
    let (files, trust) = (daemon.certificates.files.clone(), daemon.consensus.trust().clone());
    let authority = files.authority_key().unwrap().unwrap();
    let long_ago = Timestamp(scrap_host::os::clock::wall().0 - 60 * 24 * 3_600_000);
    let subject = subject(&daemon);
    let signer = Authority::open(&files.roots().unwrap(), &authority).unwrap();
    let old = files.key().unwrap().signed(&signer, &subject, long_ago).unwrap();
    files.renew(&trust, &old, long_ago).unwrap();
    let (_, until) = trust.validity().unwrap();
    // Delete the CA key, as if the node had never voted.
    files.forget_authority().unwrap();
    tokio::spawn(daemon.certificates.clone().run(daemon.shutdown.clone()));
    wait_for("a new certificate", async || trust.validity().is_some_and(|(_, end)| end > until))
        .await;
    assert_ne!(files.certificate().unwrap(), old);
    wait_for("the CA key", async || files.authority_key().unwrap().is_some()).await;
    assert_eq!(files.authority_key().unwrap().unwrap(), authority);
}

/// Existing connections stay open and new ones are accepted while the certificate changes.
#[tokio::test(flavor = "multi_thread")]
async fn certificate_renewal_breaks_no_connection() {
    let lab = Lab::three().await;
    let pass = create_token(&lab, "phone", "viewer").await;
    let node = &lab.nodes[2];
    let (door, daemon) =
        (scrap_wire::node_url(None, &node.api.to_string()).unwrap(), node.daemon.clone());
    let (url, events) = (format!("{door}/v1/grains?stale=true"), format!("{door}/v1/events"));
    let client = || pass.client().unwrap().build().unwrap();
    let stream = client().get(events).header("accept", "text/event-stream").send().await.unwrap();
    assert_eq!(stream.status().as_u16(), 200);

    let (over, answered) = (CancellationToken::new(), Arc::new(AtomicUsize::new(0)));
    let mut load = tokio::task::JoinSet::new();
    for number in 0..4 {
        let (old_client, url, pass) = (client(), url.clone(), pass.clone());
        let (over, answered) = (over.clone(), Arc::clone(&answered));
        load.spawn(async move {
            while !over.is_cancelled() {
                // Half of the clients open a new connection for each request.
                let new = (number % 2 == 0).then(|| pass.client().unwrap().build().unwrap());
                let answer = new.as_ref().unwrap_or(&old_client).get(&url).send().await.unwrap();
                assert_eq!(answer.status().as_u16(), 200);
                answered.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let (files, trust) = (&daemon.certificates.files, daemon.consensus.trust().clone());
    let signer = files.authority().unwrap().unwrap();
    let subject = subject(&daemon);
    for days in [25, 26, 27] {
        let aged = Timestamp(scrap_host::os::clock::wall().0 - days * 24 * 3_600_000);
        let old = files.key().unwrap().signed(&signer, &subject, aged).unwrap();
        files.renew(&trust, &old, aged).unwrap();
        let (_, until) = trust.validity().unwrap();
        let (ends, before) = (CancellationToken::new(), answered.load(Ordering::Relaxed));
        let keeps = tokio::spawn(daemon.certificates.clone().run(ends.clone()));
        let is_new = async || trust.validity().is_some_and(|(_, end)| end > until);
        wait_for("a new certificate", is_new).await;
        let goes_on = async || answered.load(Ordering::Relaxed) > before + 50;
        wait_for("requests with the new certificate", goes_on).await;
        ends.cancel();
        keeps.await.unwrap();
    }
    over.cancel();
    while let Some(ended) = load.join_next().await {
        ended.unwrap();
    }
    // This stream was opened before all changes and still delivers events.
    let mut stream = stream;
    lab.grain("late").await;
    let mut reported = String::new();
    while !reported.contains("late") {
        let piece = tokio::time::timeout(LIMIT, stream.chunk()).await.expect("no event in time");
        reported.push_str(&String::from_utf8_lossy(&piece.unwrap().expect("the stream has ended")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nonvoter_deletes_ca_key() {
    let mut lab = Lab::three().await;
    lab.more(4).await;
    let peers = lab.nodes.iter().map(|node| (node.daemon.me, node.daemon.addresses.peer.clone()));
    let (voters, peers) = ([1, 2, 3].map(NodeId), peers.collect());
    lab.nodes[0].daemon.consensus.set_members(voters.into(), peers).await.unwrap();
    let daemon = &lab.nodes[3].daemon;
    let files = &daemon.certificates.files;
    assert!(files.authority_key().unwrap().is_some(), "a former voter has the CA key");
    tokio::spawn(daemon.certificates.clone().run(daemon.shutdown.clone()));
    wait_for("the deletion of the CA key", async || files.authority_key().unwrap().is_none()).await;
    assert!(lab.nodes[0].daemon.certificates.files.authority_key().unwrap().is_some());
}

/// Without the CA key, no machine can join and no certificate can be renewed.
#[tokio::test(flavor = "multi_thread")]
async fn last_ca_key_is_copied_before_deletion() {
    let lab = Lab::three().await;
    let keepers = lab.nodes.iter().map(|node| &node.daemon.certificates).collect::<Vec<_>>();
    let has = || {
        let has = keepers
            .iter()
            .map(|certificates| certificates.files.authority_key().unwrap().is_some());
        has.collect::<Vec<_>>()
    };
    for certificates in &keepers[1..] {
        certificates.files.forget_authority().unwrap();
    }
    keepers[0].release_ca_key().await;
    assert_eq!(has(), [true, false, false]);
    // The first of the two nodes is unreachable.
    let gone = NodeId(0);
    keepers[0].send_ca_key_to_voter(&[gone, NodeId(3)].into()).await.unwrap();
    keepers[0].release_ca_key().await;
    assert_eq!(has(), [false, false, true]);
}
