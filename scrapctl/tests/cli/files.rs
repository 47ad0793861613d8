//! Tests copies of files and folders: into grains, out of them, and out of snapshots.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::fake::{FakeNode, Reaction};
use crate::{run_in, run_with_stdin};

/// Returns a tar archive with these files. A target makes an entry a symbolic link.
fn archive(entries: &[(&str, &str, Option<&str>)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content, target) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        match target {
            Some(target) => {
                header.set_entry_type(tar::EntryType::Symlink);
                archive.append_link(&mut header, path, target).unwrap();
            }
            None => archive.append_data(&mut header, path, content.as_bytes()).unwrap(),
        }
    }
    archive.into_inner().unwrap()
}

/// Returns a node that sends this folder.
fn node_with_folder(entries: &[(&str, &str, Option<&str>)]) -> FakeNode {
    let bytes = archive(entries);
    FakeNode::start(move |_, _| Reaction::Stream {
        kind: "application/x-tar",
        bytes: bytes.clone(),
        stay: false,
    })
}

fn names(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    names
}

#[test]
fn pulled_folder_appears_under_its_name_or_the_given_one() {
    let node =
        node_with_folder(&[("mail/new/1", "hello", None), ("mail/latest", "", Some("new/1"))]);
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("here")).unwrap();
    let target = |name: &str| home.path().join(name).display().to_string();
    for (to, expected) in [(target("here"), "here/mail"), (target("copy"), "copy")] {
        let ran = run_in(home.path(), &[&node.address], &["pull", "web:/var/mail", &to]);
        assert_eq!(ran.status, 0, "{ran:?}");
        let latest = home.path().join(expected).join("latest");
        assert_eq!(fs::read_to_string(latest).unwrap(), "hello", "{expected}");
    }
    assert_eq!(node.lines()[0], "GET /v1/grains/web/download?path=%2Fvar%2Fmail");
    let again = run_in(home.path(), &[&node.address], &["pull", "web:/var/mail", &target("here")]);
    assert_eq!(again.status, 1, "{again:?}");
    assert!(again.stderr.contains("here/mail` exists already"), "{again:?}");
}

#[test]
fn pulled_file_replaces_another_one_with_a_note() {
    let node = FakeNode::start(|_, _| Reaction::Stream {
        kind: "application/octet-stream",
        bytes: b"new".to_vec(),
        stay: false,
    });
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("page");
    let target = file.display().to_string();
    fs::write(&file, "old").unwrap();
    let args = ["pull", "web:/srv/page", &target, "--no-overwrite"];
    let refused = run_in(home.path(), &[&node.address], &args);
    assert_eq!(refused.status, 1, "{refused:?}");
    assert!(refused.stderr.contains("page` exists already"), "{refused:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "old");

    let ran = run_in(home.path(), &[&node.address], &args[..3]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    let copied = format!("web:/srv/page is copied to {target}");
    let replaced = format!("{copied} and has replaced the file that was there\n");
    assert_eq!((ran.status, ran.stderr), (0, replaced));
    fs::remove_file(&file).unwrap();
    let ran = run_in(home.path(), &[&node.address], &args[..3]);
    assert_eq!((ran.status, ran.stderr), (0, format!("{copied}\n")));
}

#[test]
fn pulled_file_has_its_mode_and_is_private_if_this_is_unknown() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("key");
    for (kind, expected) in [
        ("application/octet-stream; mode=755", 0o755),
        ("application/octet-stream; mode=400", 0o400),
        ("application/octet-stream", 0o600),
    ] {
        let node = FakeNode::start(move |_, _| Reaction::Stream {
            kind,
            bytes: b"secret".to_vec(),
            stay: false,
        });
        let args = ["pull", "web:/srv/key", file.to_str().unwrap()];
        let ran = run_in(home.path(), &[&node.address], &args);
        assert_eq!(ran.status, 0, "{ran:?}");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, expected, "{kind}");
    }
}

#[test]
fn pulled_folder_writes_to_no_other_place() {
    let home = tempfile::tempdir().unwrap();
    let outside = home.path().join("outside");
    fs::create_dir(&outside).unwrap();
    let node = node_with_folder(&[
        ("mail/link", "", Some(outside.to_str().unwrap())),
        ("mail/link/planted", "hello", None),
    ]);
    let copy = home.path().join("copy").display().to_string();
    let ran = run_in(home.path(), &[&node.address], &["pull", "web:/var/mail", &copy]);
    assert_eq!(ran.status, 1, "{ran:?}");
    assert_eq!(names(home.path()), ["outside"]);
    assert_eq!(names(&outside), [""; 0]);
}

#[test]
fn pushed_files_and_folders_are_sent_with_their_names() {
    let home = tempfile::tempdir().unwrap();
    let site = home.path().join("site");
    fs::create_dir(&site).unwrap();
    fs::set_permissions(&site, fs::Permissions::from_mode(0o750)).unwrap();
    fs::write(site.join("index.html"), "a page").unwrap();
    fs::set_permissions(site.join("index.html"), fs::Permissions::from_mode(0o640)).unwrap();
    let content = format!("{}/.", site.display());
    for (from, query) in [
        (site.join("index.html").display().to_string(), "&basename=index.html"),
        (site.display().to_string(), "&basename=site&unpack=true"),
        (content, "&unpack=true"),
    ] {
        let node = FakeNode::start(|_, _| Reaction::Echo(0));
        let ran = run_in(home.path(), &[&node.address], &["push", &from, "web:/srv"]);
        assert_eq!(ran.status, 0, "{ran:?}");
        assert_eq!(node.lines(), [format!("POST /v1/grains/web/upload?path=%2Fsrv{query}")]);
        let body = node.seen()[0].body.clone();
        let is_archive = body.contains("index.html\0");
        assert!(body.contains("a page") && is_archive == query.contains("unpack"), "{body}");
        let mode = if is_archive { "; mode=750" } else { "; mode=640" };
        let kind = format!("application/octet-stream{mode}");
        assert_eq!(node.seen()[0].headers["content-type"], kind);
    }
    let node = FakeNode::start(|_, _| Reaction::Echo(0));
    let ran = run_with_stdin(&[&node.address], &["push", "-", "web:/srv/page"], b"from stdin");
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(node.lines(), ["POST /v1/grains/web/upload?path=%2Fsrv%2Fpage"]);
    assert_eq!(node.seen()[0].body, "from stdin");
}
