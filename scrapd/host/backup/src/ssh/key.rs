//! Converts a private key, as editors and password managers save it, to the form that ssh reads. Errors never contain a
//! part of the key.

use scrap_schema::strict::decode_text;

use crate::error::{Result, TargetErrorKind};

/// The end of the first and of the last line of a key in each format of OpenSSH.
const LABEL_END: &str = "PRIVATE KEY-----";
/// The beginning of a key in OpenSSH's own format, in base64: the name of the format, and the cipher `none`.
const OPENSSH: (&str, &str) = ("b3BlbnNzaC1rZXktdjEAAAAA", "BG5vbmU");
const LINE_LENGTH: usize = 64;

/// Returns the key with the line breaks that ssh requires, and without any text around it.
pub(super) fn normalize(secret: &[u8]) -> Result<String> {
    let unusable =
        |why| TargetErrorKind::LoginRejected.error(format!("the secret of `ssh.key` {why}"));
    let text = decode_text(secret).unwrap_or_default();
    let Some((kind, rest)) = text.split_once(LABEL_END) else {
        return Err(unusable(if text.contains("PuTTY-User-Key-File") {
            "is a key of PuTTY, which ssh cannot read: export it from PuTTYgen as an OpenSSH key"
        } else if text.contains(" AAAA") || text.contains("PUBLIC KEY") {
            "is a public key, but ssh needs the private key: the file without `.pub`"
        } else {
            "is not a private key in a format of OpenSSH"
        }));
    };
    let (Some((_, kind)), Some((body, _))) =
        (kind.rsplit_once("-----BEGIN "), rest.split_once("-----END "))
    else {
        return Err(unusable("is only a part of a private key"));
    };
    // JSON and some variables of CI systems have escapes in place of line breaks.
    let body = body.replace("\\n", "").replace("\\r", "").replace(char::is_whitespace, "");
    let has_cipher = body.strip_prefix(OPENSSH.0).is_some_and(|rest| !rest.starts_with(OPENSSH.1));
    if has_cipher || kind.starts_with("ENCRYPTED") || body.starts_with("Proc-Type:4,ENCRYPTED") {
        return Err(unusable(
            "has a passphrase, which a node cannot enter: remove it from a copy with `ssh-keygen -p -N '' -f FILE`",
        ));
    }
    let lines = body.as_bytes().chunks(LINE_LENGTH).map(String::from_utf8_lossy);
    let lines = lines.collect::<Vec<_>>().join("\n");
    Ok(format!("-----BEGIN {kind}{LABEL_END}\n{lines}\n-----END {kind}{LABEL_END}\n"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Stdio;

    use super::*;

    async fn keygen(file: &Path, options: &[&str]) -> String {
        let options = options.iter().map(|&it| it.to_owned());
        let all: Vec<String> =
            options.chain(["-f".to_owned(), file.display().to_string()]).collect();
        let mut command = scrap_host_os::run::command("ssh-keygen".as_ref(), &all);
        let output = command.stdout(Stdio::piped()).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    const FORMATS: [[&str; 4]; 3] = [
        ["-t", "ed25519", "-C", "kim@laptop"],
        ["-t", "ecdsa", "-m", "PEM"],
        ["-t", "ecdsa", "-m", "PKCS8"],
    ];

    #[tokio::test]
    async fn ssh_reads_a_key_however_it_was_saved() {
        for format in FORMATS {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("key");
            keygen(&file, &[&format[..], &["-N", ""]].concat()).await;
            let (key, public) =
                (std::fs::read_to_string(&file).unwrap(), keygen(&file, &["-y"]).await);
            let texts = [
                key.trim_end().to_owned(),
                key.replace('\n', "\r\n"),
                key.replace('\n', "\r"),
                key.replace('\n', " "),
                key.replace('\n', "\\n"),
                key.replace('\n', " \n\n    "),
                format!("\u{feff}{key}"),
                format!("key of the NAS:\n\"{key}\"\n{public}"),
            ];
            let utf16 =
                format!("\u{feff}{key}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            for (at, saved) in texts.map(String::into_bytes).into_iter().chain([utf16]).enumerate()
            {
                std::fs::write(&file, normalize(&saved).unwrap()).unwrap();
                assert_eq!(keygen(&file, &["-y"]).await, public, "{format:?} {at}");
            }
        }
    }

    #[tokio::test]
    async fn error_names_why_a_key_is_unusable() {
        let mut cases = vec![
            ("PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\n".to_owned(), "PuTTYgen"),
            ("/home/kim/.ssh/id_ed25519".to_owned(), "is not a private key"),
        ];
        for format in FORMATS {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("key");
            keygen(&file, &[&format[..], &["-N", "two words", "-a", "1"]].concat()).await;
            let (key, public) =
                (std::fs::read_to_string(&file).unwrap(), file.with_extension("pub"));
            cases.push((key.chars().take(100).collect(), "only a part"));
            cases.push((key, "has a passphrase"));
            cases.push((keygen(&public, &["-e"]).await, "is a public key"));
            cases.push((std::fs::read_to_string(public).unwrap(), "is a public key"));
        }
        for (secret, expected) in cases {
            let error = normalize(secret.as_bytes()).unwrap_err();
            assert!(error.what.contains(expected), "{secret}: {error}");
        }
    }
}
