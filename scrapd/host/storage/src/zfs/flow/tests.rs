//! Tests with streams that stall, are slow, or have ended. They need no pool: a line of shell replaces `zfs`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use super::*;
use crate::zfs::{ZfsBackend, ZfsSettings};

/// Longer than any of these tests takes.
const FOR_EVER: Duration = Duration::from_mins(1);
const SHORT: Duration = Duration::from_secs(1);
/// More bytes than the pipe of a stream holds.
const LARGE: usize = 2 << 20;

/// A program `zfs` that runs a line of shell. The file `pid` contains its process id.
struct Fake {
    folder: tempfile::TempDir,
    inner: ZfsBackend,
}

impl Fake {
    fn new(limit: Duration, line: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (program, pid) = (folder.path().join("zfs"), folder.path().join("pid"));
        fs::write(&program, format!("#!/bin/sh\necho $$ > {}\n{line}\n", pid.display())).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let mut settings = ZfsSettings::new("tank/scrap", folder.path().join("mounts"));
        settings.zfs = program.into();
        settings.limit = limit;
        let inner = ZfsBackend::new(&settings).unwrap();
        Self { folder, inner }
    }

    /// Returns whether the process of the program exists, even as a zombie.
    fn has_process(&self) -> bool {
        let pid = fs::read_to_string(self.folder.path().join("pid")).unwrap();
        scrap_host_os::sys::process::status(pid.trim().parse().unwrap()).is_ok()
    }

    fn start_input_stream(&self) -> ZfsStream {
        self.inner.tools.start_input_stream(&["receive".to_owned()]).unwrap()
    }
}

#[track_caller]
fn assert_hanging<T: std::fmt::Debug>(result: Result<T>, of: &str) {
    let Err(Cause::Hanging { program, .. }) = &result else { panic!("{result:?}") };
    assert!(program.contains(of), "{program}");
}

#[tokio::test]
async fn stalled_send_is_killed_and_reported() {
    for line in
        ["exec sleep 9999", "head -c 1000 /dev/zero; exec sleep 9999", "exec sleep 9999 >&-"]
    {
        let fake = Fake::new(SHORT, line);
        let counted = fake.inner.count_stream_bytes(&["send", "tank/scrap@s"]).await;
        assert_hanging(counted, "zfs send tank/scrap@s");
        assert!(!fake.has_process(), "{line}: the process has ended when the call returns");
    }
}

#[tokio::test]
async fn stalled_receive_is_killed_and_reported() {
    let fake = Fake::new(SHORT, "exec sleep 60");
    let mut stream = fake.start_input_stream();
    assert_hanging(stream.write(&vec![0; LARGE]).await, "zfs receive");
    stream.kill().await;
    assert!(!fake.has_process());
}

#[tokio::test]
async fn slow_stream_is_not_stalled() {
    let limit = Duration::from_secs(1);
    let fake = Fake::new(limit, "for i in 1 2 3 4 5; do echo $i; sleep 0.3; done");
    assert_eq!(
        fake.inner.count_stream_bytes(&["send"]).await.unwrap(),
        10,
        "it took longer than the limit"
    );
    let slow = "for i in 1 2 3 4 5; do head -c 65536 > /dev/null; sleep 0.3; done; cat > /dev/null";
    let fake = Fake::new(limit, slow);
    let mut stream = fake.start_input_stream();
    let began = Instant::now();
    assert!(stream.write(&vec![0; LARGE]).await.unwrap());
    assert!(began.elapsed() > limit, "it took longer than the limit");
    stream.end().await.unwrap();
}

#[tokio::test]
async fn receive_has_longer_but_finite_timeout_at_end_of_stream() {
    let fake = Fake::new(Duration::from_secs(1), "cat > /dev/null; sleep 1.5");
    let mut stream = fake.start_input_stream();
    assert!(stream.write(b"everything").await.unwrap());
    stream.end().await.unwrap();
    let fake = Fake::new(SHORT / 2, "cat > /dev/null; exec sleep 60");
    let mut stream = fake.start_input_stream();
    assert!(stream.write(b"everything").await.unwrap());
    assert_hanging(stream.end().await, "zfs receive");
    assert!(!fake.has_process());
}

#[tokio::test]
async fn relay_reports_the_stalled_stream() {
    let [send, receive] = ["send", "receive"].map(|word| [word.to_owned()]);
    let copy = async |limit, sends: &str, receives: &str| {
        let line = format!("if [ \"$1\" = send ]; then {sends}; else {receives}; fi");
        Fake::new(limit, &line).inner.pipe_stream(&send, &receive).await
    };
    let zeros = &format!("head -c {LARGE} /dev/zero");
    let same = &format!("test $(wc -c) = {LARGE}");
    copy(Duration::from_secs(20), zeros, same).await.unwrap();
    assert_hanging(copy(SHORT, "echo x; exec sleep 60", same).await, "zfs send");
    assert_hanging(copy(SHORT, zeros, "exec sleep 60").await, "zfs receive");
    let full = copy(FOR_EVER, "exec cat /dev/zero", "echo out of space >&2; exit 1").await;
    assert!(matches!(full, Err(Cause::NoSpace)), "{full:?}");
    let gone = copy(FOR_EVER, "echo dataset does not exist >&2; exit 1", "cat >&2; exit 0").await;
    assert!(matches!(gone, Err(Cause::Missing)), "{gone:?}");
}

#[tokio::test]
async fn receive_stays_registered_until_its_process_exits() {
    let fake = Fake::new(FOR_EVER, "exec sleep 60");
    let (orders, registration) = watch::channel(ReceiveControl::GoOn);
    let mut stream = fake.start_input_stream();
    stream.set_registration(registration);
    let pid = fake.folder.path().join("pid");
    while !fs::read_to_string(&pid).is_ok_and(|pid| pid.ends_with('\n')) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(fake.has_process());
    drop(stream);
    assert!(!orders.is_closed(), "the receive is still registered");
    timeout(FOR_EVER / 2, orders.closed()).await.unwrap();
    assert!(!fake.has_process());
}
