//! Applications from a registry in the lab: a compose project and single images.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tokio::process::{Child, Command};

mod updates;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/notes");
/// The nodes of a lab ask this port of its client instead of `docker.io`.
const REGISTRY: &str =
    "version: 0.1\nstorage: {filesystem: {rootdirectory: blobs}}\nhttp: {addr: ':5000'}\n";
/// Makes an image of BusyBox without `/etc/passwd` in the layout `image`, and pushes it.
const PUSH: &str = "mkdir -p root/bin && cp /bin/busybox root/bin/
for tool in $(busybox --list); do [ -e root/bin/$tool ] || ln -s busybox root/bin/$tool; done
umoci init --layout image && umoci new --image image:1.37 && umoci insert --image image:1.37 root /
umoci config --image image:1.37 --config.env PATH=/bin --config.cmd sh && umoci gc --layout image
skopeo --insecure-policy copy --dest-tls-verify=false oci:image:1.37 docker://127.0.0.1:5000/library/busybox:1.37";
const PUSH_NEXT: &str = "umoci config --image image:1.37 --tag next --config.env RELEASE=next
skopeo --insecure-policy copy --dest-tls-verify=false oci:image:next docker://127.0.0.1:5000/library/busybox:1.38";

#[tokio::test]
#[ignore = "needs lab"]
async fn application_keeps_its_data_through_an_update_a_move_a_failover_and_a_restore()
-> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--timing", "fast")).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(2))).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = start_registry(folder.path()).await?;
    let compose = copy_example(folder.path()).await?;
    lab.ctl(&["apply", "-f", &compose]).await?;
    request(&lab, "notes", "cgi-bin/save -d first").await?;
    let check = async |step: &str| {
        let notes = request(&lab, "notes", "notes.txt").await?;
        ensure!(notes == "first", "after {step}, the notes are `{notes}`");
        Ok(())
    };
    sh(folder.path(), PUSH_NEXT).await?;
    lab.ctl(&["update", "notes", "--to", "1.38"]).await?;
    lab.wait_for_output(&["exec", "notes", "--service", "web", "--", "env"], "RELEASE=next")
        .await?;
    check("the update").await?;
    registry.kill().await?;
    lab.ctl(&["snapshot", "notes", "before"]).await?;
    lab.ctl(&["migrate", "notes"]).await?;
    check("the move").await?;
    fail_over(&lab).await?;
    check("the failover").await?;
    request(&lab, "notes", "cgi-bin/save -d later").await?;
    lab.ctl(&["restore", "notes", "before", "--yes"]).await?;
    check("the restore").await?;
    lab.end().await
}

/// Copies the example `notes`, and returns the path of its compose file.
async fn copy_example(folder: &Path) -> anyhow::Result<String> {
    Command::new("cp").arg("-a").arg(EXAMPLE).arg(folder).status().await?;
    let settings = "x-scrap: {policy: test, resources: {disk: 1GiB}}\n";
    std::fs::write(folder.join("notes/compose.override.yaml"), settings)?;
    Ok(folder.join("notes/compose.yaml").display().to_string())
}

/// Cuts the power of the node that runs `notes`, and waits until another one runs it.
async fn fail_over(lab: &Lab) -> anyhow::Result<()> {
    lab.wait_for_copies("notes", 2).await?;
    let owner = lab.owner("notes").await?;
    lab.run_command(&["kill", &owner]).await?;
    lab.wait_for_grain("notes", "runs on another node", |grain| {
        let is_elsewhere = grain.status.node.as_ref().is_some_and(|node| node.as_str() != owner);
        grain.status.state == GrainState::Running && is_elsewhere
    })
    .await
    .map(drop)
}

