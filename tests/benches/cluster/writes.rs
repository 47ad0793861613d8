//! Measures durable writes, beside etcd and the disk. Both clusters store the same documents, and take turns, because
//! the speed of a machine varies.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use reqwest::Method;
use scrap_schema::api::TokenMade;
use scrap_tests::cluster::api::{ApiRequest, ClusterApi};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};
use serde_json::{Value, json};

use crate::etcd::{self, Etcd};
use crate::figures::Samples;

const CLIENTS: [usize; 2] = [1, 16];
const TURNS: u32 = 5;
const TURN: Duration = Duration::from_secs(2);

fn policy(name: &str, number: u32) -> Value {
    let spec = json!({"snapshots": {"keep-last": number % 9_999 + 1}});
    json!({"apiVersion": "scrap/v1", "kind": "Policy", "metadata": {"name": name}, "spec": spec})
}

/// Changes a policy, whatever its old value is.
pub(crate) async fn write(
    api: &ClusterApi,
    server: &str,
    name: &str,
    number: u32,
) -> anyhow::Result<()> {
    let request = ApiRequest::new(Method::PUT, format!("/v1/policies/{name}?force=true"));
    let response = api.send_to(server, &request.json(&policy(name, number))).await?;
    ensure!(response.status < 300, "{response:?}");
    Ok(())
}

/// Lets each client write its own object again and again for one turn. Returns the duration of each write.
async fn take_turn(
    clients: usize,
    write: impl AsyncFn(&str, u32) -> anyhow::Result<()>,
) -> anyhow::Result<Samples> {
    let end = Instant::now() + TURN;
    let client = async |client| {
        let (name, mut samples) = (format!("bench-{client}"), Samples::default());
        for number in (0..).take_while(|_| Instant::now() < end) {
            let began = Instant::now();
            write(&name, number).await?;
            samples.add(began.elapsed());
        }
        anyhow::Ok(samples)
    };
    let mut all = Samples::default();
    try_join_all((0..clients).map(client)).await?.into_iter().for_each(|it| all.join(it));
    Ok(all)
}

/// Returns how many small records per second can be synced to the disk of this folder, one after another.
fn syncs_per_second(folder: &Path) -> anyhow::Result<f64> {
    let mut file = File::create(folder.join("raw"))?;
    let began = Instant::now();
    let mut count = 0_u32;
    while began.elapsed() < TURN {
        file.write_all(&[7; 512])?;
        file.sync_data()?;
        count += 1;
    }
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

pub(crate) async fn writes() -> anyhow::Result<()> {
    let extra_config = "[limits]\nrequests = 1000000\n".to_owned();
    let spec = LocalClusterSpec { extra_config, ..LocalClusterSpec::new(3).default_timing() };
    let mut cluster = LocalCluster::start(spec).await?;
    println!("   raw fdatasync on the same disk: {:.0} /s", syncs_per_second(cluster.root())?);
    let mut other = None;
    if let Some((program, version)) = etcd::find() {
        println!("   SCRAP with TLS and a token; etcd {version} with its JSON API, without both");
        let etcd = Etcd::start(&program, &mut cluster)?;
        other = Some((etcd.leader_and_follower().await?, etcd));
    } else {
        println!("   etcd: not installed");
    }
    let leader = cluster.node(&cluster.leader().await?)?;
    let follower = cluster.nodes.iter().find(|node| node.name != leader.name);
    let servers = [leader, follower.context("the cluster has no follower")?];
    let servers = servers.map(|node| format!("127.0.0.1:{}", node.api));
    let admin = json!({"name": "bench", "role": "admin"});
    let token: TokenMade = cluster.api.post("/v1/tokens", &admin).await?;
    let api = ClusterApi::with_connection_string(servers.to_vec(), &token.pass)?;
    let rate = |samples: &Samples| samples.len() as f64 / (TURN * TURNS).as_secs_f64();
    for (at, role) in ["the leader", "a follower"].into_iter().enumerate() {
        for clients in CLIENTS {
            let (mut ours, mut theirs) = (Samples::default(), Samples::default());
            for _ in 0..TURNS {
                let put = async |name: &str, number| write(&api, &servers[at], name, number).await;
                ours.join(take_turn(clients, put).await?);
                let Some((urls, etcd)) = &other else { continue };
                let put = async |key: &str, it| etcd.put(&urls[at], key, &policy(key, it)).await;
                theirs.join(take_turn(clients, put).await?);
            }
            println!("   {clients:2} clients at {role}: {:.0} writes/s; {ours}", rate(&ours));
            if other.is_some() {
                let ratio = rate(&ours) / rate(&theirs);
                println!("      {ratio:.2} × etcd, which makes {:.0}; {theirs}", rate(&theirs));
            }
        }
    }
    drop(other);
    cluster.end().await
}
