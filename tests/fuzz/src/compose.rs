//! Reads compose projects, which users download from strangers.
//!
//! An input begins with `compose.yaml`. A line `==> PATH` begins another file.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use scrap_compose::{Entry, Files, is_compose, translate};
use scrap_schema::strict::Validate as _;

const FIRST: &str = "compose.yaml";

/// Files by path.
struct Folder(BTreeMap<String, Vec<u8>>);

impl Files for Folder {
    fn read(&self, path: &str) -> io::Result<Entry> {
        if let Some(content) = self.0.get(path) {
            return Ok(Entry::File { mode: 0o644, content: content.clone() });
        }
        let below = self.0.keys().filter_map(|it| it.strip_prefix(path)?.strip_prefix('/'));
        let mut names: Vec<_> =
            below.filter_map(|it| it.split('/').next().map(str::to_owned)).collect();
        names.dedup();
        if names.is_empty() { Err(ErrorKind::NotFound.into()) } else { Ok(Entry::Folder(names)) }
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

pub(crate) fn feed(bytes: &[u8]) {
    let _ = is_compose(&String::from_utf8_lossy(bytes));
    let (mut folder, mut path) = (Folder(BTreeMap::new()), FIRST.to_owned());
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        match line.strip_prefix(b"==> ") {
            Some(next) => path = String::from_utf8_lossy(next.trim_ascii()).into_owned(),
            None => folder.0.entry(path.clone()).or_default().extend(line),
        }
    }
    let read = |present| translate(&[FIRST.to_owned()], "project", &folder, present);
    let project = match read(None) {
        Ok(project) => project,
        Err(errors) => {
            assert!(!errors.is_empty() && errors.iter().all(|it| it.hint.is_some()), "{errors:?}");
            return;
        }
    };
    assert_eq!(project.app.validate(), []);
    assert!(serde_json::to_vec(&project.private).is_ok_and(|json| json.len() < 64 << 10));
    for service in project.app.services.values() {
        let check = service.health.iter().flat_map(|it| &it.command);
        let words = service.entrypoint.iter().chain(&service.command).chain(check).flatten();
        for text in words.chain(service.env.values()) {
            assert!(project.private.expand(text).is_ok(), "`{text}` names an unknown variable");
        }
    }
    let again = read(Some(&project.app));
    let is_same = again.is_ok_and(|it| it.app == project.app && it.private == project.private);
    assert!(is_same, "the second `apply` of the project is a change");
}
