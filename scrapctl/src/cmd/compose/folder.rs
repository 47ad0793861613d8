//! Reads the files of a compose project, and decrypts them with `sops`.
//!
//! **Invariant:** a project in a checkout reads no file outside of it, and no variable of the process.
//!
//! **Never:** write a decrypted file to a disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use scrap_archive::mirror::Original;
use scrap_compose::{Entry, Files, Remark};
use serde_json::{Map, Value};

/// No file of a project is read beyond this size. The reader of projects rejects much smaller ones.
const FILE_MAX: u64 = 16 << 20;
/// Up to this size, a read-only path is copied again after each edit. A larger one is probably a library.
const FOLLOWED_MAX: u64 = 256 << 20;

/// A message and its hint.
type Notice = (&'static str, &'static str);
const OUTER_LINK: Notice =
    ("the target of this link is not copied", "if a service needs it, bind it, too");
const ENCRYPTED: Notice = (
    "this file stays encrypted",
    "to decrypt it, mount it by itself, and append `.sops` to its name, but not in the compose file",
);
const HIDES_ENCRYPTED: Notice = (
    "this file hides the one with the suffix `.sops`",
    "move its content into that one, and remove it. For variables: `sops --input-type dotenv --output-type dotenv FILE.sops`",
);

/// The directory of a project on this machine.
#[derive(Clone, Default)]
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    /// Files and variables that take precedence over those of the directory and of the process.
    pub(crate) replaced: BTreeMap<&'static str, Vec<u8>>,
    pub(crate) variables: BTreeMap<&'static str, String>,
    checkout: Option<PathBuf>,
    /// The results of `sops`. A project is read several times, and a hardware key needs a touch for each run.
    decrypted: RefCell<BTreeMap<String, Result<Vec<u8>, String>>>,
    /// The first file for each notice.
    notices: RefCell<BTreeMap<Notice, String>>,
    /// The links through which a file outside of the project was read, and their targets.
    followed_links: RefCell<BTreeMap<PathBuf, PathBuf>>,
}

/// Resolves the links of a path. Returns an error if it leaves `checkout`, which is a path without links.
pub(crate) fn confine(path: &Path, checkout: Option<&Path>) -> io::Result<PathBuf> {
    let Some(checkout) = checkout else { return Ok(path.to_owned()) };
    let resolved = path.starts_with(checkout).then(|| path.canonicalize()).transpose()?;
    let outside = || io::Error::new(ErrorKind::PermissionDenied, "it is outside of the repository");
    resolved.filter(|it| it.starts_with(checkout)).ok_or_else(outside)
}

impl Folder {
    pub(crate) fn is_checkout(&self) -> bool {
        self.checkout.is_some()
    }

    pub(crate) fn new(path: PathBuf, checkout: Option<&Path>) -> Self {
        Self { path, checkout: checkout.map(Path::to_owned), ..Self::default() }
    }

    /// Returns the local path for an existing path of the project. Links below a directory are not checked, so the
    /// caller must not follow them.
    pub(crate) fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let path = confine(&self.path.join(path), self.checkout.as_deref())?;
        path.metadata().map(|_| path)
    }

    /// Returns a link by which a path leaves the project, and its target. The compose file does not show this.
    pub(crate) fn outer_link(&self, path: &str) -> Option<(PathBuf, PathBuf)> {
        let root = self.path.canonicalize().ok().filter(|_| !self.is_checkout())?;
        root.join(path).ancestors().filter(|it| it.is_symlink()).find_map(|link| {
            let parent = link.parent()?.canonicalize().ok()?;
            let target = link.canonicalize().ok().filter(|it| !it.starts_with(&root))?;
            Some((parent.strip_prefix(&root).ok()?.join(link.file_name()?), target))
        })
    }

    /// Returns the names in a directory, without the links that leave both it and the project. A copy keeps them as
    /// links, and their targets must not enter the secret.
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let (mut names, limits) = (Vec::new(), [self.path.canonicalize(), path.canonicalize()]);
        let is_inside = |target: PathBuf| limits.iter().flatten().any(|it| target.starts_with(it));
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if self.is_checkout()
                || !entry.file_type()?.is_symlink()
                || entry.path().canonicalize().is_ok_and(is_inside)
            {
                names.push(entry.file_name().to_string_lossy().into_owned());
            } else {
                self.note(OUTER_LINK, &entry.path().to_string_lossy());
            }
        }
        Ok(names)
    }

    /// Returns an error for each encrypted file that is needed and cannot be used.
    pub(super) fn errors(&self) -> Vec<Remark> {
        let hint = "it needs `sops` and its key in SOPS_AGE_KEY_FILE; \
            undo edits without `sops`, such as CRLF line ends";
        let results = self.decrypted.borrow();
        // On a user's machine, the plain file can be a decrypted copy.
        let is_fatal = |it: &Remark| self.is_checkout() && it.message == HIDES_ENCRYPTED.0;
        results
            .iter()
            .filter_map(|(file, it)| Some(Remark::about(file.clone(), it.as_ref().err()?, hint)))
            .chain(self.notices().into_iter().filter(is_fatal))
            .collect()
    }

    pub(super) fn notices(&self) -> Vec<Remark> {
        let (notices, links) = (self.notices.borrow(), self.followed_links.borrow());
        let links = links.iter().map(|(link, target)| {
            let message = format!("this link reads `{}`, outside of the project", target.display());
            let hint = "remove it unless the services may have that";
            Remark::about(link.display().to_string(), message, hint)
        });
        let notices = notices
            .iter()
            .map(|(&(message, hint), file)| Remark::about(file.clone(), message, hint));
        notices.chain(links).collect()
    }

    fn note(&self, notice: Notice, file: &str) {
        self.notices.borrow_mut().entry(notice).or_insert_with(|| file.to_owned());
    }
}

