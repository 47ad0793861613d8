//! The choice of the images to prune, and the check of `/app.json`.

use std::sync::Arc;

use scrap_decide::state::cluster::Series;
use scrap_schema::backup::Backup;
use scrap_schema::command::SeriesRecord;
use scrap_schema::time::Timestamp;
use serde_json::{Value, json};

use super::*;

const ME: ClusterId = ClusterId(1);
const OTHER: ClusterId = ClusterId(2);
const GRAIN: GrainId = GrainId(7);

fn digest(version: u8) -> Digest {
    Digest::of_hash(&[version; 32])
}

fn services(version: u8) -> Value {
    json!({"web": {"image": format!("web:{version}"), "digest": digest(version)}})
}

fn item(subject: Subject, cluster: ClusterId, id: u64, location: &str) -> Stored {
    Stored { subject, cluster, id: Guid(id), time: Timestamp(0), location: location.to_owned() }
}

/// Returns a cluster whose backups 1 and 2 were written by version 1, and 3 by version 2. Its spec has version 3.
fn cluster(target: &Name) -> Cluster {
    let backup = |(id, version)| Backup {
        images: serde_json::from_value(services(version)).unwrap(),
        ..Backup::new(Guid(id), Timestamp(0), String::new())
    };
    let spec = json!({"app": {"services": services(3)}});
    let definition = json!({"name": "web", "labels": {}, "annotations": {}, "spec": spec});
    let record = SeriesRecord {
        id: GRAIN,
        definition: serde_json::from_value(definition).unwrap(),
        networks: Vec::new(),
        children: Vec::new(),
        backups: [(1, 1), (2, 1), (3, 2)].map(backup).to_vec(),
    };
    let series = [((target.clone(), GRAIN), Arc::new(Series::new(record)))].into();
    Cluster { series, ..Cluster::default() }
}

#[test]
fn image_is_pruned_with_the_last_backup_that_needs_it() {
    let target: Name = "nas".parse().unwrap();
    let backup = |cluster, id| item(Subject::Grain(GRAIN), cluster, id, "backup");
    let image = |cluster, version, name| item(Subject::image(&digest(version)), cluster, 0, name);
    let content = [
        backup(ME, 1),
        backup(ME, 2),
        backup(ME, 3),
        backup(OTHER, 8),
        backup(OTHER, 9),
        image(ME, 1, "one"),
        image(ME, 2, "two"),
        image(ME, 3, "three"),
        image(OTHER, 1, "inherited"),
    ];
    let saved_again = Stored { time: Timestamp(1), ..image(ME, 2, "two again") };
    for (case, pruned, more, expected) in [
        ("nothing expires", &[][..], None, ""),
        ("another backup names it", &[1], None, ""),
        ("its last backup expires", &[1, 2], None, "one"),
        ("all own backups expire", &[1, 2, 3], None, "one, two, three"),
        ("no catalog describes a backup", &[1, 2], Some(backup(ME, 4)), ""),
        ("it was saved again", &[], Some(saved_again), "two"),
        ("the other cluster has a backup left", &[8], None, ""),
        ("the other cluster has none left", &[8, 9], None, "inherited"),
        ("a third cluster begins its first backup", &[], Some(image(ClusterId(3), 1, "new")), ""),
    ] {
        let stored: Vec<Stored> = content.iter().cloned().chain(more).collect();
        let pruned = pruned.iter().copied().map(Guid).collect();
        let changes = CatalogChanges { pruned, ..CatalogChanges::default() };
        let unused = unused(&cluster(&target), (&target, ME), &stored, &changes);
        let names: Vec<&str> = unused.iter().map(|it| it.location.as_str()).collect();
        assert_eq!(names.join(", "), expected, "{case}");
    }
}

#[test]
fn version_that_would_make_a_spec_invalid_is_rejected() {
    for (name, image, digest, is_valid) in [
        ("web", "web:1", json!(digest(1)), true),
        ("../web", "web:1", json!(digest(1)), false),
        ("web", "no image", json!(digest(1)), false),
        ("web", "web:1", json!("sha256:0"), false),
    ] {
        let json = json!({"services": {name: {"image": image, "digest": digest}}}).to_string();
        assert_eq!(Version::parse(json.as_bytes()).is_ok(), is_valid, "{json}");
    }
}
