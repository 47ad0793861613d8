//! A cluster that follows a branch of a real git repository.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_schema::api::{GitReport, GrainState, OperationView};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tokio::process::Command;

use crate::apps::{sh, start_registry};

/// The release `broken` damages its data, and exits when the test creates the file `fail`.
const PROJECT: &str = r#"services:
  web:
    image: busybox:1.37
    init: true
    environment: {OUTER: "${HOME:-unset}"}
    volumes: [./data:/data]
    healthcheck: {test: '[ "$$RELEASE" != broken ]', interval: 1s, start_period: 10m}
    command:
      - sh
      - -c
      - '[ "$$RELEASE" != broken ] || echo damaged >/data/text; until [ -e /data/fail ]; do sleep 1; done; exit 1'
x-scrap: {policy: test, resources: {disk: 1GiB}}
"#;
const SETUP: &str = "for tag in good broken; do
  umoci config --image image:1.37 --tag $tag --config.env RELEASE=$tag
  skopeo --insecure-policy copy --dest-tls-verify=false oci:image:$tag docker://127.0.0.1:5000/library/busybox:$tag
done
git init --bare home.git && git init -b main work && cp settings.yaml work && cd work
git config user.name Ana && git config user.email ana@example.org
for name in notes wiki; do mkdir -p $name/data; cp ../compose.yaml $name; echo first >$name/data/text; done
echo '{}' >renovate.json";

struct Repository<'a> {
    lab: &'a Lab,
    folder: &'a Path,
}

impl Repository<'_> {
    async fn push(&self, script: &str) -> anyhow::Result<()> {
        let push = "git add -A; git commit --allow-empty -m change; git push ../home.git main";
        sh(&self.folder.join("work"), &format!("{script}\n{push}")).await
    }

    async fn leader(&self) -> anyhow::Result<String> {
        Ok(self.lab.api.cluster().await?.leader.context("no leader")?.to_string())
    }

    /// Does what the timer of a node does.
    async fn follow(&self, node: &str) -> anyhow::Result<String> {
        let folder = self.folder.display();
        let (temporary, url) = (format!("TMPDIR={folder}"), format!("{folder}/home.git"));
        let command = [
            "env",
            "--unset=SCRAP_PASS",
            &temporary,
            "scrapctl",
            "cluster",
            "follow",
            "--prune",
            &url,
        ];
        Ok(self.lab.exec(node, &command).await?.combined())
    }

    /// Pushes a change, and checks the output of the leader's next run.
    async fn change(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        self.push(script).await?;
        let output = self.follow(&self.leader().await?).await?;
        ensure!(output.contains(expected), "{script}: {output}");
        Ok(())
    }

    async fn state(&self, grain: &str) -> anyhow::Result<String> {
        let script = "echo -n $RELEASE $OUTER $(cat /data/text)";
        self.lab.ctl(&["exec", grain, "--", "sh", "-c", script]).await
    }
}

#[tokio::test]
#[ignore = "needs lab, notify-servers"]
async fn cluster_follows_a_branch_through_broken_commits_and_a_new_leader() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--timing", "fast")).await?;
    let folder = tempfile::tempdir_in(&lab.dir)?;
    let git = Repository { lab: &lab, folder: folder.path() };
    let mut registry = start_registry(git.folder).await?;
    std::fs::write(git.folder.join("compose.yaml"), PROJECT)?;
    std::fs::write(git.folder.join("settings.yaml"), format!("{NETWORK}---\n{}", policy(2)))?;
    sh(git.folder, SETUP).await?;
    assert!(git.follow(&git.leader().await?).await?.contains("has no branch `main`"));
    assert_eq!(git.follow(lab.other_node(&git.leader().await?)).await?.trim(), "");
    git.change("", "is applied").await?;
    git.change("sed -i s/1.37/good/ */compose.yaml", "is applied").await?;
    assert_eq!(git.state("notes").await?, "good unset first");
    keep_emergency_changes(&git).await?;
    reject_mistakes(&git).await?;
    prune(&git).await?;
    undo_once(&git).await?;

    sh(git.folder, "rm -r home.git").await?;
    assert!(git.follow(&git.leader().await?).await?.contains("cannot fetch the branch"));
    lab.ctl(&["cluster", "unfollow"]).await?;
    assert_eq!(lab.api.get::<GitReport>("/v1/cluster/git").await?, GitReport::default());
    registry.kill().await?;
    lab.end().await
}

async fn keep_emergency_changes(git: &Repository<'_>) -> anyhow::Result<()> {
    git.lab.ctl(&["update", "wiki", "--undo", "--yes"]).await?;
    git.change("echo second >wiki/data/text", "is applied").await?;
    git.lab.wait_for_output(&["status"], "grain wiki differs from its files").await?;
    assert_eq!(git.state("wiki").await?, "unset second");
    git.lab.ctl(&["stop", "wiki"]).await?;
    git.change("sed -i s/1GiB/2GiB/ wiki/compose.yaml", "is applied").await?;
    assert!(!git.lab.api.grain("wiki").await?.spec.program().running);
    Ok(())
}

