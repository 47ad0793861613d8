//! The writable layers of services, and the files of the project.

use scrap_host::app::SHARED;
use scrap_host::runtime::SharedOwners;
use scrap_host::runtime::any::AnyRuntime;

use super::*;

mod contained_tests {
    super::contained! {
        layer_is_kept_until_the_definition_changes
        removed_secret_leaves_no_file_in_the_layer
        temporary_files_stay_on_the_node_within_their_limit
        new_mounts_start_with_the_files_of_the_layer
        layer_of_the_last_release_moves_into_the_dataset
        bound_file_keeps_what_a_service_has_written
        read_only_folder_follows_the_project
        shared_volume_replaces_the_volume_of_the_image
    }
}

fn file(content: &str) -> Value {
    json!({"mode": 0o644, "base64": base64::engine::general_purpose::STANDARD.encode(content)})
}

async fn layer_is_kept_until_the_definition_changes() {
    let counting = script(&format!("echo -n x >>/starts; {IDLE}"));
    let mut bench = AppBench::new(json!({
        "a": {"command": counting, "env": {"KEY": "${A}"}},
        "b": {"command": counting, "env": {"KEY": "${B}"}},
    }))
    .await;
    let starts = async |bench: &AppBench, epoch| {
        bench.start_and_wait(epoch).await;
        let read = "until test -s /starts; do :; done; cat /starts";
        let both = [bench.shell("a", read).await, bench.shell("b", read).await];
        bench.stop().await;
        both
    };
    bench.set_secret(&json!({"variables": {"A": "1", "B": "1"}}));
    assert_eq!(starts(&bench, 1).await, ["x", "x"]);
    assert_eq!(starts(&bench, 1).await, ["xx", "xx"]);
    bench.set_secret(&json!({"variables": {"A": "2", "B": "1"}}));
    assert_eq!(starts(&bench, 1).await, ["x", "xxx"]);
    bench.service("b").digest = Some(format!("sha256:{}", "1".repeat(64)));
    assert_eq!(starts(&bench, 1).await, ["xx", "x"]);
    "moved".clone_into(&mut bench.plan.generation);
    fs::remove_dir_all(bench.path("layers")).unwrap();
    assert_eq!(starts(&bench, 2).await, ["xxx", "xx"]);
    assert!(!bench.path("images/root-a/starts").exists());
    assert!(!bench.log().await.contains("gets a copy"));
}

async fn removed_secret_leaves_no_file_in_the_layer() {
    let mut bench = AppBench::new(json!({"one": {"command": script(IDLE)}})).await;
    fs::write(bench.path("secrets/word"), "sesame").unwrap();
    bench.plan.secrets.push("word".to_owned());
    bench.start_and_wait(1).await;
    bench.shell("one", "cat /run/secrets/word >/kept").await;
    bench.stop().await;
    bench.plan.secrets.clear();
    bench.start_and_wait(1).await;
    assert_eq!(bench.shell("one", "test ! -e /run/secrets/word && cat /kept").await, "sesame");
    bench.stop().await;
}

async fn temporary_files_stay_on_the_node_within_their_limit() {
    let mut bench = AppBench::new(json!({"one": {"command": script(IDLE)}})).await;
    bench.add_file("one", "/var/cache/seed", "image ");
    bench.start_and_wait(1).await;
    let text = bench.shell("one", "! dd if=/dev/zero of=/var/cache/big bs=1M count=100").await;
    assert!(text.contains("No space left"), "{text}");
    let usage = AnyRuntime::Lxc(bench.lxc.runtime.clone()).scratch_usage(WEB).unwrap();
    assert!(usage.limit <= Bytes(64 << 20) && usage.used.0 > usage.limit.0 / 10 * 9, "{usage:?}");
    // A full layer does not prevent the next start.
    bench.stop().await;
    bench.start_and_wait(1).await;
    bench.shell("one", "cd /var/cache && rm big && dd if=/dev/zero of=small bs=1M count=10").await;
    bench.stop().await;
    assert!(!bench.lxc.rootfs().join("layers/one/upper/var/cache").exists());
    "restored".clone_into(&mut bench.plan.generation);
    bench.start_and_wait(1).await;
    assert_eq!(bench.shell("one", "cd /var/cache; cat seed; echo *").await, "image seed\n");
    bench.stop().await;
}

async fn new_mounts_start_with_the_files_of_the_layer() {
    let mut bench = AppBench::new(json!({"one": {"command": script(IDLE)}})).await;
    let written = ["/data", "/site", "/tmp/db", "/music"];
    for directory in written.into_iter().chain(["/untouched"]) {
        bench.add_file("one", &format!("{directory}/seed"), "");
        bench.add_file("one", &format!("{directory}/deleted"), "");
    }
    bench.start_and_wait(1).await;
    for directory in written {
        bench.shell("one", &format!("cd {directory} && rm deleted && touch new /outside")).await;
    }
    bench.stop().await;
    let mount = |kind, source, target| json!({"kind": kind, "source": source, "target": target});
    bench.service("one").mounts = serde_json::from_value(json!([
        mount("volume", "data", "/data"),
        mount("folder", "site", "/site"),
        mount("volume", "db", "/tmp/db"),
        mount("shared", "music", "/music"),
        mount("folder", "untouched", "/untouched"),
    ]))
    .unwrap();
    let music = bench.path("music");
    fs::create_dir(&music).unwrap();
    let (shared, target) = (Some(SharedOwners::default()), format!("{SHARED}/music"));
    bench.mounts.push(Mount { is_writable: true, shared, ..Mount::read_only(&music, &target) });
    bench.start_and_wait(1).await;
    for directory in written {
        assert_eq!(
            bench.shell("one", &format!("ls -A {directory}")).await,
            "new\nseed\n",
            "{directory}"
        );
    }
    assert_eq!(bench.shell("one", "test ! -e /outside && ls -A /untouched").await, "");
    bench.stop().await;
    assert!(music.join("new").exists());
    assert_eq!(fs::read_dir(bench.lxc.rootfs().join("layers")).unwrap().count(), 1);
}

