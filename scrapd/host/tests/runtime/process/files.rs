//! Tests that copies out of an ordinary program and into it reach only its data, and that `exec` begins there.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Output;

use scrap_host::runtime::file_copy::{CopyTarget, FileCopy};
use scrap_host::runtime::{Exec, Runtime, Window};
use tokio::io::AsyncWriteExt;

use super::GRACE;
use crate::bench::{Bench, ProcessBench, WEB};

/// Starts a grain whose data contain links to other files of the machine.
async fn grain_with_links() -> ProcessBench {
    let bench = ProcessBench::new().await;
    let (root, data) = (bench.root.path(), bench.root.path().join("data"));
    fs::write(root.join("secret"), "of the node").unwrap();
    fs::write(data.join("page"), "of the grain").unwrap();
    for (link, target) in [
        ("inside", PathBuf::from("/page")),
        ("up", PathBuf::from("../secret")),
        ("node", root.join("secret")),
        ("outside", root.to_owned()),
    ] {
        symlink(target, data.join(link)).unwrap();
    }
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench
}

async fn copy(bench: &ProcessBench, copy: &FileCopy, input: &[u8]) -> Output {
    let mut child = bench.runtime.copy(WEB, copy).await.unwrap().child;
    let mut stdin = child.stdin.take().unwrap();
    // This fails if the program has ended without reading its input.
    let _ = stdin.write_all(input).await;
    drop(stdin);
    child.wait_with_output().await.unwrap()
}

fn read(path: &str) -> FileCopy {
    FileCopy::Read { path: path.to_owned(), packed: false }
}

fn to(path: &str, name: Option<&str>) -> CopyTarget {
    CopyTarget { path: path.to_owned(), name: name.map(str::to_owned) }
}

/// Checks that no copy has changed a file outside of the data.
fn assert_unchanged_outside(bench: &ProcessBench) {
    let root = bench.root.path();
    assert_eq!(fs::read_to_string(root.join("secret")).unwrap(), "of the node");
    let names = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = names.collect();
    names.sort();
    assert_eq!(names, ["data", "logs", "run", "secret"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn additional_programs_start_in_the_data_of_the_grain() {
    let bench = grain_with_links().await;
    let data = bench.root.path().join("data");
    for tty in [None, Some(Window { rows: 24, columns: 80 })] {
        let command = ["sh", "-c", "pwd -P > here"].map(str::to_owned).to_vec();
        let exec = Exec { grain: WEB, command, env: BTreeMap::new(), tty, user: None };
        let mut started = bench.runtime.exec(exec).await.unwrap();
        assert!(started.child.wait().await.unwrap().success(), "{tty:?}");
        let here = fs::read_to_string(data.join("here")).unwrap();
        assert_eq!(PathBuf::from(here.trim_end()), data.canonicalize().unwrap(), "{tty:?}");
        fs::remove_file(data.join("here")).unwrap();
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_read_only_from_the_data_of_the_grain() {
    let bench = grain_with_links().await;
    let own = Some("of the grain");
    for (path, expected) in [
        ("/page", own),
        ("/../../page", own),
        ("/inside", own),
        ("/up", None),
        ("/node", None),
        ("/outside/secret", None),
        ("/proc/self/status", None),
    ] {
        let output = copy(&bench, &read(path), b"").await;
        let text = String::from_utf8(output.stdout).unwrap();
        let content = text.split_once('\n').filter(|(kind, _)| kind.starts_with("file "));
        let found = (output.status.success(), content.map(|(_, content)| content));
        assert_eq!(found, (expected.is_some(), expected), "{path}");
        assert_eq!(output.stderr.is_empty(), expected.is_some(), "{path}");
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_written_only_to_the_data_of_the_grain() {
    let bench = grain_with_links().await;
    let data = bench.root.path().join("data");
    for path in ["/new", "/../above", "/up", "/node", "/outside/new"] {
        copy(&bench, &FileCopy::Write(to(path, None), None), b"changed").await;
        assert_unchanged_outside(&bench);
    }
    for name in ["new", "above"] {
        assert_eq!(fs::read_to_string(data.join(name)).unwrap(), "changed", "{name}");
    }
    fs::create_dir(data.join("folder")).unwrap();
    copy(&bench, &FileCopy::Write(to("/folder", Some("named")), None), b"changed").await;
    assert_eq!(fs::read_to_string(data.join("folder/named")).unwrap(), "changed");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_copied_with_their_modes() {
    let bench = grain_with_links().await;
    let page = bench.root.path().join("data/page");
    fs::set_permissions(&page, fs::Permissions::from_mode(0o644)).unwrap();
    for (mode, expected) in [(Some(0o600), 0o600), (None, 0o600), (Some(0o755), 0o755)] {
        let output = copy(&bench, &FileCopy::Write(to("/page", None), mode), b"changed").await;
        assert!(output.status.success(), "{output:?}");
        assert_eq!(fs::metadata(&page).unwrap().permissions().mode() & 0o777, expected);
        let output = copy(&bench, &read("/page"), b"").await;
        assert_eq!(output.stdout, format!("file {expected:o}\nchanged").into_bytes());
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_copied_at_rest_only_while_the_grain_does_not_run() {
    let bench = ProcessBench::new().await;
    let data = bench.root.path().join("data");
    let copy = FileCopy::Write(to("/../serve", None), Some(0o755));
    let mut child = bench.runtime.copy_at_rest(WEB, &data, &copy).await.unwrap().child;
    child.stdin.take().unwrap().write_all(b"#!/bin/sh").await.unwrap();
    assert!(child.wait().await.unwrap().success());
    assert_eq!(fs::read_to_string(data.join("serve")).unwrap(), "#!/bin/sh");
    bench.runtime.start(bench.order(1)).await.unwrap();
    assert!(bench.runtime.copy_at_rest(WEB, &data, &copy).await.is_err());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_is_copied_out_and_back_into_the_data_of_the_grain() {
    let bench = grain_with_links().await;
    let data = bench.root.path().join("data");
    fs::create_dir_all(data.join("site/empty")).unwrap();
    fs::write(data.join("site/index"), "hello").unwrap();
    let output = copy(&bench, &read("/site"), b"").await;
    let archive = output.stdout.strip_prefix(b"folder\n").unwrap();
    for (target, expected) in [
        (to("/copy", None), "copy/site"),
        (to("/copy", Some("second")), "copy/second/site"),
        (to("/../third", None), "third/site"),
    ] {
        let output = copy(&bench, &FileCopy::Unpack(target, None), archive).await;
        assert!(output.status.success(), "{expected}: {output:?}");
        assert_eq!(fs::read_to_string(data.join(expected).join("index")).unwrap(), "hello");
        assert!(data.join(expected).join("empty").is_dir(), "{expected}");
    }
    let output = copy(&bench, &FileCopy::Unpack(to("/outside", None), None), archive).await;
    assert!(!output.status.success(), "{output:?}");
    assert_unchanged_outside(&bench);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}
