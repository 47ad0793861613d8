//! Tests which files of an orphan reach its grain.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use scrap_archive::{Outcome, unpack_missing};
use tempfile::TempDir;

use super::*;

/// Creates files. The time of each depends on its content, as after a copy or a rename.
fn tree(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        let time = UNIX_EPOCH + Duration::from_secs(text.len() as u64);
        File::open(path).unwrap().set_modified(time).unwrap();
    }
    root
}

/// Copies into a grain. Returns `+ PATH` for each copied file, and `! PATH` for each entry that differs.
fn copy(
    base: Option<&TempDir>,
    orphan: &TempDir,
    grain: &TempDir,
    selection: &Selection,
) -> Vec<String> {
    let open = |root: &TempDir| FileTree::open(root.path(), false).unwrap();
    let (mut archive, mut lines) = (Vec::new(), Vec::new());
    open(orphan).pack_changes(base.map(open).as_ref(), selection, &mut archive).unwrap();
    let report = |path: &Path, outcome| match outcome {
        Outcome::Copied => lines.push(format!("+ {}", path.display())),
        Outcome::Different => lines.push(format!("! {}", path.display())),
        Outcome::CopiedFolder | Outcome::Present => (),
    };
    unpack_missing(&*archive, &open(grain).root, selection.names_only, report).unwrap();
    lines
}

fn only(path: &str) -> Selection {
    Selection { path: path.to_owned(), ..Selection::default() }
}

#[test]
fn only_lost_mails_come_back_and_only_once() {
    let base = tree(&[
        ("kim/new/read-here", "1"),
        ("kim/new/read-there", "2"),
        ("kim/cur/deleted:2,S", "3"),
        ("kim/cur/moved:2,S", "4"),
        ("kim/uidlist", "old"),
    ]);
    let orphan = tree(&[
        ("kim/new/read-here", "1"),
        ("kim/cur/read-there:2,S", "2"),
        ("kim/cur/deleted:2,S", "3"),
        ("kim/.Archive/cur/other-name:2,S", "4"),
        // It has the size and the time of the mails that were renamed.
        ("kim/new/lost", "5"),
        ("kim/uidlist", "of the orphan"),
    ]);
    let grain = tree(&[
        ("kim/cur/read-here:2,S", "1"),
        ("kim/cur/moved:2,S", "4"),
        ("kim/uidlist", "of the grain"),
    ]);
    let expected = ["+ kim/new/lost", "! kim/uidlist"];
    let dry_run = Selection { names_only: true, ..only("/") };
    assert_eq!(copy(Some(&base), &orphan, &grain, &dry_run), expected);
    let at = |path: &str| grain.path().join(path);
    assert!(!at("kim/new").exists());
    assert_eq!(copy(Some(&base), &orphan, &grain, &only("/")), expected);
    assert_eq!(fs::read_to_string(at("kim/uidlist")).unwrap(), "of the grain");
    assert_eq!(fs::read_to_string(at("kim/new/lost")).unwrap(), "5");
    fs::rename(at("kim/new/lost"), at("kim/cur/lost:2,RS")).unwrap();
    assert_eq!(copy(Some(&base), &orphan, &grain, &only("/")), ["! kim/uidlist"]);
    let all = copy(None, &orphan, &grain, &only("/kim/cur"));
    assert_eq!(all, ["+ kim/cur/deleted:2,S", "+ kim/cur/read-there:2,S"]);
}

#[test]
fn selection_follows_links_and_leaves_out_names() {
    let orphan = tree(&[("srv/mail/1", "a"), ("srv/mail/dovecot.index", "b"), ("srv/db/wal", "c")]);
    std::os::unix::fs::symlink("/srv/db/../mail", orphan.path().join("mail")).unwrap();
    let selection = Selection { exclude: vec!["dovecot*".to_owned()], ..only("/mail/") };
    assert_eq!(copy(None, &orphan, &tree(&[]), &selection), ["+ srv/mail/1"]);
}

#[test]
fn entry_of_another_kind_stays() {
    let orphan = tree(&[("file/1", "a"), ("folder", "b"), ("link/2", "c")]);
    let grain = tree(&[("file", "d"), ("folder/3", "e")]);
    std::os::unix::fs::symlink("folder", grain.path().join("link")).unwrap();
    let expected = ["! file", "! file/1", "! folder", "! link", "! link/2"];
    assert_eq!(copy(None, &orphan, &grain, &only("/")), expected);
    assert!(!grain.path().join("folder/2").exists());
}

#[test]
fn hard_link_to_a_file_that_the_grain_has_gets_the_content_of_the_orphan() {
    let (orphan, grain) = (tree(&[("a", "of the orphan")]), tree(&[("a", "of the grain")]));
    fs::hard_link(orphan.path().join("a"), orphan.path().join("b")).unwrap();
    assert_eq!(copy(None, &orphan, &grain, &only("/")), ["! a", "+ b"]);
    assert_eq!(fs::read_to_string(grain.path().join("b")).unwrap(), "of the orphan");
}

#[test]
fn star_matches_any_bytes() {
    for (pattern, name, expected) in [
        ("a", "a", true),
        ("a", "ab", false),
        ("*.lock", "uidlist.lock", true),
        ("a*a", "a", false),
        ("a*b**c", "aXbYbc", true),
        ("a*b*c", "acb", false),
    ] {
        assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), expected, "{pattern} {name}");
    }
}
