//! Finds the programs under test, which are in the target folder above the executable of the test.

use std::path::PathBuf;

use anyhow::{Context, bail};

/// Returns the path of a program of this workspace, of the same profile as the running test. The programs in the
/// folder `SCRAP_PROGRAMS`, such as those of a package, take precedence.
///
/// # Errors
/// The program was not built.
pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    let me = std::env::current_exe().context("cannot find the path of this test")?;
    // target/<profile>/build/<package>/<hash>/out/<test>, or target/<profile>/<program>
    let beside = me.ancestors().skip(1).take(5).map(PathBuf::from);
    let candidates =
        std::env::var_os("SCRAP_PROGRAMS").map(PathBuf::from).into_iter().chain(beside);
    let found = candidates.map(|folder| folder.join(name)).find(|path| path.is_file());
    match found {
        Some(path) => Ok(path),
        None => bail!(
            "the program `{name}` does not exist in a directory above {}\n  hint: `make test` builds every program \
             first; by hand: `cargo build --workspace --bins`",
            me.display()
        ),
    }
}
