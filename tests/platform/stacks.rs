//! The examples `site` and `book` of the documentation, with real nginx, PHP, PostgreSQL and Redis from a registry in
//! the lab. `images/build` makes their images.

use std::collections::BTreeSet;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_schema::api::GrainState;
use scrap_schema::time::Timestamp;
use scrap_tests::cluster::now;
use scrap_tests::platform::post::sync_copy;
use scrap_tests::platform::web_site::{NETWORK, WebServer, WebSite, policy};
use scrap_tests::platform::writer::Writer;
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const TESTS: &str = env!("CARGO_MANIFEST_DIR");
/// The address of the grain of an example is 10.99.1.20.
const HOST: u8 = 20;

#[tokio::test]
#[ignore = "needs lab"]
async fn book_keeps_its_entries_in_updates_a_move_and_a_power_cut() -> anyhow::Result<()> {
    let mut book = Example::start("book", LabSpec::default(), 2).await?;
    book.apply().await?;
    let writer = Writer::start(&book.site, 0);
    writer.wait_for_writes(20, SOON).await?;
    let page = book.lab.sh("client", &format!("curl -fsS -m 60 {}", book.site.address)).await?;
    assert!(page.starts_with("Guest book\npage "), "{page}");
    check_local_port(&book).await?;
    check_refusal_without_variables(&book).await?;
    update(&book, &writer).await?;
    convert_database(&book, &writer).await?;

    book.lab.wait_for_copies("book", 2).await?;
    book.registry.kill().await?;
    book.lab.ctl(&["migrate", "book"]).await?;
    assert_eq!(lost_entries(&book, &writer).await?, []);
    cut_power(&book, &writer).await?;
    writer.end().await?;
    book.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn synchronous_book_loses_no_entry_in_updates_and_a_power_cut() -> anyhow::Result<()> {
    let book = Example::start("book", LabSpec::default(), 2).await?;
    let settings = book.file("compose.override.yaml");
    let text = std::fs::read_to_string(&settings)?.replace("policy: test", "policy: lossless");
    std::fs::write(settings, text)?;
    book.apply().await?;
    let writer = Writer::start(&book.site, 0);
    writer.wait_for_writes(20, SOON).await?;
    update(&book, &writer).await?;
    book.lab.wait_for_grain("book", "has a synchronous copy", |it| sync_copy(it).is_some()).await?;
    let owner = book.lab.owner("book").await?;
    book.lab.run_command(&["kill", &owner]).await?;
    book.lab.wait_for_output(&["info", "book"], "no acknowledged write was lost").await?;
    assert_eq!(lost_entries(&book, &writer).await?, []);
    writer.end().await?;
    book.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn ansible_applies_the_site() -> anyhow::Result<()> {
    let venv = run(Command::new(format!("{TESTS}/ansible/playbooks/run")).arg("venv")).await?;
    let site = Example::start("site", LabSpec::default().option("--nodes", "1"), 0).await?;
    let script = format!(
        "cd {} && ANSIBLE_HOME=$PWD/ansible PYTHONDONTWRITEBYTECODE= PYTHONPYCACHEPREFIX={venv}/../bytecode LC_ALL=C.UTF-8 \
         ANSIBLE_COLLECTIONS_PATH={TESTS}/../playbooks/collections \
         {venv}/bin/ansible-playbook -vv --diff -e project=$PWD/site {TESTS}/ansible/playbooks/compose.yml",
        site.folder.path().display(),
        venv = venv.trim()
    );
    let output = site.lab.sh("client", &script).await?;
    assert!(output.contains("failed=0") && !output.contains("hush"), "{output}");
    let page = site.lab.sh("client", &format!("curl -fsS -m 60 {}", site.site.address)).await?;
    assert!(page.contains("Hello from the site"), "{page}");
    site.end().await
}

/// A copy of an example, with a lab and its registry.
struct Example {
    name: &'static str,
    /// The client for the address of its grain.
    site: WebSite,
    registry: Child,
    lab: Lab,
    folder: TempDir,
}

impl Example {
    async fn start(name: &'static str, spec: LabSpec, copies: u32) -> anyhow::Result<Self> {
        let recipe = format!("{TESTS}/platform/images");
        // The lab cannot download packages.
        build_images(&[&recipe]).await?;
        let lab = Lab::start(spec).await?;
        lab.apply(&format!("{NETWORK}---\n{}", policy(copies))).await?;
        let folder = tempfile::tempdir()?;
        let registry = super::apps::start_empty_registry(folder.path()).await?;
        build_images(&[&recipe, "127.0.0.1:5000"]).await?;
        let original = format!("{TESTS}/../docs/examples/{name}");
        run(Command::new("cp").args(["-a", &original]).arg(folder.path())).await?;
        let site = WebSite::new(name, WebServer::Busybox, HOST)?;
        let example = Self { name, site, registry, lab, folder };
        let network = format!("{{name: lan, address: {}}}", example.site.address);
        let settings =
            format!("x-scrap: {{policy: test, network: {network}, resources: {{disk: 1GiB}}}}\n");
        std::fs::write(example.file("compose.override.yaml"), settings)?;
        Ok(example)
    }

    /// Returns the path of a file of the project.
    fn file(&self, name: &str) -> String {
        self.folder.path().join(self.name).join(name).display().to_string()
    }

    async fn apply(&self) -> anyhow::Result<String> {
        self.lab.ctl(&["apply", "-f", &self.file("compose.yaml")]).await
    }

    /// Runs a program in a service, and returns its output.
    async fn exec(&self, service: &str, program: &[&str]) -> anyhow::Result<String> {
        self.lab.ctl(&[&["exec", self.name, "--service", service, "--"], program].concat()).await
    }

    async fn end(mut self) -> anyhow::Result<()> {
        // The registry would keep the network of the client.
        self.registry.start_kill().ok();
        self.registry.wait().await?;
        self.lab.end().await
    }
}

/// Waits until the book accepts entries, and lets PostgreSQL check its tables and indexes. Returns the acknowledged
/// entries that the database lacks, each with the time of its acknowledgement.
async fn lost_entries(book: &Example, writer: &Writer) -> anyhow::Result<Vec<(u64, Timestamp)>> {
    writer.wait_for_writes(20, SOON).await?;
    let report = writer.report();
    let check = ["pg_amcheck", "-U", "book", "--install-missing", "--heapallindexed", "book"];
    book.exec("db", &check).await?;
    let rows = book.exec("db", &["psql", "-U", "book", "-Atc", "SELECT text FROM entries"]).await?;
    let number = |row: &str| row.trim_start_matches("page ").parse();
    let entries: BTreeSet<u64> = rows.lines().map(number).collect::<Result<_, _>>()?;
    let lost = report.missing(&entries);
    eprintln!("{} acknowledged entries, {} lost", report.acknowledged.len(), lost.len());
    Ok(lost)
}

/// Applies a version that deletes all entries and ends, and a good version.
async fn update(book: &Example, writer: &Writer) -> anyhow::Result<()> {
    let (file, server) = (book.file("compose.yaml"), "php -S 0.0.0.0:8080 /srv/index.php");
    let original = std::fs::read_to_string(&file)?;
    let damage = "php -r \"(new PDO('pgsql:host=db;dbname=book', 'book', getenv('DB_PASSWORD')))\
                  ->exec('DELETE FROM entries'); echo 'all deleted', PHP_EOL; exit(1);\"";
    for (old, new, error) in
        [(server, damage, Some("all deleted")), ("postgres:15", "postgres:15.1", None)]
    {
        std::fs::write(&file, original.replace(old, new))?;
        let failure = book.apply().await.err().map(|error| format!("{error:#}"));
        assert_eq!(failure.is_some(), error.is_some(), "{failure:?}");
        assert!(
            failure.clone().unwrap_or_default().contains(error.unwrap_or_default()),
            "{failure:?}"
        );
        assert_eq!(lost_entries(book, writer).await?, []);
    }
    assert_eq!(book.exec("db", &["sh", "-c", "echo $PG_VERSION"]).await?, "15.1\n");
    Ok(())
}

/// Confirms a new major version after its refusal, while the client continues to write.
async fn convert_database(book: &Example, writer: &Writer) -> anyhow::Result<()> {
    let file = book.file("compose.yaml");
    // As with the official image of version 18, the mount changes, and the data get another directory.
    let new = std::fs::read_to_string(&file)?.replace("postgres:15.1", "postgres:16");
    std::fs::write(&file, new.replace("db:/var/lib/postgresql/data", "db:/var/lib/postgresql"))?;
    let refusal = format!("{:#}", book.apply().await.err().context("it is not refused")?);
    assert!(refusal.contains("PostgreSQL 16 with data of PostgreSQL 15"), "{refusal}");
    book.lab.ctl(&["update", "book", "--yes", "-f", &file]).await?;
    assert_eq!(lost_entries(book, writer).await?, []);
    Ok(())
}

/// Cuts the power of the owner. Only entries within the reported loss may be missing, and none that the copies had.
async fn cut_power(book: &Example, writer: &Writer) -> anyhow::Result<()> {
    let (lab, copied) = (&book.lab, now());
    lab.wait_for_grain("book", "has copies of the entries so far", |grain| {
        let is_newer = |lag: u64| lag + 1000 < now().0.abs_diff(copied.0);
        grain.status.copies.iter().filter(|copy| copy.lag_ms.is_some_and(is_newer)).count() == 2
    })
    .await?;
    let owner = lab.owner("book").await?;
    lab.run_command(&["kill", &owner]).await?;
    let cut = now();
    let grain = lab
        .wait_for_grain("book", "runs on another node", |grain| {
            let is_elsewhere = grain.status.node.as_ref().is_some_and(|it| it.as_str() != owner);
            grain.status.state == GrainState::Running && is_elsewhere
        })
        .await?;
    let loss = grain.status.last_failover.and_then(|it| it.loss).context("it reports no loss")?;
    for (entry, at) in lost_entries(book, writer).await? {
        let window = loss.from.max(copied)..=loss.until.max(cut);
        ensure!(window.contains(&at), "entry {entry} of {at} is lost, outside of {window:?}");
    }
    Ok(())
}

/// Checks that the port of the database is closed to the network, and open to `forward`.
async fn check_local_port(book: &Example) -> anyhow::Result<()> {
    let direct = format!("socat -u /dev/null TCP:{}:5432,connect-timeout=2", book.site.address);
    ensure!(book.lab.sh("client", &direct).await.is_err(), "the port of the database is open");
    // PostgreSQL answers this request for TLS with `N`.
    let script = r"scrapctl forward book 5432 >/dev/null 2>&1 & trap 'kill $!' EXIT
        printf '\0\0\0\10\4\322\26\57' | socat -t 60 - TCP:127.0.0.1:5432,retry=600,interval=0.1";
    assert_eq!(book.lab.sh("client", script).await?, "N");
    Ok(())
}

async fn check_refusal_without_variables(book: &Example) -> anyhow::Result<()> {
    std::fs::rename(book.file(".env"), book.file("away"))?;
    let refused = book.apply().await.err().context("the project is applied without `.env`")?;
    assert!(format!("{refused:#}").contains("lose their values: `DB_PASSWORD`"), "{refused:#}");
    Ok(std::fs::rename(book.file("away"), book.file(".env"))?)
}

/// Runs `images/build` with these arguments.
pub(super) async fn build_images(arguments: &[&str]) -> anyhow::Result<String> {
    run(Command::new(format!("{TESTS}/platform/images/build")).args(arguments)).await
}

/// Runs a program in the network of this thread, and returns its output.
async fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
