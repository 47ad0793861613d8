//! Measures `scrapctl import` beside `rsync`, on a Docker host that is the only node. `move-in/bench` has the steps.

use scrap_tests::platform::docker::sh;
use scrap_tests::platform::web_site::NETWORK;
use scrap_tests::platform::{Lab, LabSpec, lab_program};

pub(crate) async fn import() -> anyhow::Result<()> {
    let recipe = "./debian --suite trixie --packages docker.io,docker-cli,docker-compose,rsync";
    let template = sh(&lab_program().with_file_name("recipes"), recipe).await?;
    let lab =
        Lab::start(LabSpec::default().option("--nodes", "1").option("--datasets", "dir")).await?;
    lab.apply(NETWORK).await?;
    lab.docker_host("ada", &format!("boot {template}")).await?;
    for files in [10_000, 100_000] {
        let script = format!("/tests/platform/move-in/bench {files}");
        print!("{}", lab.docker_host("ada", &script).await?);
    }
    lab.end().await
}
