//! Tests the endpoints for single services of a grain.

use super::lab::Lab;
use super::maintenance::register;

#[tokio::test(flavor = "multi_thread")]
async fn stop_and_start_of_an_unknown_service_are_rejected() {
    let lab = Lab::one().await;
    super::streams::run(&lab.nodes[0], lab.grain("web").await).await;
    register(&lab).await;
    for verb in ["stop", "start"] {
        let path = format!("/v1/grains/web/services/{verb}?service=--all");
        let unknown = lab.send("POST", &path, &[], "").await.ok(404).json();
        assert_eq!(unknown["hint"], "list them: scrapctl services web", "{unknown}");
    }
}
