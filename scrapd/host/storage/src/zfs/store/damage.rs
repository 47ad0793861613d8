//! Finds damaged backups in a store, and marks their chains. Scrubs only removable pools, because the pool of another
//! machine belongs to its operator.

use std::collections::BTreeSet;
use std::time::Duration;

use super::ZfsStore;
use crate::datasets::Cause;
use crate::zfs::Result;

/// The property of a chain that has lost data.
const DAMAGED: &str = "scrap:damaged";
/// Interval in which the progress of a scrub is read.
const POLL: Duration = Duration::from_secs(2);
/// Number of damaged datasets that an error names.
const NAMED_MAX: usize = 3;

/// The output of `zpool status -v`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Status {
    is_scanning: bool,
    /// The number of errors that the last scrub could not repair. `None`: it has not ended, or was cancelled.
    scrub_errors: Option<u64>,
    /// The damaged objects, such as `DATASET@SNAPSHOT:PATH`. Only root can list them.
    objects: Vec<String>,
}

impl Status {
    fn parse(text: &str) -> Self {
        let mut lines = text.lines().map(str::trim);
        let scan =
            lines.clone().find_map(|it| it.strip_prefix("scan:").or(it.strip_prefix("scrub:")));
        let scan = scan.unwrap_or_default();
        let errors = scan.split_once(" with ").filter(|_| scan.contains("scrub"));
        lines.find(|line| line.starts_with("errors: Permanent errors"));
        Self {
            is_scanning: scan.contains("in progress"),
            scrub_errors: errors.and_then(|(_, rest)| rest.split(' ').next()?.parse().ok()),
            objects: lines.filter(|line| !line.is_empty()).map(str::to_owned).collect(),
        }
    }

    /// Returns the datasets directly below `prefix` that have damaged objects.
    fn chains(&self, prefix: &str) -> BTreeSet<&str> {
        let below = self.objects.iter().filter_map(|object| object.strip_prefix(prefix));
        below.filter_map(|name| name.split(['@', ':', '/']).next()).collect()
    }
}

impl ZfsStore {
    async fn status(&self) -> Result<Status> {
        Ok(Status::parse(&self.tools.zpool(&["status", "-v", self.pool()]).await?))
    }

    /// Returns a description of the lost data, or `None` if ZFS has found no loss.
    pub async fn verify(&self) -> Result<Option<String>> {
        let status = match self.imported {
            Some(_) => self.scrub().await?,
            None => match self.status().await {
                Ok(status) => status,
                // The account may be restricted to `zfs`. This fails if the connection is lost instead.
                Err(_) => return self.snapshots().await.map(|_| None),
            },
        };
        let (errors, chains) = (status.scrub_errors.unwrap_or(0), status.chains(&self.below("")));
        let has_lost_data = match self.imported {
            // The list can still contain what an earlier scrub has found.
            Some(_) => errors > 0,
            None if status.objects.is_empty() => errors > 0,
            // Other datasets of that pool are no backups.
            None => {
                !chains.is_empty() || status.objects.iter().any(|it| it.starts_with("<metadata>"))
            }
        };
        if !has_lost_data {
            return Ok(None);
        }
        let names = self.chains_with("scrap:name").await?.unwrap_or_default();
        let mut places = Vec::new();
        for (chain, name) in names.iter().filter(|(chain, _)| chains.contains(chain.as_str())) {
            self.mark_damaged(chain).await;
            places.push(format!("{} ({name})", self.below(chain)));
        }
        if places.len() > NAMED_MAX {
            let more = places.drain(NAMED_MAX..).count();
            places.push(format!("{more} more"));
        }
        Ok(Some(match places.is_empty() {
            true => {
                format!("pool {0} has lost data, which `zpool status -v {0}` lists", self.pool())
            }
            false => format!("ZFS has found damaged backups in {}", places.join(", ")),
        }))
    }

    /// Waits for the end of a scrub. Begins one, unless the import has continued one.
    async fn scrub(&self) -> Result<Status> {
        if !self.status().await?.is_scanning {
            self.tools.zpool(&["scrub", self.pool()]).await?;
        }
        loop {
            let status = self.status().await?;
            if status.is_scanning {
                tokio::time::sleep(POLL).await;
            } else if status.scrub_errors.is_some() {
                return Ok(status);
            } else {
                let message = "it was stopped before its end".to_owned();
                return Err(Cause::program(&format!("zpool scrub {}", self.pool()), message));
            }
        }
    }

    /// Returns whether an I/O error while a backup was read comes from this store, and not from the pool of the node.
    pub async fn confirm_damage(&self, backup: &str, message: &str) -> Result<bool> {
        let is_damaged = match self.imported {
            Some(_) => !self.status().await?.objects.is_empty(),
            None => message.contains("cannot send"),
        };
        if is_damaged {
            self.mark_damaged(backup.split('@').next().unwrap_or_default()).await;
        }
        Ok(is_damaged)
    }

    /// A failure is only logged, because it must not hide the damage.
    async fn mark_damaged(&self, chain: &str) {
        if let Err(cause) =
            self.tools.zfs(&["set", &format!("{DAMAGED}=yes"), &self.below(chain)]).await
        {
            tracing::warn!(%cause, chain, "cannot mark backups as damaged");
        }
    }

    /// Returns the chains in which damage was found.
    pub async fn damaged_chains(&self) -> Result<Vec<String>> {
        let marked = self.chains_with(DAMAGED).await?.into_iter().flatten();
        Ok(marked.map(|(chain, _)| chain).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_has_a_result_only_after_a_whole_scrub() {
        for (scan, is_scanning, scrub_errors) in [
            ("scan: scrub repaired 0B in 00:00:01 with 2 errors on Sun Nov 22", false, Some(2)),
            ("scrub: scrub completed after 0h0m with 0 errors on Sun Nov 22", false, Some(0)),
            ("scan: scrub in progress since Sun Nov 22", true, None),
            ("scan: scrub paused since Sun Nov 22", false, None),
            ("scan: scrub canceled on Sun Nov 22", false, None),
            ("scan: resilvered 1G in 00:00:01 with 0 errors on Sun Nov 22", false, None),
        ] {
            let status =
                Status::parse(&format!("  pool: red\n  {scan}\nerrors: No known data errors\n"));
            assert_eq!(status, Status { is_scanning, scrub_errors, objects: Vec::new() }, "{scan}");
        }
    }

    #[test]
    fn status_names_only_chains_of_the_store() {
        let status = Status::parse(
            "errors: Permanent errors have been detected in the following files:\n\n        \
             nas/b/grain.1@2026-11-22T03:00:00Z_7:/rootfs/a\n        nas/b/template.2:<0x0>\n        \
             nas/books/x:/a\n        /nas/photos/a.jpg\n",
        );
        assert_eq!(Vec::from_iter(status.chains("nas/b/")), ["grain.1", "template.2"]);
    }
}
