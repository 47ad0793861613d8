//! Stores the disk key of a node in its data folder, once for each source that can unlock it.

use std::fmt;
use std::num::NonZeroU32;
use std::path::Path;
use std::str::FromStr;

use futures_util::future::{join_all, select_ok};
use ring::pbkdf2;
use scrap_host::os::clevis;
use serde::{Deserialize, Serialize};

use super::disk_key::{DiskKey, hex};
use super::error::TrustError;
use super::files::{Files, RECOVERY_SLOT};
use super::seal::{SecretCipher, random};

/// Name of the file in the data folder.
const FILE: &str = "disk-key.json";
/// The rounds of PBKDF2 with SHA-256 that OWASP recommends.
const ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(599_999);

/// Returns whether a file in the data folder contains the encrypted disk key.
#[must_use]
pub fn is_disk_key_file(name: &str) -> bool {
    [FILE, RECOVERY_SLOT].contains(&name.strip_suffix(".new").unwrap_or(name))
}

/// What can unlock a node, besides the recovery key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeySource {
    /// The TPM of the machine.
    Tpm,
    /// The Tang server at this URL.
    Tang(String),
    /// A person.
    Passphrase,
}

impl FromStr for KeySource {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_server = |url: &str| {
            // Clevis passes the URL through a shell script.
            let is_plain =
                url.chars().all(|it| it.is_ascii_alphanumeric() || "-._:/[]".contains(it));
            let is_web = |it: reqwest::Url| ["http", "https"].contains(&it.scheme());
            is_plain && url.contains("://") && reqwest::Url::parse(url).is_ok_and(is_web)
        };
        match (text, text.strip_prefix("tang=")) {
            ("tpm" | "tpm2", _) => Ok(Self::Tpm),
            ("passphrase", _) => Ok(Self::Passphrase),
            (_, Some(url)) if is_server(url) => {
                Ok(Self::Tang(url.trim_end_matches('/').to_owned()))
            }
            (_, _) => {
                Err("write `tpm`, `passphrase`, or a server such as `tang=http://192.168.1.1:8888`")
            }
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tpm => f.write_str("tpm"),
            Self::Tang(url) => write!(f, "tang={url}"),
            Self::Passphrase => f.write_str("passphrase"),
        }
    }
}

/// The encrypted forms of a disk key. Each of them is enough.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeySlots {
    /// Identifies the key.
    id: String,
    slots: Vec<Slot>,
    /// While the disk key is being replaced: the earlier one, encrypted with this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Slot {
    source: KeySource,
    /// The output of Clevis, or `ROUNDS:SALT:KEY` for a passphrase.
    wrapped: String,
}

fn passphrase_cipher(
    passphrase: &str,
    rounds: NonZeroU32,
    salt: &str,
) -> Result<SecretCipher, TrustError> {
    let mut key = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        rounds,
        salt.as_bytes(),
        passphrase.as_bytes(),
        &mut key,
    );
    SecretCipher::new(&key)
}

impl Slot {
    /// Also tries to open a slot of Clevis, because a Tang server need not be able to use the keys that it advertises.
    async fn create(
        key: &DiskKey,
        source: KeySource,
        passphrase: &str,
    ) -> Result<Self, TrustError> {
        let name = source.to_string();
        let failed = |why| TrustError::KeySource { name: name.clone(), why };
        let wrapped = match &source {
            KeySource::Tpm => clevis::encrypt_for_tpm(&key.reveal()).await,
            KeySource::Tang(url) => clevis::encrypt_for_tang(&key.reveal(), url).await,
            KeySource::Passphrase => {
                let salt = hex(random()?);
                let wrapped = key.wrap(&passphrase_cipher(passphrase, ROUNDS, &salt)?)?;
                return Ok(Self { source, wrapped: format!("{ROUNDS}:{salt}:{wrapped}") });
            }
        };
        let wrapped = wrapped.map_err(|error| failed(error.to_string()))?;
        let opened = clevis::decrypt(&wrapped).await.map_err(|error| failed(error.to_string()))?;
        match DiskKey::parse(&opened).as_ref() == Some(key) {
            true => Ok(Self { source, wrapped }),
            false => Err(failed("it returns another key".to_owned())),
        }
    }

    fn open_with_passphrase(&self, passphrase: &str) -> Option<DiskKey> {
        let (rounds, rest) = self.wrapped.split_once(':')?;
        let (salt, wrapped) = rest.split_once(':')?;
        DiskKey::from_wrapped(
            &passphrase_cipher(passphrase, rounds.parse().ok()?, salt).ok()?,
            wrapped,
        )
    }
}

impl KeySlots {
    /// Encrypts a key for these sources. `passphrase` is needed only if it is one of them.
    ///
    /// # Errors
    /// Returns an error if a source does not work.
    pub async fn create(
        key: &DiskKey,
        sources: &[KeySource],
        passphrase: &str,
    ) -> Result<Self, TrustError> {
        let mut slots = Vec::new();
        for source in sources {
            slots.push(Slot::create(key, source.clone(), passphrase).await?);
        }
        Ok(Self { id: key.cipher()?.id, slots, earlier: None })
    }

