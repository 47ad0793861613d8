//! `import`, `export`, the first `apply` and the conversion of a database, with Debian's Docker on the first node.
//! `move-in/steps` has the commands and their checks.

use scrap_schema::api::GrainState;
use scrap_tests::platform::docker::build_template;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec};
use tempfile::TempDir;
use tokio::process::Child;

use super::apps::start_empty_registry;
use super::stacks::build_images;

const POSTGRES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/applications/postgres");
const POSTGRES_17: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/move-in/postgres-17");
const ADDRESS: &str = "10.99.1.20";

#[tokio::test]
#[ignore = "needs lab"]
async fn round_trip_keeps_files_and_owners() -> anyhow::Result<()> {
    Host::start(1, &[]).await?.end_with("round_trip").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn interrupted_import_never_runs_both_sides() -> anyhow::Result<()> {
    Host::start(1, &[]).await?.end_with("interrupted_import untidy_project").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn apply_copies_data_first_and_a_service_can_be_repaired() -> anyhow::Result<()> {
    Host::start(1, &[POSTGRES]).await?.end_with("first_apply edited_directory").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn postgres_is_converted_or_goes_back() -> anyhow::Result<()> {
    let host = Host::start(1, &[POSTGRES, POSTGRES_17]).await?;
    host.end_with("import_under_load convert_database").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn imported_database_keeps_its_entries_through_a_power_cut() -> anyhow::Result<()> {
    let host = Host::start(3, &[POSTGRES]).await?;
    let lab = &host.lab;
    host.run("import_under_load").await?;
    assert_eq!(lab.owner("postgres").await?, "ada");
    // Another machine reaches the grain, although Docker drops forwarded packets.
    lab.docker_host("ada", "iptables --policy FORWARD DROP").await?;
    assert_eq!(lab.sh("client", &format!("curl -fsS -m 60 {ADDRESS}")).await?, "version 1\n");
    lab.run_command(&["kill", "ada"]).await?;
    lab.wait_for_grain("postgres", "runs on another node", |grain| {
        let is_elsewhere = grain.status.node.as_ref().is_some_and(|it| it.as_str() != "ada");
        grain.status.state == GrainState::Running && is_elsewhere
    })
    .await?;
    lab.run_command(&["start", "ada"]).await?;
    lab.docker_host("ada", "boot").await?;
    host.end_with("after_power_cut export_database").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn full_pool_and_lost_connection_leave_the_source_running() -> anyhow::Result<()> {
    Host::start_with("zfs", 1, &[]).await?.end_with("full_pool_and_lost_connection").await
}

struct Host {
    lab: Lab,
    registry: (Child, TempDir),
}

impl Host {
    async fn start(nodes: u32, recipes: &[&str]) -> anyhow::Result<Self> {
        // On zfs-fuse, the root of a grain cannot change an owner.
        Self::start_with("dir", nodes, recipes).await
    }

    async fn start_with(datasets: &str, nodes: u32, recipes: &[&str]) -> anyhow::Result<Self> {
        let template = build_template().await?;
        for recipe in recipes {
            build_images(&[recipe]).await?;
        }
        let spec = LabSpec::default().option("--nodes", &nodes.to_string());
        let lab = Lab::start(spec.option("--datasets", datasets)).await?;
        lab.apply(&format!("{NETWORK}---\n{}", policy(u32::from(nodes > 1)))).await?;
        let folder = tempfile::tempdir()?;
        let registry = (start_empty_registry(folder.path()).await?, folder);
        for recipe in recipes {
            build_images(&[recipe, "127.0.0.1:5000"]).await?;
        }
        lab.docker_host("ada", &format!("boot {}", template.display())).await?;
        Ok(Self { lab, registry })
    }

    async fn run(&self, steps: &str) -> anyhow::Result<()> {
        let settings = "SETTINGS='policy: test, place: {prefer: ada}' REGISTRY=10.99.0.250:5000";
        let words = format!("{settings} ADDRESS={ADDRESS} /tests/platform/move-in/steps {steps}");
        self.lab.docker_host("ada", &words).await.map(drop)
    }

    async fn end_with(mut self, steps: &str) -> anyhow::Result<()> {
        self.run(steps).await?;
        self.registry.0.kill().await?;
        self.lab.end().await
    }
}
