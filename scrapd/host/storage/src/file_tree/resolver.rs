//! Resolves the links of a path as the kernel does, for callers that look up each name themselves.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// Maximum number of symbolic links in one path, as on Linux.
const LINKS_MAX: u32 = 40;

/// A path that is partly resolved. After each [`Self::advance`], the caller has to follow or to accept the name.
#[derive(Default)]
pub struct Resolver {
    /// The remaining names, the next one last.
    todo: Vec<OsString>,
    /// The resolved part, relative to the root.
    done: PathBuf,
    links: u32,
}

impl Resolver {
    pub fn new(path: &Path) -> Self {
        let mut resolver = Self::default();
        resolver.push(path.as_os_str().as_bytes());
        resolver
    }

    fn push(&mut self, path: &[u8]) {
        let names = path.rsplit(|byte| *byte == b'/');
        self.todo.extend(names.map(|name| OsStr::from_bytes(name).to_owned()));
    }

    /// Returns the next name to look up, after its folder.
    pub fn advance(&mut self) -> Option<(PathBuf, OsString)> {
        loop {
            let name = self.todo.pop()?;
            if name == ".." {
                self.done.pop();
            } else if name != "." && !name.is_empty() {
                let parent = self.done.clone();
                self.done.push(&name);
                return Some((parent, name));
            }
        }
    }

    /// Replaces the name with the target of its link.
    pub fn follow(&mut self, target: &[u8]) -> io::Result<()> {
        self.links += 1;
        self.done.pop();
        if target.starts_with(b"/") {
            self.done.clear();
        }
        self.push(target);
        if self.links > LINKS_MAX { Err(Errno::LOOP.into()) } else { Ok(()) }
    }

    /// Keeps the name, which is no link.
    pub fn accept(&self, is_folder: bool) -> io::Result<()> {
        if is_folder || self.todo.is_empty() { Ok(()) } else { Err(Errno::NOTDIR.into()) }
    }

    pub fn finish(self) -> PathBuf {
        self.done
    }
}

/// Returns the paths that a text can mean: itself, and then the path that a list shows in this way, with `\xNN` for
/// bytes that are not printable.
pub fn spellings(text: &str) -> Vec<PathBuf> {
    let mut parts = text.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let split = part.split_at_checked(2);
        match split.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest))) {
            Some((byte, rest)) if !b"/\0".contains(&byte) => {
                bytes.extend([&[byte], rest.as_bytes()].concat())
            }
            Some(_) | None => bytes.extend([b"\\x", part.as_bytes()].concat()),
        }
    }
    let decoded = (bytes != text.as_bytes()).then(|| OsString::from_vec(bytes).into());
    [text.into()].into_iter().chain(decoded).collect()
}
