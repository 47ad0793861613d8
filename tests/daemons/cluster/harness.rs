//! Tests of the harness itself: it detects violations, and leaves nothing of a test that was killed.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use scrap_tests::cluster::grain::GuestbookEntry;
use scrap_tests::cluster::processes::{ProcessIdentity, of_folder};
use scrap_tests::cluster::single_instance_check::SingleInstanceCheck;
use scrap_tests::cluster::writer::WriterReport;
use scrap_tests::cluster::{SOON, janitor, now, wait_for};

use crate::migrate::epochs;

/// Starts a process that looks like one of a grain on a node.
fn grain(folder: &Path, name: &str, node: &str) -> anyhow::Result<Child> {
    let mut command = Command::new("sleep");
    command.arg("60").env("SCRAP_GRAIN", name).env("SCRAP_NODE", node).current_dir(folder);
    Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?)
}

/// Kills a process and waits until it has ended.
fn end(child: &mut Child) -> anyhow::Result<()> {
    child.kill()?;
    child.wait()?;
    Ok(())
}

/// Returns an entry of a guestbook.
fn entry(number: u64, epoch: &str, node: &str) -> GuestbookEntry {
    let (text, epoch, node) = (format!("write {number}"), epoch.to_owned(), node.to_owned());
    GuestbookEntry { number, text, node, epoch }
}

#[tokio::test]
async fn single_instance_check_detects_grain_that_runs_twice() -> anyhow::Result<()> {
    let root = tempfile::tempdir_in("/tmp")?;
    let mut ada = grain(root.path(), "web", "ada")?;
    let mut other = grain(root.path(), "mail", "bob")?;
    let watch = SingleInstanceCheck::start(root.path().to_owned());
    wait_for(SOON, "the check has run", async || Ok((watch.check_count() > 2).then_some(())))
        .await?;
    assert!(watch.end().is_ok(), "the check reports two different grains as one that runs twice");

    let mut bob = grain(root.path(), "web", "bob")?;
    let watch = SingleInstanceCheck::start(root.path().to_owned());
    wait_for(SOON, "the check has found a violation", async || Ok(watch.has_ended().then_some(())))
        .await?;
    let found = watch.end().err().map(|error| error.to_string()).unwrap_or_default();
    assert!(found.contains("grain web runs twice"), "{found}");
    [&mut ada, &mut other, &mut bob].into_iter().try_for_each(end)
}

#[tokio::test]
async fn harness_cleans_up_after_killed_test() -> anyhow::Result<()> {
    let root = tempfile::tempdir_in("/tmp")?;
    let mut sleeper = grain(root.path(), "web", "ada")?;
    let mut janitor = janitor(root.path())?;
    assert_eq!(of_folder(root.path()).len(), 1);
    // The janitor's input ends in the same way whenever a test process ends.
    drop(janitor.stdin.take());
    assert!(janitor.wait()?.success());
    assert!(of_folder(root.path()).is_empty());
    assert!(!sleeper.wait()?.success(), "the process was not killed");
    Ok(())
}

#[test]
fn reused_pid_is_another_process() -> anyhow::Result<()> {
    let root = tempfile::tempdir_in("/tmp")?;
    let mut sleeper = grain(root.path(), "web", "ada")?;
    let process = ProcessIdentity::of(i32::try_from(sleeper.id())?);
    let process = process.ok_or_else(|| anyhow::anyhow!("the process does not run"))?;
    let other = ProcessIdentity { started: process.started + 1, ..process };
    other.signal(Signal::KILL);
    assert!(process.is_alive() && !other.is_alive());
    end(&mut sleeper)
}

#[test]
fn harness_detects_lost_write_and_active_old_owner() {
    let acknowledged = (1..=3).map(|number| (entry(number, "1", "ada"), now())).collect();
    let report = WriterReport { acknowledged, ..WriterReport::default() };
    let remaining = [entry(1, "1", "ada"), entry(3, "1", "ada")];
    let missing = report.missing(&remaining);
    assert_eq!(missing.iter().map(|(entry, _)| entry.number).collect::<Vec<_>>(), [2]);

    let one = [entry(1, "1", "ada"), entry(2, "1", "ada"), entry(3, "2", "bob")];
    assert_eq!(epochs(&one).ok(), Some(vec![(1, "ada".to_owned()), (2, "bob".to_owned())]));
    let two = [entry(1, "1", "ada"), entry(2, "2", "bob"), entry(3, "1", "ada")];
    assert!(epochs(&two).is_err());
}