#[tokio::test]
#[ignore = "needs lab"]
async fn compose_project_is_updated_and_fails_over_without_its_registry() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--timing", "fast")).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(2))).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = start_registry(folder.path()).await?;
    let file = |name: &str| folder.path().join(name).display().to_string();
    let compose = copy_example(folder.path()).await?;
    lab.ctl(&["compose", "check", &compose]).await?;
    assert_eq!(lab.try_ctl(&["diff", "-f", &compose]).await?.status.code(), Some(1));
    // A forgotten file first becomes a folder.
    std::fs::rename(file("notes/save"), file("save"))?;
    let warned = lab.try_ctl(&["apply", "-f", &compose, "--no-wait"]).await?.combined();
    assert!(warned.contains("become empty folders"), "{warned}");
    lab.wait_for_output(&["logs", "notes"], "omitting directory").await?;
    std::fs::rename(file("save"), file("notes/save"))?;
    lab.ctl(&["apply", "-f", &compose]).await?;
    lab.ctl(&["diff", "-f", &compose]).await.context("the same project is a change")?;
    assert_eq!(request(&lab, "notes", "").await?, "Hello from the notes\n");
    assert!(!lab.ctl(&["get", "grain", "notes", "-o", "json"]).await?.contains("Hello"));
    assert!(request(&lab, "notes", "cgi-bin/save -d first").await?.contains("10.99.0."));
    use_services(&lab).await?;
    launch_images(&lab, &file("image")).await?;
    updates::update_and_undo(&lab, folder.path()).await?;
    updates::update_by_policy(&lab, folder.path()).await?;

    registry.kill().await?;
    restore_data(&lab).await?;
    let refused = lab.try_ctl(&["launch", "--image", "busybox:1.36", "other"]).await?.combined();
    assert!(refused.matches("cannot pull").count() == 1 && refused.contains("hint:"), "{refused}");
    lab.ctl(&["migrate", "notes"]).await?;
    assert_eq!(request(&lab, "notes", "notes.txt").await?, "first");
    fail_over(&lab).await?;
    assert_eq!(request(&lab, "notes", "notes.txt").await?, "first");
    show_project(&lab, &compose).await?;
    lab.ctl(&["clone", "notes", "twin", "--start"]).await?;
    assert_eq!(request(&lab, "twin", "notes.txt").await?, "first");
    lab.end().await
}

/// The stored project has survived updates, restores and a failover.
async fn show_project(lab: &Lab, compose: &str) -> anyhow::Result<()> {
    let text = lab.ctl(&["compose", "show", "notes", "compose.yaml"]).await?;
    assert_eq!(text, std::fs::read_to_string(compose)?);
    let all = lab.try_ctl(&["compose", "show", "notes"]).await?.combined();
    assert!(all.contains("# GREETING is hidden") && !all.contains("without these files"), "{all}");
    Ok(())
}

async fn use_services(lab: &Lab) -> anyhow::Result<()> {
    let services = lab.ctl(&["services", "notes"]).await?;
    assert!(services.contains("migrate") && services.contains("web"), "{services}");
    let unclear = lab.try_ctl(&["exec", "notes", "--", "true"]).await?.combined();
    assert!(unclear.contains("--service"), "{unclear}");
    let script = "echo $A; cat /srv/notes.txt";
    let exec = ["exec", "notes", "--service", "web", "--env", "A=b", "--", "sh", "-c", script];
    assert_eq!(lab.ctl(&exec).await?, "b\nfirst");
    lab.ctl(&["restart", "notes", "--service", "web"]).await?;
    let typo = lab.try_ctl(&["logs", "notes", "--service", "wbe"]).await?.combined();
    assert!(typo.contains("has no service `wbe`"), "{typo}");
    let outside = lab.try_ctl(&["pull", "notes:/srv/notes.txt", "-"]).await?.combined();
    assert!(outside.contains("/volumes/NAME"), "{outside}");
    let log = lab.ctl(&["logs", "notes", "--service", "web"]).await?;
    assert!(
        log.contains("response:200") && log.lines().all(|it| it.starts_with("web | ")),
        "{log}"
    );
    Ok(())
}

