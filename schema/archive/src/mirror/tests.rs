//! Mirrors real directories.

use std::process::Command;

use super::*;

const TREE: &str = "mkdir -p a/b a.b empty z; echo 1 >a/b/file; echo 2 >a.b/file; echo 3 >z/last; ln a/b/file z/name
ln -s /nowhere link; mkfifo pipe; truncate -s 64M holes; echo middle >>holes; truncate -s 128M holes
echo 4 >\"$(printf 'line\\nbreak\\377')\"; echo 5 >$(printf %0200d 0); chmod 2750 a";
/// With this, only the index shows what has changed.
const NEVER: i64 = i64::MAX;

struct Pair(tempfile::TempDir, Original);

impl Pair {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("from");
        let pair = Self(folder, Original { path, name: "to".into(), except: Vec::new() });
        pair.sh(&format!("mkdir from; cd from; {TREE}"));
        pair
    }

    fn sh(&self, script: &str) -> String {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn changes(&self, since: i64) -> (u64, Vec<u8>) {
        let (mut index, mut archive) = (Vec::new(), Vec::new());
        write_index(&File::open(&self.0).unwrap(), "to".as_ref(), &mut index).unwrap();
        (self.1.pack(index.as_slice(), since, &mut archive).unwrap(), archive)
    }

    fn mirror(&self, since: i64) {
        unpack_changes(self.changes(since).1.as_slice(), File::open(&self.0).unwrap()).unwrap();
    }

    /// Compares the trees with other programs than those under test.
    fn assert_equal(&self, case: &str) {
        let list = "find . -printf '%p %y %m %n %U %T@ %l\\n' -type f -exec cksum {} + | sort";
        let [from, to] = ["from", "to"].map(|it| self.sh(&format!("cd {it}; {list}")));
        assert_eq!(to, from, "{case}");
        assert_eq!(self.changes(NEVER).0, 0, "{case}");
    }
}

#[test]
fn copy_follows_each_kind_of_change() {
    for change in [
        "true",
        "echo more >>a/b/file",
        "rm -r a z/last",
        "rm -r a; echo file >a",
        "rm link; mkdir link; echo 6 >link/file",
        "rm -r a.b; ln -s ../from/a a.b",
        "mv a y; chmod 600 z/last",
        "ln z/last a/first; ln a.b/file z/other",
        "cd ..; rm -r from; mkdir from",
    ] {
        let pair = Pair::new();
        pair.mirror(NEVER);
        pair.sh(&format!("cd from; {change}"));
        pair.mirror(NEVER);
        pair.assert_equal(change);
    }
}

#[test]
fn change_time_reveals_a_file_with_the_same_size_and_time() {
    let pair = Pair::new();
    pair.mirror(NEVER);
    pair.sh("echo 9 >from/z/last; touch -r to/z/last from/z/last");
    assert_eq!(pair.changes(NEVER).0, 0);
    pair.mirror(pair.sh("stat -c %Z from/z/last").trim().parse().unwrap());
    pair.assert_equal("the same stamp");
}

#[test]
fn copy_on_a_file_system_with_whole_seconds_is_equal() {
    let pair = Pair::new();
    pair.sh("touch -d @1000.5 from/z/last");
    pair.mirror(NEVER);
    for (time, differences) in [("1000", 0), ("1000.25", 1), ("999", 1)] {
        pair.sh(&format!("touch -d @{time} to/z/last"));
        assert_eq!(pair.changes(NEVER).0, differences, "{time}");
    }
}

#[test]
fn interrupted_copy_continues() {
    let (entries, whole) = Pair::new().changes(NEVER);
    for end in (4100..whole.len()).step_by(2500) {
        let pair = Pair::new();
        let _is_cut = unpack_changes(&pair.changes(NEVER).1[..end], File::open(&pair.0).unwrap());
        assert!(end < whole.len() / 2 || pair.changes(NEVER).0 < entries, "{end}");
        pair.mirror(NEVER);
        pair.assert_equal(&format!("cut at {end}"));
    }
}

#[test]
fn holes_are_neither_counted_nor_sent() {
    let pair = Pair::new();
    assert!(pair.1.measure().unwrap().bytes < 1 << 20);
    assert!(pair.changes(NEVER).1.len() < 1 << 20);
}

#[test]
fn path_with_another_original_is_left_alone() {
    let mut pair = Pair::new();
    pair.1.except = vec!["to/a/b".into(), "to/other/inner".into()];
    pair.sh("mkdir -p to/a/b to/other/inner; touch to/a/b/own to/other/inner/own to/other/old");
    pair.mirror(NEVER);
    assert_eq!(pair.sh("find to/a to/other -type f"), "to/a/b/own\nto/other/inner/own\n");
}

#[test]
fn missing_original_removes_nothing() {
    let pair = Pair::new();
    pair.sh("rm -r from");
    let mut archive = Vec::new();
    assert!(pair.1.pack(&b"d\0\0"[..], NEVER, &mut archive).is_err() && archive.is_empty());
}
