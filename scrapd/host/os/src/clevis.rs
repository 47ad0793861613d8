//! Encrypts a short text with Clevis, so that only the TPM of this machine or a Tang server can decrypt it.
//!
//! **Invariant:** the text reaches Clevis through a pipe, never as an argument.

use std::io;

use crate::run::output_for;

/// Binds a text to the TPM. It is not bound to the state of the boot, so updates of firmware and kernel keep it
/// readable.
///
/// # Errors
/// If Clevis or the TPM is missing.
pub async fn encrypt_for_tpm(text: &str) -> io::Result<String> {
    output_for(text, "clevis", &["encrypt", "tpm2", "{}"]).await
}

/// Binds a text to the keys that a Tang server advertises now.
///
/// # Errors
/// If Clevis is missing, or the server does not respond.
pub async fn encrypt_for_tang(text: &str, url: &str) -> io::Result<String> {
    let settings = serde_json::json!({ "url": url }).to_string();
    output_for(text, "clevis", &["encrypt", "tang", &settings, "-y"]).await
}

/// Decrypts the result of one of the other functions.
///
/// # Errors
/// If Clevis is missing, or if the TPM or the server does not respond or has lost its key.
pub async fn decrypt(encrypted: &str) -> io::Result<String> {
    output_for(encrypted.trim(), "clevis", &["decrypt"]).await
}