async fn layer_of_the_last_release_moves_into_the_dataset() {
    let mut bench =
        AppBench::new(json!({"one": {"command": ["sleep", "1000"], "process": {"init": true}}}))
            .await;
    for file in ["/etc/deleted", "/old/hidden", "/tmp/seed"] {
        bench.add_file("one", file, "");
    }
    // The name that version 0.1.7 gives the layer of this service.
    let upper = bench.path("layers/files/one.c419977fe967b715fb312cf6656ec4bd/upper");
    ["etc", "old", "tmp"].iter().for_each(|it| fs::create_dir_all(upper.join(it)).unwrap());
    ["etc/new", "old/new", "tmp/new"].iter().for_each(|it| fs::write(upper.join(it), "").unwrap());
    let whiteout = rustix::fs::FileType::CharacterDevice;
    rustix::fs::mknodat(rustix::fs::CWD, upper.join("etc/deleted"), whiteout, 0.into(), 0).unwrap();
    rustix::fs::setxattr(
        upper.join("old"),
        "user.overlay.opaque",
        b"y",
        rustix::fs::XattrFlags::empty(),
    )
    .unwrap();
    shift_owners(&bench.path("layers/files"), bench.lxc.ids.base);
    let list = "test ! -e /etc/deleted && echo /etc/new* /old/* /tmp/*";
    bench.start_and_wait(1).await;
    assert_eq!(bench.shell("one", list).await, "/etc/new /old/new /tmp/new /tmp/seed\n");
    bench.stop().await;
    "moved".clone_into(&mut bench.plan.generation);
    bench.start_and_wait(2).await;
    assert_eq!(bench.shell("one", list).await, "/etc/new /old/new /tmp/seed\n");
    bench.stop().await;
}

async fn bound_file_keeps_what_a_service_has_written() {
    let mount = |name: &str| json!({"kind": "project", "source": format!("_project/{name}"), "target": format!("/{name}")});
    let service =
        json!({"command": script(IDLE), "user": "33", "mounts": [mount("db"), mount("conf")]});
    let bench = AppBench::new(json!({"one": service})).await;
    let project =
        |db, conf| json!({"files": {"_project/db": file(db), "_project/conf": file(conf)}});
    bench.set_secret(&project("", "first "));
    bench.start_and_wait(1).await;
    bench.shell("one", "echo accounts >/db").await;
    bench.change("restart", "one").await;
    assert_eq!(bench.shell("one", "cat /conf /db").await, "first accounts\n");
    bench.stop().await;
    bench.set_secret(&project("stale", "second "));
    bench.start_and_wait(2).await;
    assert_eq!(bench.shell("one", "cat /conf /db").await, "second accounts\n");
    bench.stop().await;
    let in_dataset =
        |name| fs::read_to_string(bench.lxc.rootfs().join("volumes/_project").join(name)).unwrap();
    assert_eq!([in_dataset("db"), in_dataset("db.new")], ["accounts\n", "stale"]);
    assert!(bench.log().await.contains("a service has changed /volumes/_project/db"));
}

async fn read_only_folder_follows_the_project() {
    let mounts = json!([{"kind": "folder", "source": "site", "target": "/site", "readOnly": true}]);
    let bench = AppBench::new(json!({"one": {"command": script(IDLE), "mounts": mounts}})).await;
    bench.set_secret(
        &json!({"followed": ["site"], "files": {"site/a": file("1"), "site/b": file("2")}}),
    );
    bench.start_and_wait(1).await;
    bench.lxc.run_inside(&["sh", "-c", "printf 5 >/volumes/site/pushed"]).await;
    bench.stop().await;
    let files = json!({"site/a": file("3"), "site/c/d": file("4")});
    bench.set_secret(&json!({"followed": ["site"], "files": files, "directories": ["site/e"]}));
    bench.start_and_wait(1).await;
    assert_eq!(bench.shell("one", "cd /site; echo *; cat a c/d pushed").await, "a c e pushed\n345");
    bench.stop().await;
}

async fn shared_volume_replaces_the_volume_of_the_image() {
    let read_only =
        json!([{"kind": "shared", "source": "music", "target": "/library", "readOnly": true}]);
    let service = json!({"command": script(IDLE), "mounts": read_only, "config": {"Volumes": {"/music/": {}}}});
    let mut bench = AppBench::new(json!({"one": service})).await;
    let (music, child) = (bench.path("music"), bench.path("music/child"));
    fs::create_dir_all(&child).unwrap();
    rustix::mount::mount_bind(&child, &child).unwrap();
    bench.plan.volumes =
        serde_json::from_value(json!([{"name": "music", "path": "/music"}])).unwrap();
    let (shared, target) = (Some(SharedOwners::default()), format!("{SHARED}/music"));
    bench.mounts.push(Mount { is_writable: true, shared, ..Mount::read_only(&music, &target) });
    bench.start_and_wait(1).await;
    bench.shell("one", "touch /music/song /music/child/song && ! touch /library/child/other").await;
    bench.stop().await;
    rustix::mount::unmount(&child, rustix::mount::UnmountFlags::DETACH).unwrap();
    assert!(music.join("song").exists() && child.join("song").exists());
}
