//! Root in a grain creates links that lead out of its file system. No operation on the grain may follow them.

use anyhow::Context;
use scrap_schema::api::GrainState;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec};

use crate::{launch, start_prepared_lab};

/// A file on the node that no grain may read or change.
const HOST_FILE: &str = "/run/treasure";

/// Checks on every node that the file was not changed by a grain.
async fn check_host_file(lab: &Lab, when: &str) -> anyhow::Result<()> {
    for node in scrap_tests::platform::NAMES {
        let found = lab.sh(node, &format!("cat {HOST_FILE}; stat -c '%U %a' {HOST_FILE}")).await?;
        assert_eq!(found, "gold\nroot 600\n", "{node}, after {when}");
        let more = lab.sh(node, &format!("ls {HOST_FILE}.d; stat -c %U {HOST_FILE}.d")).await?;
        assert_eq!(more, "root\n", "{node}, after {when}");
    }
    Ok(())
}

/// Runs a shell command as root in grain web and returns its output.
async fn run_in_grain(lab: &Lab, text: &str) -> anyhow::Result<String> {
    lab.ctl(&["exec", "web", "--", "sh", "-ec", text]).await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn links_in_grains_are_never_followed() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 1).await?;
    for node in scrap_tests::platform::NAMES {
        let make = format!(
            "echo gold >{HOST_FILE}; chmod 600 {HOST_FILE}; mkdir {HOST_FILE}.d; chmod 700 {HOST_FILE}.d"
        );
        lab.sh(node, &make).await?;
    }
    let web = WebSite::new("web", WebServer::Busybox, 70)?.prefer_node("ada");
    launch(&lab, &web, 1).await?;
    lab.ctl(&["snapshot", "web", "before"]).await?;
    let plant = format!(
        "for there in /etc/passwd /etc/hosts /etc/hostname /etc/resolv.conf /console /log; do \
         ln -sf {HOST_FILE} $there; done; \
         for there in /proc/x /var/log /tmp/out /root; do \
         rm -rf $there 2>/dev/null || true; ln -sfn {HOST_FILE}.d $there || true; done"
    );
    run_in_grain(&lab, &plant).await?;

    // Tests `exec`, `logs`, and copies from and to the grain.
    let output = lab.try_ctl(&["exec", "web", "--", "cat", "/etc/passwd"]).await?;
    assert!(!output.combined().contains("gold"), "{}", output.combined());
    let output = lab.try_ctl(&["logs", "web"]).await?;
    assert!(!output.combined().contains("gold"), "{}", output.combined());
    check_host_file(&lab, "exec and logs").await?;
    for arguments in [
        ["pull", "web:/etc/passwd", "-"],
        ["push", "/etc/hostname", "web:/etc/hosts"],
        ["push", "/etc/hostname", "web:/root/planted"],
    ] {
        let output = lab.try_ctl(&arguments).await?;
        assert!(!output.combined().contains("gold"), "{arguments:?}: {}", output.combined());
        check_host_file(&lab, &arguments.join(" ")).await?;
    }

    // The links are part of the data, so every start, migration, clone and restore meets them again.
    lab.ctl(&["restart", "web"]).await?;
    check_host_file(&lab, "a restart").await?;
    lab.ctl(&["migrate", "web", "--to", "ben"]).await?;
    check_host_file(&lab, "a move").await?;
    lab.ctl(&["clone", "web", "twin"]).await?;
    check_host_file(&lab, "a clone").await?;
    lab.ctl(&["restore", "web", "before", "--yes"]).await?;
    lab.wait_for_grain("web", "runs again", |grain| grain.status.state == GrainState::Running)
        .await?;
    check_host_file(&lab, "a restore").await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn template_cannot_write_outside_its_tree() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default()).await?;
    for node in scrap_tests::platform::NAMES {
        let make = format!(
            "echo gold >{HOST_FILE}; chmod 600 {HOST_FILE}; mkdir {HOST_FILE}.d; chmod 700 {HOST_FILE}.d"
        );
        lab.sh(node, &make).await?;
    }
    let folder = lab.dir.join("evil");
    let make = format!(
        "mkdir -p {0}/a {0}/b; cd {0}; \
         ln -s {HOST_FILE}.d a/etc; tar -cf link.tar -C a etc; \
         mkdir b/etc; echo bad >b/etc/passwd; tar -rf link.tar -C b etc/passwd; \
         echo bad >up; tar -cPf climb.tar --transform 's,^up,../../../../../../..{HOST_FILE}.d/up,' up; \
         tar -cPf absolute.tar --transform 's,^up,{HOST_FILE}.d/up,' up; \
         mknod disk b 7 0; tar -cf device.tar disk; \
         echo gold-digger >hard; ln hard link; tar -cPf hard.tar --transform 's,^hard,{HOST_FILE},' hard link",
        folder.display()
    );
    lab.sh("client", &make).await?;
    for name in ["link", "climb", "absolute", "device", "hard"] {
        let file = folder.join(format!("{name}.tar")).display().to_string();
        let output = lab.try_ctl(&["template", "import", name, &file]).await?;
        eprintln!("{name}: {}: {}", output.status, output.combined().trim());
        check_host_file(&lab, name).await?;
    }
    let devices = format!("find {} -type b -o -type c", lab.dir.join("nodes/ada/pool").display());
    assert_eq!(lab.sh("ada", &devices).await?, "", "a device came out of a template");
    let list = lab.ctl(&["template", "ls"]).await.context("templates are listed")?;
    assert!(!list.contains("climb"), "{list}");
    lab.end().await
}
