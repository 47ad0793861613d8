//! Tests disk space: what clones share, quotas, and full pools.

use scrap_host::storage::datasets::{Cause, DatasetId, DatasetOptions, DatasetRole, Datasets};
use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{ZfsBench, run_program};
use crate::bench::{Bench, random_bytes, wait_for};
use crate::contract::{COPY, E1, ID, WEB, assert_cause, cause, copy, owner, receive, snap, stream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn clones_take_the_space_of_what_they_changed() {
    let bench = ZfsBench::new(1);
    let d = &bench.datasets;
    let (base, template) = (TemplateId(7), DatasetId::Template(TemplateId(7)));
    let at = d.begin_template(base).await.unwrap();
    for number in 0..8 {
        bench.unpack(base, &at, &format!("rootfs/file-{number}"), &random_bytes(2 << 20, number));
    }
    let sealed = d.seal_template(base, Timestamp(1)).await.unwrap();
    let size = d.get(template).await.unwrap().unwrap().used.0;
    for number in 1..=5 {
        d.clone_from(template, sealed.guid, GrainId(number), E1, DatasetOptions::default())
            .await
            .unwrap();
        bench.write(GrainId(number), "own", &random_bytes(100_000, 50));
        d.snapshot(GrainId(number), &crate::contract::name(1, 1), Timestamp(2)).await.unwrap();
    }
    let mut taken = 0;
    for number in 1..=5 {
        taken += d.get(DatasetId::Grain(GrainId(number))).await.unwrap().unwrap().used.0;
        assert_eq!(bench.read(GrainId(number), "rootfs/file-7").unwrap(), random_bytes(2 << 20, 7));
    }
    println!("a template of {size} bytes; five clones with 100 kB each take {taken} bytes");
    assert!(size > 16 << 20, "{size}");
    assert!((500_000..size / 4).contains(&taken), "five clones of {size} bytes take {taken}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn oversized_increment_is_rejected_and_changes_nothing() {
    let (a, b) = (owner::<ZfsBench>(1).await, ZfsBench::new(2));
    a.write(WEB, "a", b"small");
    let one = snap(&a.datasets, 1).await.guid;
    copy(&a.datasets, &b.datasets, None, one).await;
    run_program("zfs", &["set", &format!("quota={}", 8 << 20), &b.settings.root]).unwrap();
    a.write(WEB, "large", &random_bytes(20 << 20, 1));
    let two = snap(&a.datasets, 2).await.guid;
    let bytes = stream(&a.datasets, ID, Some(one), two).await;
    let before = b.datasets.get(ID).await.unwrap().unwrap().snapshots;
    assert_cause!(receive(&b.datasets, Some(one), &bytes).await, Cause::NoSpace);
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots, before);
    run_program("zfs", &["set", "quota=none", &b.settings.root]).unwrap();
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn owner_can_remove_files_when_quota_is_reached() {
    let (a, quota) = (ZfsBench::new(1), DatasetOptions::of(Bytes(8 << 20)));
    a.datasets.create(COPY, E1, quota).await.unwrap();
    let refused =
        a.datasets.set_options(COPY, DatasetOptions { record_size: Bytes(1 << 20), ..quota }).await;
    assert_cause!(refused, Cause::Io { ref what, .. } if what.contains("record size"));
    let written = std::fs::write(a.head(COPY).join("large"), random_bytes(20 << 20, 2));
    assert!(written.is_err(), "the quota is enforced");
    a.remove(COPY, "large");
    // Deleted space is free only after the pool has written its changes.
    wait_for(async || std::fs::write(a.head(COPY).join("small"), b"x").is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn clone_quota_excludes_template_data() {
    let bench = ZfsBench::new(1);
    let (d, base) = (&bench.datasets, TemplateId(7));
    let at = d.begin_template(base).await.unwrap();
    bench.unpack(base, &at, "rootfs/system", &random_bytes(12 << 20, 1));
    let sealed = d.seal_template(base, Timestamp(1)).await.unwrap();
    let quota = DatasetOptions::of(Bytes(8 << 20));
    d.clone_from(DatasetId::Template(base), sealed.guid, WEB, E1, quota).await.unwrap();
    bench.write(WEB, "own", &random_bytes(6 << 20, 2));
    snap(d, 1).await;
    d.set_options(WEB, DatasetOptions::of(Bytes(7 << 20))).await.unwrap();
    let written = std::fs::write(bench.head(WEB).join("more"), random_bytes(6 << 20, 3));
    assert!(written.is_err(), "the quota is enforced");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn quota_of_a_new_owner_is_enforced_when_its_files_fit() {
    let (a, b) = (owner::<ZfsBench>(1).await, ZfsBench::new(2));
    a.write(WEB, "large", &random_bytes(20 << 20, 1));
    let one = snap(&a.datasets, 1).await.guid;
    copy(&a.datasets, &b.datasets, None, one).await;
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    b.datasets.set_options(WEB, DatasetOptions::of(Bytes(8 << 20))).await.unwrap();
    let dataset = b.name(&ID.to_string());
    let limit =
        || run_program("zfs", &["get", "-Hp", "-o", "value", "refquota", &dataset]).unwrap();
    b.datasets.written(ID).await.unwrap();
    assert_eq!(limit(), "0\n");
    b.remove(WEB, "large");
    wait_for(async || {
        b.datasets.written(ID).await.unwrap();
        limit() == "8388608\n"
    })
    .await;
}

/// Earlier versions limited files and snapshots together, and have left such datasets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn legacy_quota_is_converted_to_refquota() {
    let mut bench = ZfsBench::new(1);
    for (grain, role) in [(WEB, DatasetRole::Owner), (COPY, DatasetRole::Standby)] {
        bench.datasets.create(grain, E1, DatasetOptions::default()).await.unwrap();
        bench.datasets.set_role(grain, role, E1).await.unwrap();
        let dataset = bench.name(&DatasetId::Grain(grain).to_string());
        run_program("zfs", &["set", "quota=16M", &dataset]).unwrap();
        run_program("zfs", &["inherit", "scrap:limit", &dataset]).unwrap();
    }
    bench.reopen();
    for (grain, files) in [(WEB, "16777216"), (COPY, "0")] {
        let id = DatasetId::Grain(grain);
        assert_eq!(bench.datasets.get(id).await.unwrap().unwrap().quota, Bytes(16 << 20));
        let get = ["get", "-Hp", "-o", "value", "refquota,quota", &bench.name(&id.to_string())];
        assert_eq!(run_program("zfs", &get).unwrap(), format!("{files}\n0\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn full_pool_rejects_writes_and_recovers() {
    let (a, b) = (owner::<ZfsBench>(1).await, ZfsBench::new(2));
    a.write(WEB, "large", &random_bytes(20 << 20, 1));
    let one = snap(&a.datasets, 1).await.guid;
    let bytes = stream(&a.datasets, ID, None, one).await;
    // Limit the part of the pool that this test can use, as if other data had filled it.
    let limit = format!("quota={}", 8 << 20);
    run_program("zfs", &["set", &limit, &b.settings.root]).unwrap();
    assert_cause!(receive(&b.datasets, None, &bytes).await, Cause::NoSpace);
    assert_eq!(b.datasets.list().await.unwrap(), []);
    run_program("zfs", &["set", "quota=none", &b.settings.root]).unwrap();
    receive(&b.datasets, None, &bytes).await.unwrap();
}
