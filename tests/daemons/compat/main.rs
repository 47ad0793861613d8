//! Tests that the data of the first release, commit `03f6be8`, still opens. The test reports everything that does not
//! work, not only the first failure. `README.md` describes the archive.

mod archives;
mod cluster;
mod demo;
mod home;

use anyhow::bail;

/// Failures of a test.
#[derive(Debug, Default)]
struct FailureReport(Vec<String>);

impl FailureReport {
    /// Records a failure.
    fn add(&mut self, failure: String) {
        self.0.push(failure);
    }

    /// Records an error. `feature` names what does not work.
    fn check<T>(&mut self, feature: &str, result: anyhow::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.add(format!("{feature}: {error:#}"));
                None
            }
        }
    }

    /// Fails with all recorded errors.
    fn end(self) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        bail!(
            "this does not work with the data of the first release (03f6be8):\n  {}",
            self.0.join("\n  ")
        )
    }
}
