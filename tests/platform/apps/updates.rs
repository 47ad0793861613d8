//! Updates of the example `notes`, whose file `notes.txt` contains `first` before and after each function.

use std::path::Path;

use anyhow::Context as _;
use scrap_schema::api::GrainState;
use scrap_tests::platform::Lab;
use scrap_tests::platform::web_site::policy;

use super::{request, sh};

/// Pushes further tags. The server of `1.38` damages the notes, serves them for a moment, and ends.
const PUSH: &str = r#"push() { skopeo --insecure-policy copy --dest-tls-verify=false "oci:tags:$1" "docker://127.0.0.1:5000/library/$2"; }
cp -a image tags && push 1.37 busybox:1.35
printf '#!/bin/sh\necho damaged >/srv/notes.txt; timeout 3 busybox httpd "$@"; echo bad schema; exit 1\n' >httpd
chmod 755 httpd && umoci insert --image tags:1.37 --tag broken httpd /bin/httpd && push broken busybox:1.38
umoci config --image tags:1.37 --tag good --config.env RELEASE=1.39 && push good busybox:1.39
for major in 15 16; do
  umoci config --image tags:1.37 --tag $major --config.env PG_MAJOR=$major --config.env PGDATA=/data/pg
  push $major postgres:$major
done"#;
const MOVE_TAGS: &str = "umoci config --image tags:1.37 --tag moved --config.env RELEASE=moved
skopeo --insecure-policy copy --dest-tls-verify=false oci:tags:moved docker://127.0.0.1:5000/library/busybox:1.37
skopeo --insecure-policy copy --dest-tls-verify=false oci:tags:moved docker://127.0.0.1:5000/library/busybox:1.35
skopeo --insecure-policy copy --dest-tls-verify=false oci:tags:16 docker://127.0.0.1:5000/library/postgres:15";
const DATABASE: &str = "name: db
x-scrap: {policy: test, resources: {disk: 1GiB}}
services:
  db:
    image: postgres:15
    command: [sh, -c, 'mkdir -p /data/pg && echo $$PG_MAJOR >/data/pg/PG_VERSION && exec sleep 1000000']
    volumes: ['data:/data']
    init: true
  web: {image: 'busybox:1.37', command: [sleep, '1000000'], init: true}
  idle: {image: 'busybox:1.35', command: [sleep, '1000000'], init: true}
volumes: {data: {}}
";

pub(super) async fn update_and_undo(lab: &Lab, folder: &Path) -> anyhow::Result<()> {
    sh(folder, PUSH).await?;
    let offers = lab.ctl(&["update", "--check"]).await?;
    assert!(offers.contains("unchanged") && offers.contains("1.39"), "{offers}");
    undo_broken_update(lab).await?;
    lab.ctl(&["rehearse", "notes", "--to", "1.39"]).await?;
    assert_eq!(release(lab).await?, "\n");
    assert!(!lab.ctl(&["ls"]).await?.contains("rehearsal"));
    lab.ctl(&["update", "notes", "--to", "1.39"]).await?;
    assert_eq!(release(lab).await?, "1.39\n");
    let project = lab.try_ctl(&["compose", "show", "notes"]).await?.combined();
    assert!(project.contains("was updated to docker.io/library/busybox:1.39"), "{project}");
    request(lab, "notes", "cgi-bin/save -d newer").await?;
    let newer = request(lab, "notes", "notes.txt").await?;
    lab.ctl(&["update", "notes", "--undo", "--yes"]).await?;
    assert_eq!([release(lab).await?, request(lab, "notes", "notes.txt").await?], ["\n", "first"]);
    let kept = lab
        .api
        .grain("notes")
        .await?
        .status
        .snapshots
        .pop()
        .context("no snapshot")?
        .guid
        .to_string();
    assert_eq!(
        lab.ctl(&["pull", &format!("notes@{kept}:/volumes/pages/notes.txt"), "-"]).await?,
        newer
    );
    lab.ctl(&["image", "rm", "busybox:1.39", "--yes"]).await?;
    assert!(!lab.ctl(&["image", "ls"]).await?.contains("1.39"));
    let running = lab.try_ctl(&["image", "rm", "busybox:1.37", "--yes"]).await?.combined();
    assert!(running.contains("grain notes runs image"), "{running}");
    refuse_new_major_version(lab, folder).await
}

