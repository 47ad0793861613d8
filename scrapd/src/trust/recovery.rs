//! The recovery key, with which a new cluster opens the backups of this one (`docs/decisions/0043`).

use std::str::FromStr;

use super::error::TrustError;
use super::seal::SecretCipher;

/// The label of the encrypted key in the replicated state.
const LABEL: &str = "recovery-key";
/// Crockford's base 32, which has no letters that look like digits.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Each half has this many groups of this many characters, which is 125 bits.
const GROUPS: (usize, usize) = (5, 5);

/// Two halves of random characters. The first one is the password of the targets, which every node gets for its jobs.
/// The second one encrypts the secrets of grains in backups, and never leaves the nodes with the CA key. Must never be
/// logged.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey {
    password: String,
    secrets: String,
}

/// A text is not a recovery key.
#[derive(Debug, thiserror::Error)]
#[error(
    "this is not a recovery key: it must have two halves of five groups of five characters, and a dot between them"
)]
pub struct InvalidRecoveryKey;

fn half(characters: impl Iterator<Item = char>) -> String {
    let characters: Vec<char> = characters.take(GROUPS.0 * GROUPS.1).collect();
    characters.chunks(GROUPS.1).map(String::from_iter).collect::<Vec<_>>().join("-")
}

impl RecoveryKey {
    pub(super) fn derive(ca_key: &[u8]) -> Self {
        let derive = |context| {
            let bytes = blake3::derive_key(context, ca_key).into_iter();
            half(
                bytes
                    .filter_map(|byte| ALPHABET.get(usize::from(byte % 32)))
                    .map(|it| char::from(*it)),
            )
        };
        Self {
            password: derive("scrap 2026-12-26 password of backup targets"),
            secrets: derive("scrap 2026-12-26 secrets in backups"),
        }
    }

    /// Returns the password of the targets.
    #[must_use]
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the whole key, for its owner.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.password, self.secrets)
    }

    /// Returns the cipher for the secrets in backups.
    ///
    /// # Errors
    /// Returns an error if the cipher cannot be created.
    pub fn cipher(&self) -> Result<SecretCipher, TrustError> {
        SecretCipher::new(&blake3::derive_key(
            "scrap 2026-12-26 cipher of backups",
            self.secrets.as_bytes(),
        ))
    }

    /// Derives a key for one subject from the half that never leaves the nodes with the CA key.
    pub(super) fn derive_key(&self, purpose: &str, subject: &str) -> [u8; 32] {
        blake3::derive_key(purpose, format!("{} {subject}", self.secrets).as_bytes())
    }

    /// Encrypts the key for the replicated state.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn seal(&self, cipher: &SecretCipher) -> Result<String, TrustError> {
        cipher.seal_as(LABEL, self.reveal().as_bytes())
    }

    /// Decrypts the result of [`Self::seal`].
    pub(super) fn open(cipher: &SecretCipher, sealed: &str) -> Result<Self, TrustError> {
        let text = cipher.open_as(LABEL, sealed).and_then(|bytes| String::from_utf8(bytes).ok());
        let lost = "the cluster has lost its recovery key; enter it again with `scrapctl backup key --set`";
        text.and_then(|text| text.parse().ok()).ok_or_else(|| TrustError::Request(lost.to_owned()))
    }
}

/// Accepts what people make of a key that they have written down: capitals, spaces, and letters that look like digits.
impl FromStr for RecoveryKey {
    type Err = InvalidRecoveryKey;
    fn from_str(text: &str) -> Result<Self, InvalidRecoveryKey> {
        let parse = |text: &str| {
            let text = text.to_lowercase().replace('o', "0").replace(['i', 'l'], "1");
            let characters =
                text.chars().filter(|it| !it.is_whitespace() && !"-\u{feff}".contains(*it));
            let is_valid = characters
                .clone()
                .all(|it| u8::try_from(it).is_ok_and(|it| ALPHABET.contains(&it)));
            (is_valid && characters.clone().count() == GROUPS.0 * GROUPS.1)
                .then(|| half(characters))
        };
        let halves =
            text.split_once('.').and_then(|(first, second)| parse(first).zip(parse(second)));
        halves.map(|(password, secrets)| Self { password, secrets }).ok_or(InvalidRecoveryKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::Files;

    /// Backups of all earlier versions depend on these values.
    #[test]
    fn derivation_never_changes() {
        let key = RecoveryKey::derive(b"key of the authority");
        expect_test::expect![
            "bchmz-xd3gn-147d1-0rzq6-f53e6.n5gef-1hkfy-6yc52-k3551-vhrxa ca25c6eefce02a33"
        ]
        .assert_eq(&format!("{} {}", key.reveal(), key.cipher().unwrap().id));
    }

    #[test]
    fn key_is_read_as_people_write_it_down() {
        let text = "01234-56789-abcde-fghjk-mnpqr.stvwx-yz012-34567-89abc-defgh";
        for (written, is_valid) in [
            (text.to_owned(), true),
            (format!("\u{feff} {}\r\n", text.to_uppercase().replace('-', " ")), true),
            (text.replace('0', "O").replace('1', "l"), true),
            (text.replace('.', "-"), false),
            (text.replace('h', ""), false),
            (text.replace('a', "u"), false),
            (String::new(), false),
        ] {
            let parsed = written.parse::<RecoveryKey>().ok().map(|key| key.reveal());
            assert_eq!(parsed.as_deref(), is_valid.then_some(text), "{written}");
        }
    }

    #[test]
    fn stored_key_replaces_the_derived_one() {
        let folder = tempfile::tempdir().unwrap();
        let (files, home) = (Files::of(folder.path()), "home".parse().unwrap());
        assert!(files.recovery_key(None).unwrap().is_none());
        files.create_authority(&home).unwrap();
        let earlier = RecoveryKey::derive(b"earlier cluster");
        let sealed = earlier.seal(&files.sealer().unwrap().unwrap()).unwrap();
        assert!(files.recovery_key(None).unwrap().is_some_and(|key| key != earlier));
        assert!(files.recovery_key(Some(&sealed)).unwrap() == Some(earlier));
        files.create_authority(&home).unwrap();
        assert!(files.recovery_key(Some(&sealed)).is_err());
    }
}
