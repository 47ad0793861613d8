//! Reads the files of a project and merges them to one tree.
//!
//! **Invariant:** in the tree, variables are replaced, `include` and `extends` are resolved, and the keys of
//! [`MAPPINGS`] and [`LISTS`] have one form.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::mem;

use scrap_schema::api::FileRole;
use scrap_schema::id::Name;
use scrap_schema::strict::{SAVE_AS_UTF8, decode_text};

use crate::text::{Gap, interpolate};
use crate::yaml::{self, Merge, Node, Source, TOO_LARGE, Value, spend};
use crate::{Entry, Reader};

const FILE_BYTES_MAX: usize = 1 << 20;
/// Limit of a chain of `include` or `extends`.
const CHAIN_MAX: usize = 8;
const DEFAULT_NAMES: [&str; 4] =
    ["compose.yml", "compose.yaml", "docker-compose.yml", "docker-compose.yaml"];
/// Keys of a service whose list stands for a mapping.
const MAPPINGS: [&str; 6] =
    ["depends_on", "environment", "extra_hosts", "labels", "networks", "sysctls"];
/// Keys of a service whose single value stands for a list.
const LISTS: [&str; 3] = ["dns", "env_file", "tmpfs"];
pub(crate) const NO_COMPOSE_FILE: &str = "`COMPOSE_FILE` has no effect";
const SPLIT_UP: &str = "use fewer aliases, and no circle of `include` or `extends`";

