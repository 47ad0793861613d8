//! Checks that the modules of a crate form layers. In an import cycle, no module can be understood or tested without
//! all others.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::SourceFile;
use crate::{GROUPS, assert_no_violations, root};

/// Crates whose modules form layers. In the other ones, files of the same backend import each other.
const LAYERED: [&str; 2] = ["scrapd/decide/src/", "scrapd/src/"];
/// Largest number of files that may import each other, such as a module and its parts.
const CYCLE_MAX: usize = 3;

/// The modules that each module imports, by their paths in the crate.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Adds all paths of a `use` tree.
fn expand(prefix: &str, tree: &str, paths: &mut Vec<String>) {
    let tree = tree.trim();
    let Some((head, rest)) = tree.split_once('{') else {
        let path = tree.split_once(" as ").map_or(tree, |(path, _)| path);
        return paths.push(format!("{prefix}{path}"));
    };
    let inner = rest.trim_end().strip_suffix('}').unwrap_or(rest);
    let (mut depth, mut from) = (0, 0);
    for (at, character) in inner.char_indices().chain([(inner.len(), ',')]) {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                let part = inner[from..at].trim();
                if !part.is_empty() {
                    expand(&format!("{prefix}{}", head.trim()), part, paths);
                }
                from = at + 1;
            }
            _ => (),
        }
    }
}

/// Returns the paths in `use` statements, and all other paths. The path in `pub(in …)` is no import.
fn paths(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut rest = String::new();
    let mut from = 0;
    for (at, word) in code.match_indices("use ") {
        let is_word = code[..at].chars().next_back().is_none_or(|it| !it.is_alphanumeric());
        if at < from || !is_word {
            continue;
        }
        let end = code[at..].find(';').map_or(code.len(), |length| at + length);
        expand("", &code[at + word.len()..end], &mut paths);
        rest.push_str(&code[from..at]);
        from = end;
    }
    rest.push_str(&code[from..]);
    let is_path = |it: char| it.is_alphanumeric() || it == '_' || it == ':';
    let rest = rest.replace("pub(in ", "pub_in_");
    let others = rest.split(|it: char| !is_path(it)).filter(|path| path.contains("::"));
    paths.extend(others.map(String::from));
    paths
}

/// Returns the module that a path in `module` leads to, if it is another module of the crate.
fn target(module: &str, path: &str, modules: &BTreeSet<String>) -> Option<String> {
    let mut place: Vec<&str> = module.split("::").filter(|part| !part.is_empty()).collect();
    let mut parts = path.split("::").map(str::trim).peekable();
    match parts.peek() {
        Some(&"crate") => place.clear(),
        Some(&("super" | "self")) => (),
        // Either a module below this one, or another crate.
        Some(first) => {
            let below = place.iter().copied().chain([*first]).collect::<Vec<_>>().join("::");
            modules.get(&below)?;
        }
        None => return None,
    }
    for part in parts {
        match part {
            "crate" | "self" | "" => (),
            "super" => drop(place.pop()),
            part => place.push(part),
        }
    }
    while !place.is_empty() {
        let found = place.join("::");
        if modules.contains(&found) {
            return (found != module).then_some(found);
        }
        place.pop();
    }
    None
}

/// Returns which modules of a crate import which.
fn imports(sources: &[SourceFile], crate_dir: &str) -> Imports {
    let module = |source: &SourceFile| {
        let path = source.path.strip_prefix(crate_dir)?.strip_suffix(".rs")?;
        let is_root = ["lib", "main"].contains(&path);
        (!source.is_test() && !path.starts_with("bin/"))
            .then(|| if is_root { String::new() } else { path.replace('/', "::") })
    };
    let modules: BTreeSet<String> = sources.iter().filter_map(module).collect();
    let mut imports = Imports::new();
    for source in sources {
        let Some(module) = module(source) else { continue };
        let found = paths(source.before_tests(&source.code));
        let found = found.iter().filter_map(|path| target(&module, path, &modules));
        imports.entry(module.clone()).or_default().extend(found);
    }
    imports
}

