//! Runs every command line in `command_lines.txt` without a cluster. The exit status shows whether the program accepts
//! the arguments: it is 2 if not, and 6 if only the server is missing.

use std::fs;

use anyhow::Context;

use crate::FailureReport;
use crate::archives::interface;
use crate::home::Home;

const LINES: &str = include_str!("command_lines.txt");
/// Configuration of `scrapctl`, as the first release wrote it.
const CONTEXTS: &str = r#"current = "old"

[contexts.old]
servers = ["unix:/nonexistent/scrapd.sock"]
pass = "scrap1/attic/127.0.0.1:9/AAAA/login"
"#;

#[tokio::test]
async fn every_command_option_and_value_is_accepted() -> anyhow::Result<()> {
    let (dir, mut report) = (tempfile::tempdir()?, FailureReport::default());
    let files = interface()?;
    for (name, path) in [
        ("grain.yaml", "docs/examples/guestbook.yaml"),
        ("policy.yaml", "docs/examples/policy-demo.yaml"),
        ("scrapd.toml", "docs/examples/scrapd.toml"),
        ("system.tar", "README.md"),
    ] {
        fs::write(dir.path().join(name), &files[path])?;
    }
    fs::create_dir_all(dir.path().join(".config/scrap"))?;
    fs::write(dir.path().join(".config/scrap/config.toml"), CONTEXTS)?;
    let servers = format!("unix:{}", dir.path().join("scrapd.sock").display());
    let home = Home { dir: dir.path().to_owned(), servers };
    for line in LINES.lines().filter(|line| !line.starts_with('#')) {
        let (status, line) = line.split_once(' ').context("a line has no exit status")?;
        home.check_command(&mut report, line, status.parse()?).await;
    }
    report.end()
}
