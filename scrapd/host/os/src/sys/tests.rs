//! Tests of the interface, which run against the implementation of this system.
#![expect(clippy::disallowed_methods, reason = "tests of processes need processes")]

use std::fs::{self, File};
use std::io::Read as _;
use std::process::{Command, Stdio};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{AtFlags, FileType, OFlags, openat, statat};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use super::*;

#[test]
fn random_bytes_fill_the_whole_buffer() {
    let mut bytes = vec![0; 1 << 20];
    fill_random(&mut bytes).unwrap();
    assert!(bytes.chunks(32).all(|chunk| chunk != [0; 32]));
}

#[test]
fn open_fails_with_the_errors_of_this_system() {
    let folder = tempfile::tempdir().unwrap();
    let fd = File::open(folder.path()).unwrap();
    std::os::unix::fs::symlink(".", folder.path().join("link")).unwrap();
    files::create_special(&fd, b"socket", FileType::Socket, Mode::RWXU, 0).unwrap();
    for (name, expected) in [("link", files::IS_SYMLINK), ("socket", files::IS_SOCKET)] {
        let opened = openat(&fd, name, OFlags::RDONLY | OFlags::NOFOLLOW, Mode::empty());
        assert_eq!(opened.err(), Some(expected), "{name}");
    }
}

#[test]
fn special_files_are_created_with_long_names_and_replace_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let fd = File::open(folder.path()).unwrap();
    for (name, kind) in [([b'f'; 200], FileType::Fifo), ([b's'; 200], FileType::Socket)] {
        files::create_special(&fd, &name, kind, Mode::RUSR, 7).unwrap();
        let mode = statat(&fd, &name[..], AtFlags::SYMLINK_NOFOLLOW).unwrap().st_mode;
        assert_eq!((FileType::from_raw_mode(mode), Mode::from_raw_mode(mode)), (kind, Mode::RUSR));
        assert_eq!(files::create_special(&fd, &name, kind, Mode::RUSR, 0), Err(Errno::EXIST));
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    files::sync_tree(&fd).unwrap();
}

#[test]
#[ignore = "needs xattrs"]
fn attribute_is_set_listed_and_removed_without_following_links() {
    let folder = tempfile::tempdir().unwrap();
    let fd = File::open(folder.path()).unwrap();
    fs::write(folder.path().join("file"), "").unwrap();
    std::os::unix::fs::symlink("file", folder.path().join("link")).unwrap();
    let (key, value) = (b"user.note", [7; 3000]);
    xattr::set(&fd, b"file", key, &value).unwrap();
    assert!(xattr::list(&fd, b"file").unwrap().contains(&key.to_vec()));
    assert_eq!(xattr::get(&fd, b"file", key).unwrap(), value);
    assert!(xattr::get(&fd, b"link", key).is_err());
    xattr::remove(&fd, b"file", key).unwrap();
    assert_eq!(xattr::get(&fd, b"file", key), Err(xattr::MISSING));
}

#[test]
fn process_is_inspected_until_it_ends() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new("/bin/cat");
    command.arg("-u").env("MARK", "1").current_dir(folder.path());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The echo shows that the program has started.
    rustix::io::write(child.stdin.as_ref().unwrap(), b"x").unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let (id, pid) = (child.id(), Pid::from_child(&child));
    let status = process::status(id).unwrap();
    assert_eq!(
        (&*status.name, status.parent, status.has_ended),
        ("cat", std::process::id(), false)
    );
    assert!(process::all_pids().unwrap().contains(&id));
    assert_eq!(process::arguments(id).unwrap(), b"/bin/cat\0-u\0");
    assert!(process::environment(id).unwrap().split(|it| *it == 0).any(|it| it == b"MARK=1"));
    assert_eq!(process::program(id).unwrap(), fs::canonicalize("/bin/cat").unwrap());
    assert_eq!(process::working_directory(id).unwrap(), folder.path().canonicalize().unwrap());

    let watched = process::watch(pid).unwrap();
    let ends_within = |tv_sec| {
        let limit = Timespec { tv_sec, tv_nsec: 0 };
        poll(&mut [PollFd::new(&watched, PollFlags::IN)], Some(&limit)).unwrap() == 1
    };
    assert!(!ends_within(0));
    process::signal_watched(&watched, pid, Signal::KILL).unwrap();
    assert!(ends_within(60));
    child.wait().unwrap();
    assert_eq!(process::signal_watched(&watched, pid, Signal::KILL), Err(Errno::SRCH));
    assert!(process::status(id).is_err());
}