async fn reject_mistakes(git: &Repository<'_>) -> anyhow::Result<()> {
    sh(git.folder, "echo A=b >outside.env").await?;
    let outside = git.folder.join("outside.env").display().to_string();
    let bind = |path: &str| format!("sed -i 's,./data:/data,{path}:/a.env,' notes/compose.yaml");
    let leaves = "outside of the repository";
    for (script, expected) in [
        ("rm -r ./*", "there is no manifest"),
        ("rm -r notes wiki", "removes all grains"),
        ("rm -r wiki; echo [ >notes/compose.yaml", "notes/compose.yaml"),
        ("rm -r wiki; sed -i s/good/absent/ notes/compose.yaml", "cannot pull"),
        ("sed -i s/good/1.37/ notes/compose.yaml", "with the data of the newer"),
        ("mv wiki pages", "creates the empty grain pages"),
        ("touch notes/.env notes/.env.sops", "hides the one"),
        ("echo 'A=ENC[AES256_GCM,data:AA==]' >notes/.env", "cannot decrypt"),
        ("mkdir old; cp -r wiki old", "a second time"),
        (&format!("ln -s {outside} notes/.env"), leaves),
        (&format!("ln -s {outside} link.yaml"), leaves),
        (&bind(&outside), leaves),
        (&bind("../../../outside.env"), leaves),
    ] {
        git.change(script, expected).await?;
        let reasons = git.lab.api.cluster().await?.reasons.join("\n");
        ensure!(reasons.contains(expected), "{script}: {reasons}");
        let is_repeated = git.follow(&git.leader().await?).await?.contains(expected);
        assert_eq!(
            is_repeated,
            ["cannot pull", "with the data of the newer"].contains(&expected),
            "{script}"
        );
        git.lab.api.grain("wiki").await?;
        git.push("git revert -n HEAD").await?;
    }
    git.change("mv wiki pages; echo 'name: wiki' >>pages/compose.yaml", "is applied").await
}

async fn prune(git: &Repository<'_>) -> anyhow::Result<()> {
    git.lab.ctl(&["clone", "notes", "twin"]).await?;
    for script in ["mv pages/compose.yaml pages/Compose.yaml", "rm -r pages; ln -s missing pages"] {
        git.change(script, "not pruned while `./pages` exists").await?;
        git.push("git revert -n HEAD").await?;
    }
    git.change("rm -r pages", "grain/wiki: moved to the trash").await?;
    git.lab.api.grain("twin").await.context("a clone was pruned")?;
    git.change("git revert -n HEAD", "scrapctl undelete wiki").await?;
    git.lab.ctl(&["undelete", "wiki"]).await?;
    git.change("", "is applied").await?;
    git.change("mv pages/* .", "is applied").await?;
    git.change("mv compose.yaml Compose.yaml", "not pruned while `Compose.yaml` exists").await?;
    git.change("rm Compose.yaml", "grain/wiki: moved to the trash").await?;
    let volume = "echo '{apiVersion: scrap/v1, kind: Volume, metadata: {name: media}, \
        spec: {size: 1GiB, policy: test}}' >media.yaml";
    git.change(volume, "is applied").await?;
    git.change("", "is applied").await?;
    assert_eq!(git.lab.api.get::<GitReport>("/v1/cluster/git").await?.notes, [""; 0]);
    git.lab.ctl(&["rm", "media", "--yes"]).await?;
    git.change("", "scrapctl rm --purge media").await?;
    git.lab.ctl(&["rm", "--purge", "media", "--yes"]).await?;
    git.change("", "is applied").await
}

/// Cuts the power of the leader while its run waits for a broken update.
async fn undo_once(git: &Repository<'_>) -> anyhow::Result<()> {
    let (lab, leader) = (git.lab, git.leader().await?);
    let mut ntfy = Command::new("ntfy");
    ntfy.args(["serve", "--listen-http=:8090", "--visitor-request-limit-exempt-hosts=127.0.0.1"]);
    let _ntfy = ntfy.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    let messages =
        async || lab.sh("client", "curl -fsS 'http://127.0.0.1:8090/git/json?poll=1'").await;
    wait_for(SOON, "ntfy responds", async || Ok(messages().await.ok())).await?;
    lab.sh("client", "set -- $(hostname -I); scrapctl notify add phone ntfy http://$1:8090/git")
        .await?;
    if lab.owner("notes").await? == leader {
        lab.ctl(&["migrate", "notes"]).await?;
    }
    git.push("sed -i s/:good/:broken/ notes/compose.yaml").await?;
    let kill = async {
        let is_damaged =
            async || Ok(git.state("notes").await.ok().filter(|it| it.contains("damaged")));
        wait_for(2 * SOON, "the broken release runs", is_damaged).await?;
        lab.run_command(&["kill", &leader]).await
    };
    tokio::join!(git.follow(&leader), kill).1?;
    let is_new = async || Ok(git.leader().await.ok().filter(|it| *it != leader));
    let next = wait_for(SOON, "another node leads", is_new).await?;
    lab.try_ctl(&["exec", "notes", "--", "touch", "/data/fail"]).await?;
    let output = git.follow(&next).await?;
    ensure!(output.contains("has failed for grains/notes"), "{output}");
    git.change("echo text >README.md", "has failed for grains/notes").await?;
    lab.wait_for_grain("notes", "runs", |it| it.status.state == GrainState::Running).await?;
    assert_eq!(git.state("notes").await?, "good unset first");
    let status = lab.try_ctl(&["status"]).await?.combined();
    assert!(status.contains("is not applied for grains/notes"), "{status}");
    let all: Vec<OperationView> = lab.api.get("/v1/operations").await?;
    assert_eq!(
        all.iter().filter(|it| it.kind == "update" && it.target == "grains/notes").count(),
        2
    );

    // When the message about a later commit has arrived, all earlier ones have.
    git.change("echo 'kind: Grain' >last.yaml", "last.yaml").await?;
    let has_last = async || Ok(Some(messages().await?).filter(|it| it.contains("last.yaml")));
    let sent = wait_for(4 * SOON, "the invalid file is reported", has_last).await?;
    assert_eq!(sent.lines().filter(|it| it.contains("previous version")).count(), 1, "{sent}");
    assert!(!sent.contains("is not applied for grains/notes"), "{sent}");
    git.change("rm last.yaml; sed -i s/:broken/:good/ notes/compose.yaml", "is applied").await
}
