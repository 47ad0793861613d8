//! Tests what the removal and the move of a grain leave behind: orphans, and datasets that SCRAP does not copy.

use scrap_host::os::clock;
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::ChildDatasets;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::unit::Bytes;

use super::lab::{Lab, manifest};

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_not_copied_stays_only_on_request() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    let children = ChildDatasets { names: vec!["tank/db".to_owned()], used: Bytes(5 << 20) };
    lab.nodes[0].datasets().set_children(grain, Some(children));
    let dry = lab.send("DELETE", "/v1/grains/web?dryRun=true", &[], "").await.ok(200).json();
    assert!(dry["refused"].as_str().unwrap().contains("5.0 MiB in dataset `tank/db`"), "{dry}");
    for (method, path, flag) in [
        ("POST", "/v1/grains/web/migrate", "scrapctl migrate web --leave-child-datasets"),
        ("DELETE", "/v1/grains/web?force=true", "scrapctl rm web --leave-child-datasets"),
        (
            "DELETE",
            "/v1/grains/web?force=true&purge=true",
            "scrapctl rm web --purge --leave-child-datasets",
        ),
    ] {
        let refused = lab.send(method, path, &[], "").await.ok(409).json();
        assert_eq!(refused["code"], "wrong-state", "{refused}");
        assert!(refused["hint"].as_str().unwrap().ends_with(flag), "{refused}");
    }
    let path = "/v1/grains/web?force=true&leaveChildDatasets=true";
    lab.send("DELETE", path, &[], "").await.ok(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_names_the_removed_data_of_a_grain_with_the_same_name() {
    let lab = Lab::one().await;
    let old = lab.grain("web").await;
    lab.send("DELETE", "/v1/grains/web?force=true", &[], "").await.ok(200);
    for (path, command) in [
        ("/v1/apply?dryRun=true", format!(" instead: scrapctl undelete {old}")),
        ("/v1/apply", format!(" instead: scrapctl rm web && scrapctl undelete {old}")),
    ] {
        let applied = lab.post(path, &manifest("web")).await.ok(200).json();
        let mut notes = applied["notes"].as_array().unwrap().iter();
        assert!(notes.any(|note| note.as_str().unwrap().ends_with(&command)), "{applied}");
    }
    let again = lab.post("/v1/apply", &manifest("web")).await.ok(200).json();
    assert!(again["notes"].is_null(), "{again}");
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_discards_the_orphans_of_the_grain_on_request() {
    for (query, expected) in [("", 0), ("&discardOrphans=true", 1)] {
        assert_eq!(discards_after_purge(query).await, expected, "{query}");
    }
}

/// Purges a grain that has an orphan. Returns how many orphans are deleted.
async fn discards_after_purge(query: &str) -> usize {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Orphan };
    lab.propose(Command::OrphanCreated {
        grain,
        orphan_epoch: Epoch(1),
        node: NodeId(1),
        base: None,
        head: Snapshot { name, guid: Guid(1), created: clock::wall() },
        newer: Bytes(1),
        used: Bytes(1),
        shared_until: None,
        seen: None,
    })
    .await;
    lab.send("DELETE", "/v1/grains/web?force=true", &[], "").await.ok(200);
    let (epoch, at, seen) = (Epoch(1), clock::wall(), None);
    lab.propose(Command::GrainStopped { grain, epoch, at, seen }).await;
    let trashed = lab.get(&format!("/v1/grains/{grain}")).await.ok(200).json();
    assert_eq!(trashed["status"]["orphans"][0]["newer"], "1B", "{trashed}");
    let path = format!("/v1/grains/{grain}?force=true&purge=true{query}");
    lab.send("DELETE", &path, &[], "").await.ok(204);
    let operations = lab.get("/v1/operations").await.ok(200).json();
    let discards = operations.as_array().unwrap().iter().filter(|it| it["kind"] == "discard");
    let discards = discards.count();
    let events = lab.get("/v1/events?topic=orphan").await.ok(200).text;
    assert_eq!(events.matches("as an operator requested (root on n1)").count(), discards);
    discards
}
