//! A grain with several health checks: all must pass, the one that fails is reported, and the grain is restarted until
//! it is healthy.

use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::{launch, start_prepared_lab};

/// One check at the top level and three in the list. Each tests something else in the grain.
const CHECKS: &str = "health:
    tcp: {port: 80}
    checks:
      - http: {port: 80, path: /index.html}
      - exec: {command: [test, -e, /etc/hosts]}
      - listen: {port: 80}
    every: 200ms
    grace: 2s
    timeout: 2s
";

/// Runs a shell command as root in grain web and returns its output.
async fn run_in_grain(lab: &Lab, text: &str) -> anyhow::Result<String> {
    lab.ctl(&["exec", "web", "--", "sh", "-ec", text]).await
}

/// Causes a problem in the grain and repairs it. The problem has to be reported, and the grain restarted.
async fn check_failure_and_recovery(
    lab: &Lab,
    cause: &str,
    repair: &str,
    reason: &str,
) -> anyhow::Result<()> {
    // A restart removes this file.
    run_in_grain(lab, &format!("touch /run/of-this-start; {cause}")).await?;
    let reported = format!("grain web is unhealthy on node ada: {reason}");
    lab.wait_for_output(&["events", "--grain", "web"], &reported).await?;
    lab.wait_for_output(&["info", "web"], reason).await?;
    // The grain is restarted repeatedly as long as the problem lasts, and runs for a moment each time.
    wait_for(SOON, "the status reports the failed health check and its reason", async || {
        let status = lab.try_ctl(&["status"]).await?.combined();
        let is_reported =
            [reason, "CRITICAL", "0/1 grains running"].iter().all(|it| status.contains(it));
        Ok(is_reported.then_some(()))
    })
    .await?;
    wait_for(SOON, "the grain is restarted", async || {
        let files = run_in_grain(lab, "ls /run").await?;
        Ok((!files.contains("of-this-start")).then_some(()))
    })
    .await?;
    // The grain does not run for long before its next restart.
    wait_for(SOON, "the problem in the grain is repaired", async || {
        run_in_grain(lab, repair).await.map(Some)
    })
    .await?;
    lab.wait_for_grain("web", "is healthy again", |grain| {
        let healthy = grain.status.conditions.iter().find(|it| it.r#type.to_string() == "Healthy");
        let passes = healthy
            .is_some_and(|it| it.status == Some(true) && it.reason.to_string() == "CheckPassed");
        grain.status.state == GrainState::Running && passes
    })
    .await?;
    let output =
        lab.wait_for_output(&["events", "--grain", "web"], "is healthy again on node ada").await?;
    assert!(output.find(&reported) < output.rfind("is healthy again on node ada"), "{output}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn all_health_checks_must_pass_and_failing_one_is_reported() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--nodes", "1").option("--size", "1G");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 0).await?;
    let web = WebSite::new("web", WebServer::Busybox, 75)?.prefer_node("ada");
    launch(&lab, &web, 0).await?;
    let manifest = web.manifest();
    let (before, rest) = manifest.split_once("health:").unwrap_or_default();
    let (_, after) = rest.split_once("  protect:").unwrap_or_default();
    // The same start provides a secret.
    lab.ctl_with_input(&["secret", "set", "db"], "correct horse\n").await?.into_stdout()?;
    lab.apply(&format!("{before}secrets: [db]\n  {CHECKS}  protect:{after}")).await?;
    wait_for(SOON, "the grain has its secret, owned by root", async || {
        let found = run_in_grain(&lab, "cat /run/secrets/db; ls -ln /run/secrets/db").await;
        Ok(found.is_ok_and(|it| it.starts_with("correct horse-r--------    1 0 ")).then_some(()))
    })
    .await?;
    let table = run_in_grain(&lab, "mount").await?;
    let line = table.lines().find(|line| line.contains(" /run/secrets "));
    assert!(line.is_some_and(|line| line.contains("tmpfs") && line.contains("(ro")), "{table}");
    let stored = lab.ctl(&["get", "grain", "web", "-o", "yaml"]).await?;
    assert!(stored.contains("/index.html") && stored.contains("/etc/hosts"), "{stored}");
    lab.wait_for_output(&["status"], "1/1 grains running").await?;

    // The other checks pass all the time.
    check_failure_and_recovery(
        &lab,
        "mv /etc/hosts /etc/hosts.away",
        "mv /etc/hosts.away /etc/hosts",
        "exec test: it ended with exit status: 1",
    )
    .await?;
    check_failure_and_recovery(
        &lab,
        "mv /srv/www/index.html /srv/index.away",
        "mv /srv/index.away /srv/www/index.html",
        "http port 80 /index.html: status 404",
    )
    .await?;
    lab.end().await
}