async fn release(lab: &Lab) -> anyhow::Result<String> {
    lab.ctl(&["exec", "notes", "--service", "web", "--", "sh", "-c", "echo $RELEASE"]).await
}

/// No client may reach the broken version.
async fn undo_broken_update(lab: &Lab) -> anyhow::Result<()> {
    let address = lab.api.grain("notes").await?.status.address.context("it has no address")?;
    let watch = async {
        let script = format!(
            "until curl -s -m 1 http://{address}/notes.txt | grep damaged; do sleep 0.2; done"
        );
        lab.sh("client", &script).await
    };
    let failed = tokio::select! {
        seen = watch => anyhow::bail!("a client has reached the new version: {seen:?}"),
        failed = lab.try_ctl(&["update", "notes", "--to", "1.38"]) => failed?,
    };
    let message = failed.combined();
    assert!(!failed.status.success(), "{message}");
    assert!(
        message.contains("previous version and data") && message.contains("bad schema"),
        "{message}"
    );
    assert_eq!(request(lab, "notes", "notes.txt").await?, "first");
    assert!(lab.ctl(&["info", "notes"]).await?.contains("undone"));
    Ok(())
}

/// Leaves the grain `db` for [`update_by_policy`].
async fn refuse_new_major_version(lab: &Lab, folder: &Path) -> anyhow::Result<()> {
    let file = folder.join("db.yaml");
    std::fs::write(&file, DATABASE)?;
    lab.ctl(&["apply", "-f", &file.display().to_string()]).await?;
    let before = lab.api.grain("db").await?;
    let refused = lab.try_ctl(&["update", "db", "--service", "db", "--to", "16"]).await?.combined();
    assert!(
        refused.contains("data of PostgreSQL 15") && refused.contains("update db --yes"),
        "{refused}"
    );
    let after = lab.api.grain("db").await?;
    assert_eq!((after.spec, after.status.started), (before.spec, before.status.started));
    lab.ctl(&["stop", "db", "--service", "idle"]).await.map(drop)
}

/// Lets two tags name other images, in a window that is open all day. The database's is a new major version.
pub(super) async fn update_by_policy(lab: &Lab, folder: &Path) -> anyhow::Result<()> {
    sh(folder, MOVE_TAGS).await?;
    let before = lab.api.grain("notes").await?.spec.workload;
    lab.apply(&format!("{}  updates: {{at: '04:00', within: 1d}}\n", policy(2))).await?;
    lab.wait_for_grain("notes", "is updated", |grain| {
        let is_done = grain.status.state == GrainState::Running && grain.status.operation.is_none();
        is_done && grain.spec.workload != before
    })
    .await?;
    assert_eq!(release(lab).await?, "moved\n");
    let beside_database = ["exec", "db", "--service", "web", "--", "env"];
    lab.wait_for_output(&beside_database, "RELEASE=moved").await?;
    lab.wait_for_output(&["status"], "the nightly update of db fails").await?;
    let states = lab.ctl(&["services", "db"]).await?;
    assert!(states.lines().any(|it| it.starts_with("idle") && it.contains("stopped")), "{states}");
    lab.ctl(&["start", "db", "--service", "idle"]).await?;
    let untried = lab.ctl(&["exec", "db", "--service", "idle", "--", "env"]).await?;
    assert!(!untried.contains("RELEASE=moved"), "{untried}");
    // It is busy until the database alone has been tried, too.
    lab.wait_for_output(&["rm", "db", "--purge", "--yes"], "permanently deleted").await?;
    lab.apply(&policy(2)).await.map(drop)
}
