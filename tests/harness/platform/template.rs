//! Templates for platform tests: built by the recipes, cached for the next run, and imported with `scrapctl`.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::process::Command;

use super::Lab;
use super::web_site::WebServer;

/// Returns the folder with the recipes and the overlays.
fn lab_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("lab")
}

/// Builds the template for a test web site, with additional packages. Returns the file of the template.
///
/// # Errors
/// The recipe fails.
pub async fn build(kind: WebServer, packages: &[&str]) -> anyhow::Result<PathBuf> {
    build_with(kind.template(), &[kind.template()], packages).await
}

/// Builds a template with a recipe, overlays and additional packages. Returns its file.
pub(super) async fn build_with(
    recipe: &str,
    overlays: &[&str],
    packages: &[&str],
) -> anyhow::Result<PathBuf> {
    let mut command = Command::new(lab_folder().join("recipes").join(recipe));
    command.stdin(Stdio::null());
    for overlay in overlays {
        command.arg("--overlay").arg(lab_folder().join("overlays").join(overlay));
    }
    if !packages.is_empty() {
        command.args(["--packages", &packages.join(",")]);
    }
    let output = command.output().await.context("cannot start the recipe")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the recipe {recipe} failed: {stderr}");
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim_end()))
}

impl Lab {
    /// Imports the template of a web server under its own name.
    ///
    /// # Errors
    /// The template is rejected.
    pub async fn import(&self, kind: WebServer, file: &Path) -> anyhow::Result<()> {
        let file = file.display().to_string();
        self.ctl(&["template", "import", kind.template(), &file]).await.map(drop)
    }
}
