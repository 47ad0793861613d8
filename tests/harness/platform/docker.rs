//! Debian's Docker in a grain, as `docs/containers.md` describes it, or on a machine of the lab.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tokio::process::Command;

use super::{Lab, lab_program};

/// Name of the grain and of its template.
pub const GRAIN: &str = "docker";
/// Makes `web:1`, a web server without a C library, as the layout `image` and as the archive `web.tar`.
const IMAGE: &str =
    "mkdir -p root/bin root/www && cp /bin/busybox root/bin/ && echo hello >root/www/index.html
ln -s busybox root/bin/httpd && umoci init --layout image && umoci new --image image:1
tar -C root -cf layer.tar . && umoci raw add-layer --image image:1 layer.tar
umoci config --image image:1 --config.env PATH=/bin --config.stopsignal SIGKILL \\
  --config.cmd httpd --config.cmd -fh --config.cmd /www
skopeo --insecure-policy copy oci:image:1 docker-archive:web.tar:web:1";

/// Runs a script on this machine. Returns its output.
///
/// # Errors
/// The script fails.
pub async fn sh(folder: &Path, script: &str) -> anyhow::Result<String> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Builds the template and returns its file. Call it before a lab starts, which cannot download packages.
///
/// # Errors
/// The recipe fails.
pub async fn build_template() -> anyhow::Result<PathBuf> {
    let recipe = "./debian --suite trixie --packages docker.io,docker-cli,docker-compose";
    Ok(sh(&lab_program().with_file_name("recipes"), recipe).await?.trim_end().into())
}

impl Lab {
    /// Runs `tests/platform/move-in/docker-host` on a machine, with these words for the shell.
    ///
    /// # Errors
    /// The command fails.
    pub async fn docker_host(&self, machine: &str, words: &str) -> anyhow::Result<String> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/move-in/docker-host");
        self.sh(machine, &format!("{script} {}/docker {words}", self.dir.display())).await
    }

    /// Launches the grain with the ports 8081 to 8083, and loads the image `web:1`. Its layout is `image` in the folder
    /// of the lab. Returns the address of the grain.
    ///
    /// # Errors
    /// A step fails.
    pub async fn launch_docker(&self, template: &Path) -> anyhow::Result<String> {
        sh(&self.dir, IMAGE).await?;
        self.ctl(&["template", "import", GRAIN, &template.display().to_string()]).await?;
        let launch = "scrapctl launch docker docker --network lan --cpu 2 --memory 1GiB --disk 4GiB \
            --expose 8081/tcp --expose 8082/tcp --expose 8083/tcp
            scrapctl exec docker -- sh -c 'mkdir /etc/service/docker && ln -s /usr/sbin/dockerd /etc/service/docker/run'";
        self.sh("client", launch).await?;
        self.wait_for_output(&["exec", GRAIN, "--", "docker", "version"], "Server:").await?;
        let load = format!("scrapctl exec docker -- docker load <{}/web.tar", self.dir.display());
        self.sh("client", &load).await?;
        let address = self.api.grain(GRAIN).await?.status.address;
        Ok(address.context("the grain has no address")?.to_string())
    }
}
