//! Docker inside an ordinary grain: the way out for compose files that need its socket.

use scrap_tests::cluster::wait_for;
use scrap_tests::platform::docker::{GRAIN, build_template};
use scrap_tests::platform::web_site::NETWORK;
use scrap_tests::platform::{Lab, LabSpec, SOON};

const COMPOSE: &str = "services:
  web:
    image: web:1
    restart: always
    ports: ['8081:80']
    volumes: [/var/run/docker.sock:/docker.sock]
";
/// Succeeds if the container has the socket.
const HAS_SOCKET: &str = "cd /srv/site; docker compose exec -T web busybox test -S /docker.sock";

#[tokio::test]
#[ignore = "needs lab"]
async fn docker_in_a_grain_runs_a_compose_file_that_needs_its_socket() -> anyhow::Result<()> {
    let template = build_template().await?;
    let lab =
        Lab::start(LabSpec::default().option("--nodes", "1").option("--datasets", "dir")).await?;
    lab.apply(NETWORK).await?;
    let site = lab.dir.join("site");
    std::fs::create_dir(&site)?;
    std::fs::write(site.join("compose.yaml"), COMPOSE)?;
    let site = site.display().to_string();
    let refusal =
        lab.try_ctl(&["compose", "check", &format!("{site}/compose.yaml")]).await?.combined();
    assert!(refusal.contains("docs/containers.md#docker-in-a-grain"), "{refusal}");

    let address = lab.launch_docker(&template).await?;
    let inside = async |script| lab.ctl(&["exec", GRAIN, "--", "sh", "-ec", script]).await;
    let page = format!("curl -fsS -m 5 http://{address}:8081/");
    let answers = async || Ok((lab.sh("client", &page).await? == "hello\n").then_some(()));
    lab.ctl(&["push", &site, "docker:/srv"]).await?;
    inside("docker compose --project-directory /srv/site up -d").await?;
    wait_for(SOON, "the published port answers", answers).await?;
    inside(HAS_SOCKET).await?;

    // A paused container is in a frozen cgroup that SCRAP has not created.
    inside("docker pause $(docker run -d web:1)").await?;
    let count = "pgrep -cx 'httpd|containerd.*' || true";
    assert_eq!(lab.sh("ada", count).await?, "5\n");
    lab.ctl(&["stop", GRAIN]).await?;
    assert_eq!(lab.sh("ada", count).await?, "0\n");
    lab.ctl(&["start", GRAIN]).await?;
    wait_for(SOON, "Docker starts the container again", answers).await?;
    lab.end().await
}
