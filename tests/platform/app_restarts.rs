//! The restarts of services, as `scrapctl services` and the events show them.

use scrap_schema::api::ServicesView;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::apps::start_registry;

/// Each service fails in its own way when it finds a file, which its next start lacks.
const COMPOSE: &str = "name: site
x-scrap: {policy: test, resources: {disk: 1GiB, memory: 128MiB}}
x-service: &service
  image: busybox:1.37
  entrypoint: [sh, -c, 'trap exit TERM; until [ -e /dev/shm/fail ]; do sleep 0.2; done; eval $$0']
services:
  calm: {<<: *service, command: [exit]}
  crash: {<<: *service, command: [exit 3]}
  limited: {<<: *service, command: [exec tail /dev/zero], mem_limit: 32m}
  unlimited: {<<: *service, command: [exec tail /dev/zero]}
  sick:
    <<: *service
    command: ['sleep 1000 & wait']
    healthcheck: {test: [CMD, test, '!', -e, /dev/shm/fail], interval: 1s, retries: 1}
";

#[tokio::test]
#[ignore = "needs lab"]
async fn restarts_of_services_are_counted_and_reported() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--nodes", "1")).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(0))).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = start_registry(folder.path()).await?;
    let file = folder.path().join("compose.yaml");
    std::fs::write(&file, COMPOSE)?;
    lab.ctl(&["apply", "-f", &file.display().to_string()]).await?;
    registry.kill().await?;
    lab.ctl(&["restart", "site", "--service", "calm"]).await?;
    for (service, count, reason) in [
        ("crash", 1, "exit status 3"),
        ("crash", 2, "exit status 3"),
        ("limited", 1, "signal 9, out of memory"),
        ("unlimited", 1, "signal 9, out of memory"),
        ("sick", 1, "unhealthy: its check ended with exit status 1"),
    ] {
        // The service can end before the program.
        lab.try_ctl(&["exec", "site", "--service", service, "--", "touch", "/dev/shm/fail"])
            .await?;
        let what = format!("{service} runs again");
        let restarts = wait_for(SOON, &what, async || {
            let view: ServicesView = lab.api.get("/v1/grains/site/services").await?;
            let mut up =
                view.services.into_iter().filter(|it| ["running", "healthy"].contains(&&*it.words));
            Ok(up
                .find(|it| it.name == service)
                .and_then(|it| it.restarts)
                .filter(|it| it.count == count))
        });
        assert_eq!(restarts.await?.reason, reason);
        let event = format!("service {service} of grain site is restarted ({reason})");
        lab.wait_for_output(&["events"], &event).await?;
    }
    let events = lab.ctl(&["events"]).await?;
    assert_eq!(events.matches("of grain site is restarted").count(), 4, "{events}");
    let columns = ["services", "site", "-o", "csv", "--columns", "name,restarts,restart_reason"];
    let table = lab.ctl(&columns).await?;
    assert!(table.contains("calm,0,\n") && table.contains("crash,2,exit status 3\n"), "{table}");
    eprintln!("{}", lab.ctl(&["services", "site"]).await?);
    lab.end().await
}