impl Files for Folder {
    fn read(&self, path: &str) -> io::Result<Entry> {
        if path == "-" && self.checkout.is_none() {
            return Ok(Entry::File { mode: 0o644, content: super::stdin()?.to_vec() });
        }
        if let Some(content) = self.replaced.get(path).cloned() {
            return Ok(Entry::File { mode: 0o600, content });
        }
        let is_missing = self.resolve(path).is_err_and(|it| it.kind() == ErrorKind::NotFound);
        let name = if is_missing { format!("{path}.sops") } else { path.to_owned() };
        let path = self.resolve(&name)?;
        self.followed_links.borrow_mut().extend(self.outer_link(&name));
        let about = path.metadata()?;
        if about.is_dir() {
            return self.list(&path).map(Entry::Folder);
        }
        if !about.is_file() {
            return Err(io::Error::other("it is neither a file nor a folder"));
        }
        let mut content = Vec::new();
        std::fs::File::open(&path)?.take(FILE_MAX).read_to_end(&mut content)?;
        let text = String::from_utf8_lossy(&content);
        let format = sops_format(&text);
        let has_lost_metadata = name.ends_with(".env") && text.contains("=ENC[AES256_GCM,");
        if self.resolve(&format!("{name}.sops")).is_ok() {
            self.note(HIDES_ENCRYPTED, &name);
        }
        if is_missing || format == Some("dotenv") || has_lost_metadata {
            let mut results = self.decrypted.borrow_mut();
            let result = results.entry(name).or_insert_with(|| decrypt(&path, format));
            content = result.clone().map_err(io::Error::other)?;
        } else if format.is_some() && !name.ends_with(".sops") {
            // A service can have its own key.
            self.note(ENCRYPTED, &name);
        }
        Ok(Entry::File { mode: about.permissions().mode() & 0o777, content })
    }

    fn variable(&self, name: &str) -> Option<String> {
        let of_process = || std::env::var(name).ok().filter(|_| self.checkout.is_none());
        self.variables.get(name).cloned().or_else(of_process)
    }

    fn is_secret(&self, path: &str) -> bool {
        let decrypted = self.decrypted.borrow();
        decrypted.contains_key(path) || decrypted.contains_key(&format!("{path}.sops"))
    }

    fn hash(&self, path: &str) -> Option<String> {
        let (path, mut hasher) =
            (self.resolve(path).ok()?.canonicalize().ok()?, blake3::Hasher::new());
        let original = Original { path, name: PathBuf::new(), except: Vec::new() };
        original.write_content(FOLLOWED_MAX, &mut hasher).ok()?;
        Some(format!("{:.24}", hasher.finalize().to_hex()))
    }
}

/// Returns the format of an encrypted file. `sops` itself derives it from the file name, which can have changed.
fn sops_format(text: &str) -> Option<&'static str> {
    let mut keys = text.lines().rev().filter_map(|line| line.rsplit_once("ENC[AES256_GCM,"));
    keys.find_map(|(key, _)| match key.replace([' ', '\t'], "").as_str() {
        "sops_mac=" => Some("dotenv"),
        "mac=" => Some("ini"),
        "mac:" => Some("yaml"),
        key if key.ends_with("\"mac\":\"") => {
            let all: Map<String, Value> = serde_json::from_str(text).ok()?;
            let is_binary = all.len() == 2 && all.get("data").is_some_and(Value::is_string);
            Some(if is_binary { "binary" } else { "json" })
        }
        _ => None,
    })
}

fn decrypt(path: &Path, format: Option<&str>) -> Result<Vec<u8>, String> {
    let format = format.ok_or("cannot decrypt it: it is not in a format of SOPS")?;
    let mut sops = Command::new("sops");
    sops.args(["--decrypt", "--input-type", format, "--output-type", format]).arg(path);
    let output = sops.output().map_err(|error| format!("cannot run `sops`: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(format!("cannot decrypt it: {}", reason.lines().next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_secret_if_it_was_read_through_sops() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a.conf.sops", "b.conf"] {
            std::fs::write(directory.path().join(name), "text").unwrap();
        }
        let folder = Folder::new(directory.path().to_owned(), None);
        folder.decrypted.borrow_mut().insert("a.conf.sops".to_owned(), Ok(b"plain".to_vec()));
        let compose = "services: {a: {image: x, volumes: ['./a.conf:/a:ro', './b.conf:/b:ro']}}";
        std::fs::write(directory.path().join("compose.yaml"), compose).unwrap();
        let project = scrap_compose::translate(&["compose.yaml".to_owned()], "x", &folder, None);
        let files = scrap_compose::source::files(&project.ok().unwrap().source);
        let texts = Vec::from_iter(files.iter().skip(1).map(|it| it.text.as_deref()));
        assert_eq!(texts, [None, Some("text")]);
    }
}
