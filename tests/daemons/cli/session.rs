//! Runs every command of `scrapctl` once, with a cluster of the nodes ada, bob and cy.

use scrap_schema::api::{GrainState, OperationView};
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};

use crate::terminal::CliHome;

struct CliSession {
    cluster: LocalCluster,
    terminal: CliHome,
}

impl CliSession {
    async fn start() -> anyhow::Result<Self> {
        let cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
        let terminal = CliHome::new(&cluster, "session").await?;
        Ok(Self { cluster, terminal })
    }

    /// Returns a guestbook for a node, and the file with its manifest.
    fn book(&mut self, name: &str, node: &str) -> anyhow::Result<(Guestbook, String)> {
        let port = self.cluster.port()?;
        self.terminal.replace(&port.to_string(), &format!("[port of {name}]"));
        let book = Guestbook::new(name, port)?.prefer_node(node);
        let file = self.terminal.file(&format!("{name}.yaml"), &book.manifest()?)?;
        Ok((book, file.display().to_string()))
    }

    /// Waits until every operation has ended.
    async fn all_ended(&self) -> anyhow::Result<()> {
        wait_for(SOON, "every operation has ended", async || {
            let running: Vec<OperationView> =
                self.cluster.api.get("/v1/operations?state=running").await?;
            Ok(running.is_empty().then_some(()))
        })
        .await
    }

    /// Waits until there is no activity, so that the next output is always the same.
    async fn settled(&self) -> anyhow::Result<()> {
        wait_for(SOON, "no operation is running", async || {
            let running: Vec<OperationView> =
                self.cluster.api.get("/v1/operations?state=running").await?;
            let cluster = self.cluster.api.cluster().await?;
            let leader_is_ada =
                cluster.leader.as_ref().is_some_and(|leader| leader.as_str() == "ada");
            anyhow::ensure!(leader_is_ada, "the leader has changed: the machine is too slow");
            Ok((running.is_empty() && cluster.waiting.is_empty()).then_some(()))
        })
        .await
    }
}

#[tokio::test]
async fn cli_shows_empty_cluster_and_nodes() -> anyhow::Result<()> {
    let session = CliSession::start().await?;
    session.settled().await?;
    let t = &session.terminal;
    t.golden("status-empty", &["status"])?;
    t.golden("ls-empty", &["ls"])?;
    t.golden_without_numbers("node-ls", &["node", "ls"])?;
    t.golden("node-ls-name", &["node", "ls", "-o", "name"])?;
    t.golden("node-info", &["node", "info", "bob"])?;
    t.exact("policy-ls", &["policy", "ls"])?;
    t.exact("policy-info", &["policy", "info", "standard"])?;
    t.golden("orphan-ls-empty", &["orphan", "ls"])?;
    t.golden("op-ls-empty", &["op", "ls"])?;
    t.golden("wait-cluster", &["wait", "cluster", "--for", "quorum"])?;
    t.golden("wait-node", &["wait", "node/cy", "--for", "online"])?;
    t.exact("explain", &["explain", "grain.spec.policy"])?;
    t.exact("context-show", &["context", "show"])?;
    t.golden_without_numbers("token-ls", &["token", "ls"])?;
    t.golden("token-revoke-unknown", &["token", "revoke", "laptop"])?;
    t.golden("node-cordon", &["node", "cordon", "cy"])?;
    t.golden("node-uncordon", &["node", "uncordon", "cy"])?;
    t.golden("api", &["api", "GET", "/v1/policies/prompt"])?;
    let output = t.run(&["audit"], "")?.stdout;
    assert!(output.contains("cordon node cy"), "{output}");
    let output = t.run(&["audit", "--verify"], "")?.stdout;
    let [count, done, refused] = output.lines().collect::<Vec<_>>()[..] else {
        anyhow::bail!("expected three lines, found: {output}");
    };
    assert!(count.ends_with("entries, the hash chain is intact"), "{output}");
    let hash = |line: &str| line.rsplit(' ').next().map(str::len);
    assert_eq!((hash(done), hash(refused)), (Some(64), Some(64)), "{output}");
    session.cluster.end().await
}

