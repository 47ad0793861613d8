//! Native encryption of datasets: detects whether a dataset is encrypted, and whether its key is loaded. After a reboot
//! an operator may have to load the key first. Until then the pool is online, but no dataset can be mounted or received
//! into. `encrypted_root` loads the keys that SCRAP has created.
//!
//! Some versions of OpenZFS cannot send reliably from encrypted datasets. The node then reports a warning.

use std::collections::BTreeMap;

use super::probe::KernelVersion;
use super::{Result, ZfsBackend};
use crate::datasets::Cause;

/// The properties that [`parse_encryption`] needs.
const PROPERTIES: &str = "encryption,keystatus,encryptionroot";

/// Encryption of a dataset.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Encryption {
    /// The dataset is not encrypted.
    Off,
    /// The key is loaded.
    Unlocked,
    /// The key is not loaded.
    Locked {
        /// The dataset that the key belongs to, from which the others inherit it.
        key_of: String,
    },
}

/// Parses the output of `zfs get -Hp -o property,value` for [`PROPERTIES`].
fn parse_encryption(out: &str) -> Encryption {
    let values: BTreeMap<&str, &str> =
        out.lines().filter_map(|line| line.split_once('\t')).collect();
    let value = |name: &str| values.get(name).copied().unwrap_or("-");
    match (value("encryption"), value("keystatus")) {
        ("off" | "-", _) => Encryption::Off,
        (_, "unavailable") => Encryption::Locked { key_of: value("encryptionroot").to_owned() },
        (_, _) => Encryption::Unlocked,
    }
}

/// Returns a warning for the operator if this version cannot send reliably from encrypted datasets.
pub(super) fn send_warning(kernel: Option<KernelVersion>) -> Option<String> {
    let kernel = kernel.filter(|kernel| kernel.leaks_key_mappings())?;
    Some(format!(
        "its datasets are encrypted, and after sending from them, OpenZFS {kernel} can report permanent errors until the machine restarts (openzfs/zfs#12014): install OpenZFS 2.2.8, 2.3.3 or later, or encrypt the disks below the pool with LUKS instead"
    ))
}

impl ZfsBackend {
    /// Returns whether a dataset is encrypted.
    ///
    /// # Errors
    /// [`Cause::KeyNotLoaded`] if it is, and its key is not loaded.
    pub(super) async fn check_key(&self, name: &str) -> Result<bool> {
        if !self.capabilities.encryption {
            return Ok(false);
        }
        let get = ["get", "-Hp", "-o", "property,value", PROPERTIES, name];
        match parse_encryption(&self.tools.zfs(&get).await?) {
            Encryption::Off => Ok(false),
            Encryption::Unlocked => Ok(true),
            Encryption::Locked { key_of } => {
                Err(Cause::KeyNotLoaded { dataset: name.to_owned(), key_of })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_follows_from_the_properties() {
        let locked = Encryption::Locked { key_of: "tank".to_owned() };
        for (out, expected) in [
            ("encryption\toff\nkeystatus\t-\nencryptionroot\t-\n", Encryption::Off),
            ("encryption\toff\nkeystatus\tnone\nencryptionroot\t\n", Encryption::Off),
            (
                "encryption\taes-256-gcm\nkeystatus\tavailable\nencryptionroot\ttank\n",
                Encryption::Unlocked,
            ),
            ("encryption\taes-256-gcm\nkeystatus\tunavailable\nencryptionroot\ttank\n", locked),
            ("", Encryption::Off),
        ] {
            assert_eq!(parse_encryption(out), expected, "{out}");
        }
    }
}
