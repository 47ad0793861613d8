//! Reads the files in which Traefik stores its ACME accounts and certificates, and chooses the one for an ACME server.
//!
//! **Invariant:** no file gets certificates of two servers. Traefik would keep those of the first one until they end.

use std::io::Cursor;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Url;
use scrap_host::storage::file_tree::FileTree;
use serde_json::Value;

/// The default of Traefik.
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Enough for a thousand certificates.
const BYTES_MAX: usize = 8 << 20;

/// The file of one resolver.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CertificateStore {
    pub(super) file: String,
    /// The shortest validity of its certificates, in hours.
    pub(super) hours: Option<i64>,
}

/// Reads a file below the volumes of a grain, or its last complete version. Blocks.
pub(super) fn read(tree: &FileTree, file: &str) -> Option<Value> {
    ["", ".good"].into_iter().find_map(|ending| {
        let mut buffer = Cursor::new(vec![0; BYTES_MAX].into_boxed_slice());
        tree.find(&format!("/volumes/{file}{ending}")).ok()?.write_to(&mut buffer).ok()?;
        serde_json::from_slice(buffer.get_ref().get(..buffer.position().try_into().ok()?)?).ok()
    })
}

impl CertificateStore {
    /// Chooses the file for a server. The first server keeps the name that earlier versions use.
    pub(super) fn choose(
        resolver: &str,
        server: Option<&str>,
        read: impl Fn(&str) -> Option<Value>,
    ) -> Self {
        let (server, mut file) = (server.unwrap_or(LETS_ENCRYPT), format!("{resolver}.json"));
        let origin = |url: &str| Url::parse(url).ok().map(|it| it.origin());
        let mut stored = read(&file).unwrap_or_default();
        let account = stored[resolver]["Account"]["Registration"]["uri"].as_str();
        if account.is_some_and(|it| origin(it) != origin(server)) {
            file = format!("{resolver}-{:.12}.json", blake3::hash(server.as_bytes()).to_hex());
            stored = read(&file).unwrap_or_default();
        }
        let certificates = stored[resolver]["Certificates"].as_array().into_iter().flatten();
        Self { file, hours: certificates.filter_map(validity_hours).min() }
    }
}

fn validity_hours(entry: &Value) -> Option<i64> {
    let chain = BASE64_STANDARD.decode(entry["certificate"].as_str()?).ok()?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&chain).ok()?;
    let validity = pem.parse_x509().ok()?.validity().clone();
    Some((validity.not_after.timestamp() - validity.not_before.timestamp()) / 3600)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_server_of_its_account_gets_the_first_file() {
        let mut day = rcgen::CertificateParams::default();
        day.not_after = day.not_before + time::Duration::DAY;
        let pem = day.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let stored = json!({"http": {"Account": {"Registration": {"uri": "https://ca.lan/account/1"}},
            "Certificates": [{"certificate": BASE64_STANDARD.encode(pem)}, {"certificate": "?"}]}});
        let data = tempfile::tempdir().unwrap();
        let tree = FileTree::open(data.path(), false).unwrap();
        let choose = |server| CertificateStore::choose("http", server, |it| read(&tree, it));
        let first = |hours| CertificateStore { file: "http.json".to_owned(), hours };
        assert_eq!(choose(None), first(None));
        std::fs::create_dir(data.path().join("volumes")).unwrap();
        std::fs::write(data.path().join("volumes/http.json"), "{\"ht").unwrap();
        std::fs::write(data.path().join("volumes/http.json.good"), stored.to_string()).unwrap();
        assert_eq!(choose(Some("https://ca.lan/directory")), first(Some(24)));
        let (public, other) = (choose(None), choose(Some("https://ca.lan:9000/directory")));
        assert!(public.file.starts_with("http-") && other.file.starts_with("http-"));
        assert!(public.file != other.file && public.hours.is_none());
    }
}