/// Restores a snapshot and a backup, and lets the cluster test the backup.
async fn restore_data(lab: &Lab) -> anyhow::Result<()> {
    let repository = lab.dir.join("repository").display().to_string();
    let target = format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: box}}\nspec: {{node: {}, optIn: true, restic: {{repository: {repository}}}}}",
        lab.owner("notes").await?
    );
    lab.apply(&format!("{target}\n---\n{}  backup: {{targets: [box], every: 365d}}\n", policy(2)))
        .await?;
    lab.ctl(&["backup", "now"]).await?;
    lab.ctl(&["backup", "test", "notes"]).await?;
    lab.ctl(&["snapshot", "notes", "before"]).await?;
    for restore in
        [["restore", "notes", "before", "--yes"], ["backup", "restore", "notes", "--yes"]]
    {
        request(lab, "notes", "cgi-bin/save -d later").await?;
        lab.ctl(&restore).await?;
        assert_eq!(request(lab, "notes", "notes.txt").await?, "first");
    }
    Ok(())
}

async fn launch_images(lab: &Lab, layout: &str) -> anyhow::Result<()> {
    let launch = async |image: &str, name: &str, script: &str| {
        let first = ["launch", "--image", image, name, "--publish", "80", "--disk", "1GiB"];
        let rest = ["--env", "TEXT=a $b", "--secret", "word", "--", "sh", "-c", script];
        lab.try_ctl(&[first, rest].concat()).await
    };
    lab.sh("ada", "printf sesame | scrapctl secret set word").await?;
    let script = "echo $TEXT $(cat /run/secrets/*) >/index.html; exec httpd -f -h /";
    for (image, name) in [("busybox:1.37", "pulled"), (&format!("oci:{layout}"), "uploaded")] {
        launch(image, name, script).await?.into_stdout()?;
        assert_eq!(request(lab, name, "").await?, "a $b sesame\n");
    }
    let failed = launch("busybox:1.37", "broken", "echo no database; exit 3").await?;
    assert!(
        failed.status.code() == Some(8) && failed.combined().contains("no database"),
        "{}",
        failed.combined()
    );
    assert!(lab.ctl(&["secret", "ls"]).await?.contains("pulled-"));
    lab.ctl(&["rm", "pulled", "uploaded", "broken", "--purge", "--yes"]).await?;
    // A purge removes the secret with the values of `--env`, and keeps the user's own secret.
    let secrets = lab.ctl(&["secret", "ls"]).await?;
    assert!(secrets.contains("word") && !secrets.contains("pulled-"), "{secrets}");
    lab.ctl(&["image", "prune"]).await?;
    assert!(lab.ctl(&["image", "ls"]).await?.contains("busybox:1.37"));
    Ok(())
}

/// Requests a path of a grain from the client of the lab. Options of curl can follow the path.
pub(super) async fn request(lab: &Lab, grain: &str, path: &str) -> anyhow::Result<String> {
    let address = lab.api.grain(grain).await?.status.address.context("it has no address")?;
    lab.sh("client", &format!("curl -fsS -m 20 http://{address}/{path}")).await
}

/// Starts a registry with `busybox:1.37`.
pub(super) async fn start_registry(folder: &Path) -> anyhow::Result<Child> {
    let registry = start_empty_registry(folder).await?;
    sh(folder, PUSH).await?;
    Ok(registry)
}

pub(super) async fn start_empty_registry(folder: &Path) -> anyhow::Result<Child> {
    std::fs::write(folder.join("registry.yaml"), REGISTRY)?;
    let mut command = Command::new("docker-registry");
    command.args(["serve", "registry.yaml"]).current_dir(folder).kill_on_drop(true);
    let registry = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let listens = async || Ok(tokio::net::TcpStream::connect("127.0.0.1:5000").await.ok());
    wait_for(SOON, "the registry listens", listens).await?;
    Ok(registry)
}

pub(super) async fn sh(folder: &Path, script: &str) -> anyhow::Result<()> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