/// Returns the imports between the top-level modules, each with all of its parts.
fn top_level(imports: &Imports) -> Imports {
    let top = |module: &String| module.split("::").next().unwrap_or_default().to_owned();
    let mut grouped = Imports::new();
    for (module, imported) in imports {
        let others = imported.iter().map(top).filter(|other| *other != top(module));
        grouped.entry(top(module)).or_default().extend(others);
    }
    grouped
}

/// Returns the imports between the parts of a module, by their paths below it.
fn within(imports: &Imports, group: &str) -> Imports {
    let below = |module: &String| Some(module.strip_prefix(group)?.strip_prefix("::")?.to_owned());
    let parts = imports.iter().filter_map(|(module, imported)| Some((below(module)?, imported)));
    parts.map(|(part, imported)| (part, imported.iter().filter_map(below).collect())).collect()
}

/// Returns all modules that a module imports, directly or through others.
fn all_imports(imports: &Imports, from: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut next = vec![from];
    while let Some(module) = next.pop() {
        for import in imports.get(module).into_iter().flatten() {
            if reached.insert(import.clone()) {
                next.push(import);
            }
        }
    }
    reached
}

/// Returns the cycles of more than `limit` modules.
fn cycles(imports: &Imports, limit: usize) -> Vec<String> {
    let all: BTreeMap<&str, BTreeSet<String>> =
        imports.keys().map(|module| (module.as_str(), all_imports(imports, module))).collect();
    let cycle = |(module, reached): (&&str, &BTreeSet<String>)| {
        let back = |other: &&String| all.get(other.as_str()).is_some_and(|it| it.contains(*module));
        reached.iter().filter(back).cloned().collect::<Vec<String>>()
    };
    let cycles: BTreeSet<Vec<String>> = all.iter().map(cycle).collect();
    let long = cycles.into_iter().filter(|cycle| cycle.len() > limit);
    long.map(|cycle| format!("these modules import each other: {}", cycle.join(", "))).collect()
}

#[test]
fn modules_form_layers() {
    let source = |name: &str, text: &str| SourceFile::new(&format!("x/{name}.rs"), text);
    let ring = |last: &str| {
        let sources = [
            source("lib", "mod a; mod b; mod c; mod d;"),
            source("a", "use crate::{b::{B, C as D}, e};"),
            source("b", "fn f(_: super::c::C) {}"),
            source("c", "use std::fmt; use super::d::*;"),
            source("d", last),
        ];
        cycles(&imports(&sources, "x/"), CYCLE_MAX)
    };
    assert_eq!(ring("use crate::a::A;"), ["these modules import each other: a, b, c, d"]);
    assert_eq!(ring("use crate::c::A;"), [""; 0]);
    assert_eq!(ring("#[cfg(test)]\nmod tests {\nuse crate::a::A;\n}"), [""; 0]);
    let sources = SourceFile::all(&root());
    let found = LAYERED.map(|crate_dir| cycles(&imports(&sources, crate_dir), CYCLE_MAX));
    assert_no_violations(found.concat());
}

#[test]
fn top_level_modules_have_no_cycle() {
    let source = |name: &str, text: &str| SourceFile::new(&format!("x/{name}.rs"), text);
    let sources = [
        source("a", "mod part; fn f() { part::g() }"),
        source("a/part", "use crate::b::part::B;"),
        source("b", "use crate::a::A;"),
        source("b/part", "pub(in crate::b) struct B;"),
    ];
    let files = imports(&sources, "x/");
    assert_eq!(files["a"], ["a::part".to_owned()].into());
    assert_eq!(cycles(&files, 1), [""; 0]);
    assert_eq!(cycles(&top_level(&files), 1), ["these modules import each other: a, b"]);
    let sources = SourceFile::all(&root());
    let found = LAYERED.map(|crate_dir| cycles(&top_level(&imports(&sources, crate_dir)), 1));
    assert_no_violations(found.concat());
    let decide = imports(&sources, "scrapd/decide/src/");
    for group in GROUPS {
        let parts = top_level(&within(&decide, group));
        assert!(parts.len() > 1, "{group}");
        assert_no_violations(cycles(&parts, 1));
    }
}
