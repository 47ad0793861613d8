//! Tests of process handles, with children of the test itself.
#![expect(clippy::disallowed_methods, reason = "tests of processes need processes")]

use std::process::{Child, Command};

use super::*;

/// A process that is killed at the end of the test.
struct Sleeper(Child);

impl Sleeper {
    fn start(dir: &Path, environment: &[(&str, &str)]) -> Self {
        let mut command = Command::new("sleep");
        command.arg("600").env_clear().current_dir(dir).envs(environment.iter().copied());
        let sleeper = Self(command.spawn().unwrap());
        // `spawn` can return before the kernel has stored the new command line.
        while !contains(&arguments(sleeper.0.id()), b"sleep") {
            std::thread::yield_now();
        }
        sleeper
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn recorded_process_is_found_and_terminated() {
    let dir = tempfile::tempdir().unwrap();
    let mut sleeper = Sleeper::start(dir.path(), &[]);
    let path = dir.path().join("pid");
    ProcessRecord::of(sleeper.0.id()).unwrap().write(&path).unwrap();
    let process = ProcessRecord::find(&path, Path::new("600")).unwrap().unwrap();
    process.signal(Signal::KILL).unwrap();
    assert!(process.wait(Duration::from_secs(20)).await.unwrap());
    sleeper.0.wait().unwrap();
    assert!(ProcessRecord::find(&path, Path::new("600")).unwrap().is_none());
}

#[test]
fn reused_pid_is_not_mistaken_for_recorded_process() {
    let dir = tempfile::tempdir().unwrap();
    let sleeper = Sleeper::start(dir.path(), &[]);
    let path = dir.path().join("pid");
    let record = ProcessRecord::of(sleeper.0.id()).unwrap();
    ProcessRecord { start: record.start + 1, ..record }.write(&path).unwrap();
    assert!(ProcessRecord::find(&path, Path::new("600")).unwrap().is_none());
    record.write(&path).unwrap();
    assert!(ProcessRecord::find(&path, Path::new("/another/config")).unwrap().is_none());
    assert!(ProcessRecord::find(&path, Path::new("600")).unwrap().is_some());
}

#[test]
fn grains_of_a_folder_are_found_and_no_others() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("ada/data/x").display().to_string();
    let other = dir.path().join("ada2/data/x").display().to_string();
    let grain = Sleeper::start(dir.path(), &[("SCRAP_INSTANCE", "1"), ("SCRAP_DATA", &data)]);
    let neighbour = Sleeper::start(dir.path(), &[("SCRAP_INSTANCE", "1"), ("SCRAP_DATA", &other)]);
    let unrelated = Sleeper::start(dir.path(), &[("SCRAP_DATA", &data)]);
    // Until a child executes its program, it has the environment of its parent.
    let ready = |sleeper: &Sleeper| name(sleeper.0.id()).is_some_and(|name| name.contains("sleep"));
    while !(ready(&grain) && ready(&neighbour) && ready(&unrelated)) {
        std::thread::yield_now();
    }
    let found: Vec<u32> = grains(&dir.path().join("ada"), &dir.path().join("run"))
        .unwrap()
        .iter()
        .map(|process| process.pid)
        .collect();
    assert_eq!(found, [grain.0.id()]);
}

#[test]
fn keeper_is_found_by_record_unless_pid_was_reused() {
    let dir = tempfile::tempdir().unwrap();
    let run_dir = dir.path().join("run");
    std::fs::create_dir_all(run_dir.join("grain")).unwrap();
    let keeper = Sleeper::start(dir.path(), &[]);
    let pid = keeper.0.id();
    let found = |started: u64| {
        let record =
            format!("{{\"keeper\":{{\"pid\":{pid},\"started\":{started}}},\"tag\":\"x\"}}");
        std::fs::write(run_dir.join("grain/keeper.json"), record).unwrap();
        let found = grains(&dir.path().join("ada"), &run_dir).unwrap();
        found.iter().map(|process| process.pid).collect::<Vec<_>>()
    };
    let started = start_time(pid).unwrap();
    assert_eq!(found(started), [pid]);
    assert!(found(started + 1).is_empty());
}