/// Returns a path that starts at a folder, without `.` and with `..` only at its beginning.
pub(crate) fn join(folder: &str, path: &str) -> String {
    let start = if path.starts_with('/') || folder.is_empty() { path } else { folder };
    let (is_absolute, folder) =
        (start.starts_with('/'), if path.starts_with('/') { "" } else { folder });
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')) {
        match part {
            "" | "." => (),
            ".." if is_absolute || parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    match (is_absolute, parts.join("/")) {
        (true, path) => format!("/{path}"),
        (false, path) if path.is_empty() => ".".to_owned(),
        (false, path) => path,
    }
}

impl Reader<'_> {
    /// Returns the name and the tree of the project.
    pub(crate) fn load(&mut self, names: &[String], folder_name: &str) -> Option<(Name, Node)> {
        let whole = |name: &str| Node::at(&Source::new(name, ""), 0);
        let mut root = whole(names.first().map_or("compose.yaml", String::as_str));
        self.add_variables(&whole(".env"), &[".env".to_owned()]);
        if self.state.variables.contains_key("COMPOSE_FILE") {
            self.note(&whole(".env"), NO_COMPOSE_FILE, "name each file with `-f`");
        }
        let mut documents = Vec::new();
        for name in names.iter().cloned().chain(self.override_file(names)) {
            if !names.contains(&name) {
                self.note(&whole(&name), "this file is merged into the project", "");
            }
            documents.extend(self.documents(&whole(&name), &name, ""));
            self.source.get_mut().compose_files.push(join("", &name));
        }
        let mut written = documents.iter().rev().find_map(|it| it.get("name")).cloned();
        written.iter_mut().for_each(|node| self.interpolate(node));
        let name = self.variable("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty());
        let name = name.or_else(|| self.scalar(written.as_ref()?));
        let name = name.as_deref().unwrap_or(folder_name).to_lowercase();
        let in_docker =
            name.replace(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it), "");
        self.state.variables.insert("COMPOSE_PROJECT_NAME".to_owned(), in_docker);
        for document in documents {
            let document = self.resolve(document, 0);
            merge(&mut root, document, "");
        }
        let dashed = name.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let short: String = dashed.trim_matches('-').chars().take(63).collect();
        let parsed = short.trim_end_matches('-').parse().ok();
        if parsed.is_none() {
            let message = format!("`{name}` cannot be the name of a grain");
            self.refuse(&root, &message, "add a line such as `name: photos`");
        }
        Some((parsed?, root))
    }

    fn override_file(&self, names: &[String]) -> Option<String> {
        let [name] = names else { return None };
        let file = name.rsplit('/').next().filter(|file| DEFAULT_NAMES.contains(file))?;
        let folder = name.strip_suffix(file)?;
        let paths = DEFAULT_NAMES.map(|it| folder.to_owned() + &it.replace('.', ".override."));
        paths.into_iter().find(|path| self.exists(path))
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        !self.files.read(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// Adds the variables of those files that exist. Variables that are set keep their values.
    fn add_variables(&mut self, at: &Node, paths: &[String]) {
        let mut values = BTreeMap::new();
        for path in paths {
            // Python's virtual environments are often folders with the name `.env`.
            if self.exists(path)
                && !matches!(self.files.read(path), Ok(Entry::Folder(_)))
                && let Some(text) = self.read_text(at, path, FileRole::Variables)
            {
                self.dotenv((path, &text), false, &mut values);
            }
        }
        values.append(&mut self.state.variables);
        self.state.variables = values;
    }

    pub(crate) fn read_text(&mut self, at: &Node, path: &str, role: FileRole) -> Option<String> {
        let reason = match self.files.read(path) {
            Ok(Entry::File { content, .. }) if content.len() > FILE_BYTES_MAX => {
                let message = format!(
                    "`{path}` is too large: the limit for compose files and files of variables is 1 MiB"
                );
                self.refuse(at, &message, "move large content to a file that a service mounts");
                return None;
            }
            Ok(Entry::File { content, .. }) => {
                // The minimum limits the number of files.
                if spend(&mut self.budget, content.len().max(4096)).is_none() {
                    self.refuse(at, TOO_LARGE, SPLIT_UP);
                    return None;
                }
                self.record(path, role, 0, &content);
                let source = Source::new(path, "");
                let decoded = decode_text(&content).map_err(|error| {
                    self.refuse(&Node::at(&source, error.line), &error.to_string(), SAVE_AS_UTF8);
                });
                return decoded.ok();
            }
            Ok(Entry::Folder(_)) => "it is a folder".to_owned(),
            Err(error) => error.to_string(),
        };
        self.invalid(at, &format!("cannot read `{path}`: {reason}"), "check the path and the file");
        None
    }

    fn documents(&mut self, at: &Node, path: &str, folder: &str) -> Vec<Node> {
        let Some(text) = self.read_text(at, path, FileRole::Compose) else { return Vec::new() };
        let source = Source::new(path, folder);
        yaml::parse(&text, &source, &mut self.budget).unwrap_or_else(|(line, message)| {
            let hint = match message.as_str() {
                TOO_LARGE => SPLIT_UP,
                _ if text.contains('\u{a0}') => {
                    "replace the no-break spaces (U+00A0) of the file, which look like spaces"
                }
                _ => "check the indentation and the quotes in this line and above it",
            };
            self.refuse(&Node::at(&source, line), &format!("invalid YAML: {message}"), hint);
            Vec::new()
        })
    }

    /// Replaces the variables of a document, and gives the keys of its services one form.
    fn prepare(&mut self, document: &mut Node) {
        self.expect_map(document);
        let Some(top) = document.map_mut() else { return };
        top.retain(|key, _| !key.starts_with("x-") || key == "x-scrap");
        top.values_mut().for_each(|node| self.interpolate(node));
        let services = top.get_mut("services").and_then(Node::map_mut).into_iter().flatten();
        for (key, node) in services.filter_map(|(_, service)| service.map_mut()).flatten() {
            match &mut node.value {
                Value::List(items) if MAPPINGS.contains(&key.as_str()) => {
                    let pairs = mem::take(items).into_iter().filter_map(|it| self.pair(it, key));
                    node.value = Value::Map(pairs.collect());
                }
                Value::Scalar(_) if LISTS.contains(&key.as_str()) => {
                    node.value = Value::List(vec![node.clone()]);
                }
                _ => (),
            }
        }
    }

    fn pair(&mut self, item: Node, key: &str) -> Option<(String, Node)> {
        let text = self.text(&item).filter(|text| text.len() > 0)?;
        let has_colon = key == "extra_hosts" && !text.plain().contains('=');
        let (name, value) = text.split_once(if has_colon { ':' } else { '=' });
        Some((name, Node { value: value.map_or(Value::Null, Value::Scalar), ..item }))
    }

    fn interpolate(&mut self, node: &mut Node) {
        let template = match &mut node.value {
            Value::Null => return,
            Value::List(items) => return items.iter_mut().for_each(|it| self.interpolate(it)),
            Value::Map(map) => return map.values_mut().for_each(|it| self.interpolate(it)),
            Value::Scalar(text) => text.plain(),
        };
        let mut budget = self.budget;
        let result = interpolate(&template, &|name| self.variable(name), &mut budget);
        self.budget = budget;
        match result {
            Ok((text, gaps)) => {
                gaps.iter().for_each(|gap| self.report_gap(node, gap));
                node.gap = gaps.into_iter().max_by_key(|gap| gap.required.is_some());
                node.value = Value::Scalar(text);
            }
            Err(error) => self.refuse(node, error, "write `${NAME}`, or `$$` for a dollar sign"),
        }
    }

    pub(crate) fn report_gap(&mut self, at: &Node, gap: &Gap) {
        let Some(reason) = &gap.required else {
            let message = "these variables are not set, and count as empty";
            return self.note_item(at, message, &gap.name, "set them in `.env`");
        };
        let colon = if reason.is_empty() { "" } else { ": " };
        let message = format!("the variable `{}` needs a value{colon}{reason}", gap.name);
        self.state.missing.add(at, "", &message, "set it in `.env`");
    }

    /// Returns a document with what it includes and extends.
    fn resolve(&mut self, mut document: Node, depth: usize) -> Node {
        self.prepare(&mut document);
        let mut root = Node::at(&document.source, 0);
        for item in self.items(&document, "include") {
            // Each included project gets a copy of the variables.
            let bytes = self.state.variables.iter().map(|(name, value)| name.len() + value.len());
            if depth < CHAIN_MAX && spend(&mut self.budget, bytes.sum()).is_some() {
                self.include(item, &mut root, depth + 1);
            } else {
                self.refuse(item, TOO_LARGE, SPLIT_UP);
                break;
            }
        }
        let services = document.get("services").into_iter().flat_map(Node::entries);
        let extending = services.filter(|(_, service)| service.get("extends").is_some());
        let extended: Vec<_> = extending
            .filter_map(|(name, it)| Some((name.to_owned(), self.extend(&document, it, 0)?)))
            .collect();
        if let Some(map) = document.map_mut().and_then(|top| top.get_mut("services")?.map_mut()) {
            map.extend(extended);
        }
        merge(&mut root, document, "");
        root
    }

    fn include(&mut self, item: &Node, root: &mut Node, depth: usize) {
        let (paths, mut env_files, mut folder);
        if item.is_map() {
            self.check_keys(item, "path env_file project_directory");
            (paths, env_files) = (self.paths(item.get("path")), self.paths(item.get("env_file")));
            folder = self.paths(item.get("project_directory")).pop();
        } else {
            (paths, env_files, folder) = (self.paths(Some(item)), Vec::new(), None);
        }
        folder = folder.or_else(|| Some(join(paths.first()?, "..")));
        let Some(folder) = folder else {
            return self.invalid(item, "`include` names no file", "add `path`");
        };
        for path in &env_files {
            self.require(item, path);
        }
        if env_files.is_empty() {
            env_files.push(join(&folder, ".env"));
        }
        let outer = self.state.variables.clone();
        self.add_variables(item, &env_files);
        self.state.included.extend(paths.iter().cloned());
        for path in paths {
            for document in self.documents(item, &path, &folder) {
                merge(root, self.resolve(document, depth), "");
            }
        }
        self.state.variables = outer;
    }

    /// Returns the paths of a value or of a list.
    fn paths(&mut self, node: Option<&Node>) -> Vec<String> {
        let nodes = node.map_or(&[][..], |node| match &node.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(node),
        });
        nodes.iter().filter_map(|node| self.path(node)).collect()
    }

    /// Returns a service of a document, merged into the service that it extends.
    fn extend(&mut self, document: &Node, service: &Node, depth: usize) -> Option<Node> {
        let Some(own) = service.copy(0, &mut self.budget).filter(|_| depth <= CHAIN_MAX) else {
            self.refuse(service, TOO_LARGE, SPLIT_UP);
            return None;
        };
        let Some(link) = service.get("extends") else { return Some(own) };
        let (mut other, mut name) = (None, link);
        if link.is_map() {
            self.check_keys(link, "file service");
            name = link.get("service").unwrap_or(link);
            if let Some(path) = link.get("file").and_then(|file| self.path(file)) {
                let mut document = self.documents(link, &path, &join(&path, "..")).pop()?;
                self.prepare(&mut document);
                other = Some(document);
            }
        }
        let (name, document) =
            (self.scalar(name).unwrap_or_default(), other.as_ref().unwrap_or(document));
        let base = self.declared(document, "services", &name, link)?;
        let mut merged = self.extend(document, base, depth + 1)?;
        merge(&mut merged, own, "");
        Some(Node {
            source: service.source.clone(),
            line: service.line,
            merge: service.merge,
            ..merged
        })
    }
}

/// Merges the value of a later file into that of an earlier one. Lists are appended, and the translation lets the last
/// of several entries for the same target win.
fn merge(base: &mut Node, later: Node, key: &str) {
    let is_command = ["command", "entrypoint", "test"].contains(&key);
    let combines = later.merge == Merge::Combine;
    match (&mut base.value, later.value) {
        (Value::Map(map), Value::Map(entries)) if combines => {
            for (key, node) in entries {
                match map.get_mut(&key) {
                    Some(earlier) => merge(earlier, node, &key),
                    None => drop(map.insert(key, node)),
                }
            }
        }
        (Value::List(list), Value::List(items)) if combines && !is_command => list.extend(items),
        (Value::Map(_), Value::Null) if combines => (),
        (Value::List(_), Value::Null) if combines && !is_command => (),
        (_, value) => *base = Node { value, ..later },
    }
}