#[tokio::test]
async fn cli_manages_grain_from_manifest_to_trash() -> anyhow::Result<()> {
    let mut session = CliSession::start().await?;
    session.cluster.api.apply(&policy(1)).await?;
    let (book, file) = session.book("book", "ada")?;
    // The grain can already be running when the command reads its state.
    session.terminal.replace("from the trash; it is running", "from the trash; it is starting");
    let t = &session.terminal;
    // Only bob can have the copy. Otherwise the choice would depend on the free space of the nodes.
    t.run(&["node", "cordon", "cy"], "")?;
    t.golden("diff-new", &["diff", "-f", &file])?;
    t.golden_without_numbers("place-file", &["place", "-f", &file, "--explain"])?;
    t.golden("apply-dry-run", &["apply", "-f", &file, "--dry-run"])?;
    t.golden("apply-created", &["apply", "-f", &file, "--progress", "none"])?;
    session.cluster.wait_for_copies("book", 1).await?;
    session.settled().await?;
    t.golden("apply-unchanged", &["apply", "-f", &file])?;
    t.golden("diff-none", &["diff", "-f", &file])?;
    let changed = std::fs::read_to_string(&file)?.replace("app: book", "app: book, tier: home");
    std::fs::write(&file, changed)?;
    t.golden("diff-changed", &["diff", "-f", &file])?;
    t.golden("apply-updated", &["apply", "-f", &file, "-o", "json"])?;
    t.golden("wait-grain", &["wait", "grain/book", "--for", "running"])?;
    session.settled().await?;
    let forms: [(&str, &[&str]); 8] = [
        ("ls", &["ls"]),
        ("ls-wide", &["ls", "-o", "wide"]),
        ("ls-name", &["ls", "-o", "name"]),
        ("ls-csv", &["ls", "-o", "csv"]),
        ("ls-json", &["ls", "-o", "json"]),
        ("ls-yaml", &["ls", "-o", "yaml"]),
        ("ls-selector", &["ls", "-l", "app=mail"]),
        ("ls-columns", &["ls", "--columns", "name,node", "--no-headers"]),
    ];
    for (name, arguments) in forms {
        match name {
            "ls" | "ls-wide" | "ls-csv" => t.golden_without_numbers(name, arguments)?,
            _ => t.golden(name, arguments)?,
        };
    }
    t.golden("status", &["status"])?;
    t.golden("info", &["info", "book"])?;
    t.golden("get-yaml", &["get", "grain", "book", "-o", "yaml"])?;
    t.golden("get-bare", &["get", "grain", "book", "--bare", "-o", "yaml"])?;
    t.golden_without_numbers("place", &["place", "book"])?;
    t.golden("logs", &["logs", "book"])?;
    book.add_entry("hello").await?;
    t.golden("exec", &["exec", "book", "--", "cat", "entries.jsonl"])?;
    t.golden("rm-dry-run", &["rm", "book", "--dry-run"])?;
    t.golden("rm", &["rm", "book", "--yes"])?;
    t.golden("ls-trashed", &["ls", "--trashed", "-o", "name"])?;
    t.golden("undelete", &["undelete", "book"])?;
    let again = t.run(&["undelete", "book"], "")?;
    assert_eq!(again.status, 0, "{again:?}");
    assert!(again.stderr.starts_with("book is not in the trash; it is "), "{again:?}");
    t.golden("rm-purge", &["rm", "book", "--purge", "--yes"])?;
    session.cluster.end().await
}

#[tokio::test]
async fn cli_migrates_grains_and_shows_operations() -> anyhow::Result<()> {
    let mut session = CliSession::start().await?;
    session.cluster.api.apply(&policy(2)).await?;
    let (book, _) = session.book("book", "ada")?;
    let guestbook = program("scrapd")?.with_file_name("scrap-guestbook");
    let (port, guestbook) = (book.port.to_string(), guestbook.display().to_string());
    let t = &session.terminal;
    let env = format!("PORT={port}");
    let quiet = "--progress=none";
    let launch = [
        "launch",
        "process",
        "book",
        "--policy",
        "test",
        "--health-port",
        &port,
        "--health-path",
        "/healthz",
        "--disk",
        "16MiB",
        "--env",
        &env,
        quiet,
        "--",
        &guestbook,
    ];
    // Only ada can run the new grain. Otherwise the choice would depend on the free space of the nodes.
    for node in ["bob", "cy"] {
        t.run(&["node", "cordon", node], "")?;
    }
    t.golden("launch", &launch)?;
    for node in ["bob", "cy"] {
        t.run(&["node", "uncordon", node], "")?;
    }
    session.cluster.wait_for_copies("book", 2).await?;
    t.run(&["node", "cordon", "cy"], "")?;
    session.settled().await?;
    t.golden("migrate-dry-run", &["migrate", "book", "--to", "bob", "--dry-run"])?;
    t.golden("migrate", &["migrate", "book", "--to", "bob", quiet])?;
    t.golden("migrate-nowhere", &["migrate", "book", "--to", "dan", quiet])?;
    session.cluster.wait_for_copies("book", 2).await?;
    t.golden("stop", &["stop", "book", quiet])?;
    t.golden("start", &["start", "book", quiet])?;
    t.golden("restart", &["restart", "book", quiet])?;
    session.cluster.wait_for_copies("book", 2).await?;
    t.golden("snapshot", &["snapshot", "book", "before", quiet])?;
    t.golden("restore-dry-run", &["restore", "book", "before", "--dry-run"])?;
    t.golden("restore", &["restore", "book", "before", "--yes", quiet])?;
    t.golden("restore-unknown", &["restore", "book", "never", "--yes", quiet])?;
    t.golden("clone", &["clone", "book", "copy", "--snapshot", "before", quiet])?;
    session.all_ended().await?;
    t.golden("op-ls", &["op", "ls", "--limit", "3"])?;
    t.golden("op-ls-json", &["op", "ls", "--limit", "1", "-o", "json"])?;
    t.golden("events", &["events", "--topic", "grain", "--limit", "4"])?;
    t.golden("failover-refused", &["failover", "book", "--dry-run"])?;
    session.cluster.wait_for_copies("book", 2).await?;
    // The nodes that the plan names depend on the measured load.
    let plan = t.run(&["node", "drain", "bob", "--dry-run"], "")?.stdout;
    for step in ["move grain book to node", "move grain copy to node", "no grains on node bob"] {
        assert!(plan.contains(step), "{plan}");
    }
    t.golden("node-drain", &["node", "drain", "bob", quiet])?;
    let state = session.cluster.api.grain("book").await?.status.state;
    assert_eq!(state, GrainState::Running);
    t.golden("node-info-drained", &["node", "info", "bob"])?;
    t.golden("node-undrain", &["node", "undrain", "bob"])?;
    session.cluster.end().await
}
