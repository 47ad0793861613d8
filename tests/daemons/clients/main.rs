//! Runs the same sequence of requests with a Python and a TypeScript client. `tests/daemons/clients/setup` generates
//! both from the API description.

use std::path::Path;

use scrap_schema::api::TokenMade;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};
use serde_json::json;
use tokio::process::Command;

/// Returns the command that runs the sequence with the client for a language.
fn sequence(language: &str) -> anyhow::Result<Command> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let generated = tests.join("../target/clients").join(language);
    match language {
        "python" => {
            let mut command = Command::new("python3");
            command.arg(tests.join("daemons/clients/sequence.py")).env("PYTHONPATH", generated);
            Ok(command)
        }
        "typescript" => {
            let mut command = Command::new("node");
            command.arg(generated.join("js/sequence.js"));
            Ok(command)
        }
        _ => anyhow::bail!("there is no client for `{language}`"),
    }
}

#[tokio::test]
#[ignore = "needs setup"]
async fn generated_clients_create_change_move_and_remove_a_grain() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let authority = cluster.root().join("authority.pem");
    let certificates = cluster.api.send(&ApiRequest::get("/v1/authority")).await?;
    std::fs::write(&authority, certificates.body)?;
    let token: TokenMade =
        cluster.api.post("/v1/tokens", &json!({"name": "clients", "role": "operator"})).await?;
    let url = format!("https://127.0.0.1:{}", cluster.node("ada")?.api);
    for language in ["python", "typescript"] {
        let mut command = sequence(language)?;
        command.env("SCRAP_URL", &url).env("SCRAP_TOKEN", &token.bearer);
        command.env("SCRAP_AUTHORITY", &authority).env("NODE_EXTRA_CA_CERTS", &authority);
        let output = command.kill_on_drop(true).output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "{language}: {}\n{errors}", output.status);
    }
    cluster.end().await
}
