//! Tests the endpoints for single services of a grain.

use super::lab::Lab;
use super::maintenance::{register, register_version};

#[tokio::test(flavor = "multi_thread")]
async fn stop_and_start_of_a_service_need_a_current_owner() {
    let lab = Lab::one().await;
    super::streams::run(&lab.nodes[0], lab.grain("web").await).await;
    for verb in ["stop", "start"] {
        let path = format!("/v1/grains/web/services/{verb}?service=--all");
        register_version(&lab, "0.1.6").await;
        let refused = lab.send("POST", &path, &[], "").await.ok(409).json();
        let hint = refused["hint"].as_str().unwrap();
        assert!(hint.contains("upgrade scrapd on node n1"), "{refused}");
        register(&lab).await;
        let unknown = lab.send("POST", &path, &[], "").await.ok(404).json();
        assert_eq!(unknown["hint"], "list them: scrapctl services web", "{unknown}");
    }
}
