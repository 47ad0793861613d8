//! An entry of a catalogue, from `compose new` to its HTTPS name.

use scrap_tests::platform::LabSpec;
use scrap_tests::platform::proxy::ProxyLab;

const CATALOGUE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/catalogue");

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn each_owner_gets_an_instance_with_its_own_name_and_password() -> anyhow::Result<()> {
    let it = ProxyLab::start(LabSpec::default()).await?;
    it.create("").await?;
    let (dir, mut passwords) = (it.lab.dir.display().to_string(), Vec::new());
    for owner in ["ana", "bob"] {
        let new =
            ["scrapctl", "compose", "new", "echo", "--owner", owner, "--catalogue", CATALOGUE];
        it.lab.exec("client", &[&["env", "-C", &dir][..], &new].concat()).await?.into_stdout()?;
        let name = format!("echo-{owner}");
        it.ctl(&format!("apply -f {dir}/{name}/compose.yaml")).await?;
        it.serial(&format!("{name}.home.test")).await?;
        assert_eq!(it.lab.api.grain(&name).await?.metadata.labels["owner"], owner);

        let env = it.ctl(&format!("exec {name} --service web -- env")).await?;
        let file = it.ctl(&format!("exec {name} --service web -- cat /etc/echo.conf")).await?;
        assert!(env.contains(&format!("URL=https://{name}.home.test/start")), "{env}");
        assert!(env.contains(&file.replace("key=", "PASSWORD=")), "{env} {file}");
        passwords.push(file);
    }
    assert_ne!(passwords[0], passwords[1]);
    it.lab.end().await
}
