//! Reads the folders of a backup as restic stores them, with the exact names and the targets of links.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::io::Errno;
use scrap_host_storage::file_tree::{CONTAINER_FILES, FolderEntry, Resolver, spellings};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{EMPTY, Restic, output};
use crate::error::Result;

/// A path that exists in a backup.
pub(crate) struct Resolved {
    /// The spelling of the path that exists.
    pub(crate) path: PathBuf,
    /// The path without links, relative to the root of the grain.
    pub(crate) real: PathBuf,
    /// The id of its tree, if it is a folder.
    tree: Option<String>,
}

/// An entry of a tree.
#[derive(Deserialize)]
struct Node {
    /// The name as a string literal of Go, without the quotes.
    name: String,
    r#type: String,
    #[serde(default)]
    size: u64,
    mtime: Timestamp,
    linktarget: Option<String>,
    /// The target in base64, if it is not text.
    linktarget_raw: Option<String>,
    subtree: Option<String>,
}

impl Node {
    fn target(&self) -> Option<Vec<u8>> {
        let raw = self.linktarget_raw.as_ref().and_then(|raw| STANDARD.decode(raw).ok());
        raw.or_else(|| self.linktarget.clone().map(String::into_bytes))
    }

    fn entry(&self) -> FolderEntry {
        let kind = output::file_kind(&self.r#type);
        let (name, target) = (unquote(&self.name), self.target());
        FolderEntry { name, kind, size: Bytes(self.size), modified: self.mtime, target }
    }
}

impl Restic {
    /// Resolves a path as the grain does.
    pub(crate) async fn resolve(
        &self,
        location: &str,
        path: &str,
        is_container: bool,
    ) -> Result<io::Result<Resolved>> {
        #[derive(Deserialize)]
        struct Snapshot {
            tree: String,
        }
        let mut root = Some(self.cat::<Snapshot>("snapshot", location).await?.tree);
        if let Some(data) = root.take_if(|_| is_container) {
            let mut nodes = self.nodes(&data).await?.into_iter();
            root = nodes.find(|node| node.name == CONTAINER_FILES).and_then(|node| node.subtree);
        }
        for path in spellings(path) {
            match self.resolve_in(root.clone(), &path).await? {
                Err(error) if error.kind() == io::ErrorKind::NotFound => (),
                resolved => return Ok(resolved),
            }
        }
        Ok(Err(Errno::NOENT.into()))
    }

    async fn resolve_in(&self, root: Option<String>, path: &Path) -> Result<io::Result<Resolved>> {
        let mut trees = BTreeMap::from_iter(root.map(|root| (PathBuf::new(), root)));
        let (mut resolver, mut folders) = (Resolver::new(path), BTreeMap::new());
        while let Some((parent, name)) = resolver.advance() {
            if let Some(tree) = trees.get(&parent).filter(|_| !folders.contains_key(&parent)) {
                folders.insert(parent.clone(), self.nodes(tree).await?);
            }
            let mut nodes = folders.get(&parent).into_iter().flatten();
            let Some(node) = nodes.find(|node| unquote(&node.name) == name.as_bytes()) else {
                return Ok(Err(Errno::NOENT.into()));
            };
            trees.extend(node.subtree.clone().map(|tree| (parent.join(name), tree)));
            let step = match node.target() {
                Some(target) => resolver.follow(&target),
                None => resolver.accept(node.subtree.is_some()),
            };
            if let Err(error) = step {
                return Ok(Err(error));
            }
        }
        let real = resolver.finish();
        Ok(Ok(Resolved { path: path.to_owned(), tree: trees.remove(&real), real }))
    }

    /// Lists a folder by name, at most `limit` entries. Also returns whether there are more.
    pub(crate) async fn list_exactly(
        &self,
        location: &str,
        path: &str,
        is_container: bool,
        limit: usize,
    ) -> Result<io::Result<(Vec<FolderEntry>, bool)>> {
        let resolved = self.resolve(location, path, is_container).await?;
        let nodes = match resolved.and_then(|it| Ok(it.tree.ok_or(Errno::NOTDIR)?)) {
            Ok(tree) => self.nodes(&tree).await?,
            Err(error) => return Ok(Err(error)),
        };
        Ok(Ok((nodes.iter().take(limit).map(Node::entry).collect(), nodes.len() > limit)))
    }

    async fn nodes(&self, tree: &str) -> Result<Vec<Node>> {
        #[derive(Deserialize)]
        struct Tree {
            nodes: Option<Vec<Node>>,
        }
        let nodes = self.cat::<Tree>("blob", tree).await?.nodes.into_iter().flatten();
        Ok(nodes.filter(|node| node.name != EMPTY).collect())
    }

    async fn cat<T: DeserializeOwned>(&self, kind: &str, id: &str) -> Result<T> {
        output::parse(&self.program.output(&["cat", kind, "--quiet", "--no-lock", id]).await?)
    }
}

/// Replaces the escape sequences of Go with their bytes.
fn unquote(mut text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some((plain, escaped)) = text.split_once('\\') {
        bytes.extend(plain.as_bytes());
        let (letter, rest) = escaped.split_at_checked(1).unwrap_or_default();
        let length = match letter {
            "x" => 2,
            "u" => 4,
            "U" => 8,
            _ => 0,
        };
        let digits;
        (digits, text) = rest.split_at_checked(length).unwrap_or_default();
        // These letters stand for the bytes from 7 on.
        let control = "abtnvfr".find(letter).and_then(|at| u8::try_from(at + 7).ok());
        match u32::from_str_radix(digits, 16) {
            Ok(byte) if letter == "x" => bytes.extend(u8::try_from(byte)),
            Ok(code) => bytes.extend(String::from_iter(char::from_u32(code)).into_bytes()),
            Err(_) => bytes.extend(control.or(letter.bytes().next())),
        }
    }
    [&bytes, text.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unquoted() {
        assert_eq!(unquote(r#"ä\xff\n\t\\x\"\u00a0."#), b"\xc3\xa4\xff\n\t\\x\"\xc2\xa0.");
    }
}
