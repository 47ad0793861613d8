//! Fuzz targets for all code that parses data from untrusted sources.
//!
//! `tests/fuzz/run` searches for inputs that violate the invariant, without a time limit. In every run of the test
//! suite, the targets get the files in `corpus` and a few thousand variations of them.
//!
//! **Invariant:** no input causes a panic or uses much more memory than its size justifies. Accepted input is written
//! again in the same way.

use std::sync::LazyLock;

use scrap_decide::apply::apply;
use scrap_decide::state::cluster::Cluster;
use scrap_host::storage::datasets::Datasets;
use scrap_host::storage::dir::DirDatasets;
use scrap_schema::access::Role;
use scrap_schema::api;
use scrap_schema::command::Proposal;
use scrap_schema::id::TemplateId;
use scrap_schema::manifest::{Manifest, parse};
use scrap_schema::strict::strict_json;
use scrap_wire::{ConnectionString, Token};
use tokio::runtime::Runtime;

mod compose;

/// A fuzz target.
#[derive(Debug, Clone, Copy)]
pub struct FuzzTarget {
    /// Name of the target and of its folder in `corpus`.
    pub name: &'static str,
    /// Runs the target with an input.
    pub feed: fn(&[u8]),
}

/// All targets. The parser of `services` belongs to LXC, which only Linux has.
pub const TARGETS: [FuzzTarget; if cfg!(target_os = "linux") { 11 } else { 10 }] = [
    FuzzTarget { name: "token", feed: token },
    FuzzTarget { name: "manifest", feed: manifest },
    FuzzTarget { name: "compose", feed: compose::feed },
    FuzzTarget { name: "body", feed: body },
    FuzzTarget { name: "zfs", feed: scrap_host::storage::zfs::parse_output },
    #[cfg(target_os = "linux")]
    FuzzTarget { name: "services", feed: scrap_host::runtime::lxc::parse_output },
    FuzzTarget { name: "stream", feed: stream },
    FuzzTarget { name: "dataset", feed: dataset },
    FuzzTarget { name: "peer", feed: scrapd::consensus::feed },
    FuzzTarget { name: "certificate", feed: scrapd::trust::feed },
    FuzzTarget { name: "change", feed: change },
];

/// Parses tokens and connection strings. Any client can send a token in a header. Users paste connection strings.
fn token(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(token) = text.parse::<Token>() {
        assert_eq!(token.expose_secret(), text);
    }
    if let Ok(pass) = text.parse::<ConnectionString>() {
        let again: Result<ConnectionString, _> = pass.expose_secret().parse();
        assert!(again.is_ok_and(|again| again.expose_secret() == pass.expose_secret()));
    }
    if let Ok(role) = text.parse::<Role>() {
        assert_eq!(role.word(), text);
    }
}

/// Parses manifests, which every user sends who may create grains.
fn manifest(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for manifest in parse("-", text).into_iter().flatten() {
        let Ok(yaml) = manifest.to_yaml() else { continue };
        let again = parse("-", &yaml).unwrap_or_else(|error| panic!("{yaml}\n{error}"));
        let plain = |manifest: &Manifest| Manifest { line: 0, ..manifest.clone() };
        assert_eq!(again.iter().map(plain).collect::<Vec<_>>(), [plain(&manifest)]);
    }
}

/// Parses the bodies of requests.
fn body(bytes: &[u8]) {
    let _ = strict_json::<api::JoinBody>(bytes);
    let _ = strict_json::<api::TokenBody>(bytes);
    let _ = strict_json::<api::LoginCompletion>(bytes);
    let _ = strict_json::<api::MigrateBody>(bytes);
    let _ = strict_json::<api::FailoverBody>(bytes);
    let _ = strict_json::<api::RestoreBody>(bytes);
    let _ = strict_json::<api::CloneBody>(bytes);
    let _ = strict_json::<api::DrainBody>(bytes);
    let _ = strict_json::<api::ConfirmOffBody>(bytes);
    let _ = strict_json::<api::DisarmBody>(bytes);
    let _ = strict_json::<api::ArmBody>(bytes);
    let _ = strict_json::<api::LoginBody>(bytes);
    let _ = strict_json::<api::SnapshotBody>(bytes);
    let _ = strict_json::<api::ForkBody>(bytes);
    let _ = strict_json::<api::PromoteBody>(bytes);
    let _ = strict_json::<api::DiscardBody>(bytes);
    let _ = strict_json::<api::ExecBody>(bytes);
    let _ = strict_json::<api::ConsoleBody>(bytes);
}

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
});

/// Parses streams between nodes: their frames, and the data that a ZFS pool would receive.
fn stream(bytes: &[u8]) {
    RUNTIME.block_on(async {
        scrapd::grains::transfer::feed(bytes).await;
        scrap_host::storage::zfs::parse_stream(bytes).await;
    });
}

/// Receives a stream with the backend for ordinary directories. An incomplete stream must leave nothing.
fn dataset(bytes: &[u8]) {
    let Ok(home) = tempfile::tempdir() else { return };
    RUNTIME.block_on(async {
        let Ok(datasets) = DirDatasets::open(home.path()).await else { return };
        let taken = datasets.receive_template(TemplateId(7), &mut &bytes[..]).await;
        let dataset_count = datasets.list().await.map(|all| all.len());
        assert_eq!(dataset_count.ok(), Some(usize::from(taken.is_ok())));
    });
}

/// Applies log entries of another node, one per line. An entry that ends the daemon of one node ends the daemons of all
/// nodes.
fn change(bytes: &[u8]) {
    let mut cluster = Cluster::default();
    let lines = bytes.split(|byte| *byte == b'\n').take(200);
    let proposals = lines.filter_map(|line| serde_json::from_slice::<Proposal>(line).ok());
    for (index, proposal) in (1..).zip(proposals) {
        apply(&mut cluster, index, &proposal);
    }
}