    /// Reads the slots in a data folder. Returns `None` if the node has no disk key.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn find(data_dir: &Path) -> Result<Option<Self>, TrustError> {
        // The recovery key must also unlock a node whose file is damaged.
        let parse = |text: String| serde_json::from_str(&text).unwrap_or_default();
        let files = Files::of(data_dir);
        Ok(files.find(FILE)?.or(files.find(RECOVERY_SLOT)?).map(parse))
    }

    /// Replaces the slots in a data folder.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn write(&self, data_dir: &Path) -> Result<(), TrustError> {
        let text = serde_json::to_string_pretty(self);
        Files::of(data_dir).write(FILE, &text.map_err(|it| TrustError::Request(it.to_string()))?)
    }

    /// Returns the same slots, whose key `new` also opens the key that it replaces.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn replacing(&self, earlier: &DiskKey, new: &DiskKey) -> Result<Self, TrustError> {
        Ok(Self { earlier: Some(earlier.wrap(&new.cipher()?)?), ..self.clone() })
    }

    /// Returns whether the replacement of the key has not ended.
    #[must_use]
    pub fn is_replacing(&self) -> bool {
        self.earlier.is_some()
    }

    /// Returns the key that `new` replaces.
    #[must_use]
    pub fn earlier_key(&self, new: &DiskKey) -> Option<DiskKey> {
        DiskKey::from_wrapped(&new.cipher().ok()?, self.earlier.as_ref()?)
    }

    /// Returns the sources.
    pub fn sources(&self) -> impl Iterator<Item = &KeySource> {
        self.slots.iter().map(|slot| &slot.source)
    }

    /// Returns the key in a text, unless it belongs to an earlier installation.
    #[must_use]
    pub fn accept(&self, text: &str) -> Option<DiskKey> {
        let is_own = |key: &DiskKey| key.cipher().is_ok_and(|cipher| cipher.id == self.id);
        DiskKey::parse(text).filter(|key| self.id.is_empty() || is_own(key))
    }

    /// Returns one request for the key to the TPM, and one to each Tang server.
    fn requests(&self) -> impl Iterator<Item = impl Future<Output = Result<DiskKey, String>>> {
        let automatic = self.slots.iter().filter(|slot| slot.source != KeySource::Passphrase);
        automatic.map(move |Slot { source, wrapped }| async move {
            let text = clevis::decrypt(wrapped).await;
            let text =
                text.map_err(|error| format!("cannot get its disk key from {source}: {error}"))?;
            self.accept(&text).ok_or_else(|| format!("{source} has returned another key"))
        })
    }

    /// Tests the TPM and each Tang server. Returns the errors of those that do not provide the key.
    pub async fn failures(&self) -> Vec<String> {
        join_all(self.requests()).await.into_iter().filter_map(Result::err).collect()
    }

    /// Requests the key from the TPM and from all Tang servers at once.
    ///
    /// # Errors
    /// Returns [`TrustError::Locked`] if none of them provides it.
    pub async fn open_automatically(&self) -> Result<DiskKey, TrustError> {
        let attempts = Vec::from_iter(self.requests().map(Box::pin));
        match (attempts.is_empty(), self.slots.is_empty()) {
            (_, true) => Err(TrustError::Locked(format!("`{FILE}` is missing or damaged"))),
            (true, false) => Err(TrustError::Locked("it waits for its passphrase".to_owned())),
            (false, false) => {
                select_ok(attempts).await.map(|(key, _)| key).map_err(TrustError::Locked)
            }
        }
    }

    /// Returns the key if this is its passphrase.
    #[must_use]
    pub fn open_with_passphrase(&self, passphrase: &str) -> Option<DiskKey> {
        let mut slots = self.slots.iter().filter(|slot| slot.source == KeySource::Passphrase);
        slots.find_map(|slot| slot.open_with_passphrase(passphrase))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_is_a_known_word_or_a_plain_url() {
        for (text, expected) in [
            ("tpm2", Some("tpm")),
            ("passphrase", Some("passphrase")),
            ("tang=http://[fd00::1]:8888/", Some("tang=http://[fd00::1]:8888")),
            ("tang=router:8888", None),
            ("tang=file:///etc", None),
            ("tang=http://a/$(id)", None),
            ("tang", None),
        ] {
            let parsed = text.parse::<KeySource>().ok().map(|source| source.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn each_failing_source_is_reported() {
        let sources = ["tpm", "passphrase", "tang=http://127.0.0.1"].map(|it| it.parse().unwrap());
        let slots = sources.map(|source| Slot { source, wrapped: "damaged".to_owned() }).into();
        let failures = KeySlots { slots, ..KeySlots::default() }.failures().await;
        let [tpm, tang] = failures.as_slice() else { panic!("{failures:?}") };
        assert!(tpm.contains("from tpm") && tang.contains("from tang="), "{failures:?}");
    }

    #[tokio::test]
    async fn stored_slots_open_only_with_their_passphrase_and_accept_only_their_key() {
        let (folder, key) = (tempfile::tempdir().unwrap(), DiskKey::generate().unwrap());
        assert!(KeySlots::find(folder.path()).unwrap().is_none());
        let slots = KeySlots::create(&key, &[KeySource::Passphrase], "open sesame").await.unwrap();
        slots.write(folder.path()).unwrap();
        let slots = KeySlots::find(folder.path()).unwrap().unwrap();
        assert_eq!(slots.open_with_passphrase("open sesame"), Some(key.clone()));
        assert_eq!(slots.open_with_passphrase("open barley"), None);
        assert_eq!(slots.accept(&key.reveal()), Some(key));
        assert_eq!(slots.accept(&DiskKey::generate().unwrap().reveal()), None);
    }
}
