//! Plays every folder in `tests/simulation/scenarios` and compares the log with `expect.log`. `UPDATE_EXPECT=1` writes
//! new logs. Review a changed log like code.

use std::path::Path;

use expect_test::expect_file;

fn scenario(script: &Path) -> datatest_stable::Result<()> {
    let folder = script.parent().ok_or("the path of the script has no parent")?;
    let log = scrap_tests::sim::scenario::run(folder).map_err(|why| format!("{why:#}"))?;
    let expected = folder.join("expect.log").canonicalize().or_else(|_| {
        std::fs::write(folder.join("expect.log"), "")?;
        folder.join("expect.log").canonicalize()
    })?;
    expect_file![expected].assert_eq(&log);
    Ok(())
}

datatest_stable::harness! {
    { test = scenario, root = "simulation/scenarios", pattern = r"/script$" },
}
