//! The linters and the tests that are scripts, so that nextest schedules and reports them with all others.

use std::process::Command;

/// Runs a command line in the root of the repository.
fn run(line: &str) {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    // Build scripts of dependencies watch these variables, so cargo would build them again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            command.env_remove(name);
        }
    }
    let status = command.status();
    assert!(status.as_ref().is_ok_and(|it| it.success()), "`{line}` has failed: {status:?}");
}

macro_rules! scripts {
    (#[$needs:meta] $($name:ident: $line:literal,)*) => {$(
        #[test]
        #[$needs]
        fn $name() {
            run($line);
        }
    )*};
}

scripts! {
    #[ignore = "needs setup"]
    rustfmt: "tests/lint format",
    shellcheck: "tests/lint shell",
    clippy: "tests/lint clippy",
    rustdoc: "tests/lint rustdoc",
    manual: "tests/docs/run",
    dashboard: "tests/daemons/ui/run",
    playbooks: "tests/ansible/playbooks/run",
    molecule: "tests/ansible/molecule/run",
    installer: "tests/packages/installer",
    freebsd_package: "tests/packages/freebsd",
}

scripts! {
    #[ignore = "needs lab"]
    recipes: "tests/packages/recipes",
    guides: "tests/docs/guides/run target/debug",
}

scripts! {
    #[ignore = "needs lab, traefik"]
    household: "tests/lab/dashboard target/debug",
}

/// Plays the same histories in every run, so that a failure is caused by the change.
#[test]
#[ignore = "needs setup"]
fn first_histories() {
    run("target/debug/scrap-sim --seeds 20 --from 0");
}

#[test]
#[ignore = "needs setup"]
fn histories() {
    for line in
        include_str!("simulation/histories/repaired.txt").lines().filter(|it| !it.starts_with('#'))
    {
        if let [seed, kind, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            run(&format!("target/debug/scrap-sim --seeds 1 --from {seed} --kind {kind}"));
        }
    }
    run("target/debug/scrap-sim --seeds 180 --from 20");
}
