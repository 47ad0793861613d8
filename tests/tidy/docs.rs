//! Checks documents, scenarios and expected outputs: they are complete and used, and refer to nothing outside of the
//! repository. Also checks that module comments state an invariant.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::source::files;
use crate::{GROUPS, assert_no_violations, root};

/// Files of a scenario. All of them must exist, and no others.
const SCENARIO: [&str; 4] = ["README", "expect.log", "script", "world.toml"];
/// Folders of expected outputs.
const GOLDENS: [&str; 4] = ["golden", "goldens", "malformed", "wellformed"];
/// Folders of the libraries whose root and top-level modules each state an invariant.
const LIBRARIES: [&str; 7] = [
    "schema/compose/src",
    "schema/src",
    "scrapd/decide/src",
    "scrapd/host/os/src",
    "scrapd/host/runtime/src",
    "scrapd/host/storage/src",
    "scrapd/src",
];
/// Roots of the other packages, which each state an invariant.
const OTHER_PACKAGES: [&str; 11] = [
    "schema/archive/src/lib.rs",
    "schema/wire/src/lib.rs",
    "scrapctl/src/main.rs",
    "scrapd/demo/src/main.rs",
    "scrapd/host/app/src/lib.rs",
    "scrapd/host/backup/src/lib.rs",
    "scrapd/host/image/src/lib.rs",
    "scrapd/host/net/src/lib.rs",
    "scrapd/host/src/lib.rs",
    "tests/fuzz/src/lib.rs",
    "tests/harness/lib.rs",
];
/// Modules that have no invariant of their own.
const WITHOUT_INVARIANT: &[&str] = &[
    "schema/src/egress.rs",
    "scrapd/host/os/src/forward.rs",
    "scrapd/host/os/src/ids.rs",
    "scrapd/host/os/src/machine.rs",
    "scrapd/host/os/src/shutdown.rs",
    "scrapd/host/os/src/users.rs",
    "scrapd/host/runtime/src/any.rs",
    "scrapd/host/runtime/src/error.rs",
    "scrapd/host/runtime/src/terminal.rs",
    "scrapd/host/storage/src/any.rs",
    "scrapd/src/cli.rs",
    "scrapd/src/local.rs",
];

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Returns the modules that the `lib.rs` of a crate declares, except those for tests.
fn modules(library: &str) -> Vec<String> {
    let mut for_tests = false;
    let mut found = Vec::new();
    for line in library.lines() {
        let bare = line.trim_start_matches("pub ").trim_start_matches("pub(crate) ");
        let name = bare.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(';'));
        found.extend(name.filter(|_| !for_tests).map(ToOwned::to_owned));
        for_tests = line == "#[cfg(test)]";
    }
    found
}

/// Returns whether a paragraph of the comment at the top of a source begins with `**Invariant:**`.
fn has_invariant(source: &str) -> bool {
    let comment: Vec<&str> = source.lines().take_while(|line| line.starts_with("//!")).collect();
    comment.join("\n").contains("\n//!\n//! **Invariant:** ")
}

/// Returns a violation if a source has no invariant, or if it has one although it is listed as an exception.
fn check_invariant(path: &str, source: &str) -> Option<String> {
    match (has_invariant(source), WITHOUT_INVARIANT.contains(&path)) {
        (false, false) => Some(format!("{path}: the module comment has no `**Invariant:**`")),
        (true, true) => Some(format!("{path}: has an invariant, but is in `WITHOUT_INVARIANT`")),
        (true, false) | (false, true) => None,
    }
}

#[test]
fn every_module_comment_states_an_invariant() {
    let valid = "//! Text.\n//!\n//! **Invariant:** no x.\n";
    assert_eq!(check_invariant("a.rs", valid), None);
    assert!(check_invariant(WITHOUT_INVARIANT[0], valid).is_some());
    for wrong in [
        "//! Text.\n",
        "//! Text.\n//! **Invariant:** no x.\n",
        "//! Text.\nmod a {\n//!\n//! **Invariant:** no x.\n}\n",
    ] {
        assert!(check_invariant("a.rs", wrong).is_some(), "{wrong}");
    }
    let mut paths: Vec<String> = OTHER_PACKAGES.map(ToOwned::to_owned).into();
    for folder in LIBRARIES {
        let library = format!("{folder}/lib.rs");
        let found = modules(&read(&library));
        assert!(found.len() > 5, "{library}");
        paths.push(library);
        paths.extend(found.iter().map(|module| format!("{folder}/{module}.rs")));
    }
    for folder in GROUPS.map(|group| format!("scrapd/decide/src/{group}")) {
        let found = modules(&read(&format!("{folder}.rs")));
        paths.extend(found.iter().map(|module| format!("{folder}/{module}.rs")));
    }
    for &exception in WITHOUT_INVARIANT {
        assert!(paths.iter().any(|path| path == exception), "{exception} is not a module");
    }
    let found = paths.iter().filter_map(|path| check_invariant(path, &read(path)));
    assert_no_violations(found.collect());
}

fn incomplete_scenarios(paths: &[String]) -> Vec<String> {
    let mut scenarios: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for path in paths {
        if let Some((name, file)) =
            path.strip_prefix("tests/simulation/scenarios/").and_then(|rest| rest.split_once('/'))
        {
            scenarios.entry(name).or_default().push(file);
        }
    }
    let wrong = scenarios.iter().filter(|(_, files)| files.as_slice() != SCENARIO);
    wrong.map(|(name, files)| format!("scenario {name} has {files:?}, not {SCENARIO:?}")).collect()
}

#[test]
fn every_scenario_has_all_its_files() {
    let paths = |names: &[&str]| {
        names.iter().map(|name| format!("tests/simulation/scenarios/a/{name}")).collect::<Vec<_>>()
    };
    assert_eq!(incomplete_scenarios(&paths(&SCENARIO)).len(), 0);
    assert_eq!(incomplete_scenarios(&paths(&SCENARIO[1..])).len(), 1);
    let all = files(&root());
    assert!(all.iter().any(|path| path.ends_with("/expect.log")));
    assert_no_violations(incomplete_scenarios(&all));
}

/// Returns the tests that are named in the last column of a table but do not exist. A test is a folder of a scenario,
/// or a function.
fn missing_tests(table: &str, scenarios: &BTreeSet<&str>, sources: &str) -> Vec<String> {
    let rows = table.lines().filter(|line| line.starts_with('|') && line.contains('`'));
    let mut missing = Vec::new();
    for row in rows {
        let last = row.trim_end_matches('|').rsplit('|').next().unwrap_or_default();
        let names: Vec<&str> = last.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            missing.push(format!("no test: {row}"));
        }
        for name in names {
            let is_there = match name.contains('-') {
                true => scenarios.contains(name),
                false => sources.contains(&format!("fn {name}")),
            };
            if !is_there {
                missing.push(format!("test `{name}` does not exist: {row}"));
            }
        }
    }
    missing
}

#[test]
fn every_row_of_the_crash_tables_has_its_tests() {
    let one = BTreeSet::from(["a-b"]);
    assert_eq!(missing_tests("| x | `a-b`, `c_d` |", &one, "async fn c_d() {"), [""; 0]);
    for wrong in ["| x | `a-c` |", "| x | `c_e` |", "| `x` | none |"] {
        assert_eq!(missing_tests(wrong, &one, "fn c_d()").len(), 1, "{wrong}");
    }
    let all = files(&root());
    let scenarios = all.iter().filter_map(|path| path.strip_prefix("tests/simulation/scenarios/"));
    let scenarios: BTreeSet<&str> =
        scenarios.filter_map(|path| path.split_once('/').map(|(name, _)| name)).collect();
    let sources = all.iter().filter(|path| path.ends_with(".rs"));
    let sources: String = sources.map(|path| read(path)).collect();
    let table = read("tests/simulation/README.md");
    assert!(table.lines().filter(|line| line.starts_with('|')).count() > 40);
    assert_no_violations(missing_tests(&table, &scenarios, &sources));
}

/// Returns the words of the sources that can name a file or a folder: with the quotation mark or slash beside them.
fn path_words(sources: &str) -> HashSet<&str> {
    let is_part = |char: char| char.is_ascii_alphanumeric() || "_-.".contains(char);
    let mut words = HashSet::new();
    let mut rest = sources.match_indices(is_part).map(|(at, _)| at).peekable();
    while let Some(start) = rest.next() {
        let mut end = start + 1;
        while rest.next_if_eq(&end).is_some() {
            end += 1;
        }
        if sources[end..].starts_with(['"', '/']) {
            words.insert(&sources[start..=end]);
        }
        if sources[..start].ends_with('/') {
            words.insert(&sources[start - 1..end]);
        }
    }
    words
}

/// Returns the expected outputs that no source names, neither by their file name nor by their folder.
fn unused_goldens(paths: &[String], sources: &str) -> Vec<String> {
    let words = path_words(sources);
    let golden = |path: &&String| path.split('/').any(|part| GOLDENS.contains(&part));
    let used = |path: &&String| {
        let mut parts = path.rsplit('/');
        let (name, folder) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let stem = name.split('.').next().unwrap_or_default();
        let names = [
            format!("{name}\""),
            format!("{stem}\""),
            format!("{folder}\""),
            format!("/{name}"),
            format!("{folder}/"),
        ];
        names.iter().any(|name| words.contains(name.as_str()))
    };
    let unused = paths.iter().filter(golden).filter(|path| !used(path));
    unused.map(|path| format!("{path}: no test reads it")).collect()
}

#[test]
fn every_golden_is_used() {
    let one = ["schema/tests/golden/old.json".to_owned()];
    assert_eq!(unused_goldens(&one, "expect_file![\"golden_/new.json\"]").len(), 1);
    assert_eq!(unused_goldens(&one, "include_str!(\"golden/old.json\")").len(), 0);
    let all = files(&root());
    let sources =
        all.iter().filter(|path| path.ends_with(".rs") && !path.starts_with("tests/tidy/"));
    let sources: String = sources.map(|path| read(path)).collect();
    assert_no_violations(unused_goldens(&all, &sources));
}

/// Returns the decisions whose number is not unique, or differs between file name and title. Numbers may be left out.
fn misnumbered(decisions: &[(String, String)]) -> Vec<String> {
    let mut found = Vec::new();
    let mut numbers = BTreeSet::new();
    for (name, text) in decisions {
        let number = name.split('-').next().unwrap_or_default();
        if number.len() != 4 || number.parse::<u32>().is_err() || !numbers.insert(number) {
            found.push(format!(
                "docs/decisions/{name} should begin with a unique number of four digits"
            ));
        } else if !text.starts_with(&format!("# {number} ")) {
            found.push(format!("docs/decisions/{name} should begin with `# {number} `"));
        }
    }
    found
}

#[test]
fn every_decision_is_numbered_once() {
    let decision = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    assert_eq!(
        misnumbered(&[decision("0001-a.md", "# 0001 A"), decision("0001-b.md", "# 0001 B")]).len(),
        1
    );
    assert_eq!(misnumbered(&[decision("0001-a.md", "# A")]).len(), 1);
    let all = files(&root());
    let is_note =
        |path: &&String| path.starts_with("docs/decisions/") && !path.ends_with("/README.md");
    let paths = all.iter().filter(is_note);
    let decisions: Vec<_> = paths
        .map(|path| (path.trim_start_matches("docs/decisions/").to_owned(), read(path)))
        .collect();
    assert!(!decisions.is_empty());
    assert_no_violations(misnumbered(&decisions));
}

/// Returns the relative links of a document that have no target.
fn dead_links(path: &str, text: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let links =
        text.split("](").skip(1).filter_map(|rest| rest.split_once(')').map(|(link, _)| link));
    let ours = links.filter(|link| !link.contains("://") && !link.starts_with('#'));
    let files = ours.map(|link| link.split('#').next().unwrap_or_default());
    let dead = files.filter(|link| !exists(&format!("{folder}/{link}")));
    dead.map(|link| format!("{path}: the target of the link `{link}` does not exist")).collect()
}

#[test]
fn every_link_has_a_target() {
    assert_eq!(dead_links("docs/a.md", "[b](b.md) [c](https://c) [d](#d)", |_| false).len(), 1);
    let documents = files(&root()).into_iter().filter(|path| path.ends_with(".md"));
    assert_no_violations(
        documents
            .flat_map(|path| {
                dead_links(&path, &read(&path), |link| {
                    root().join(link.trim_start_matches('/')).exists()
                })
            })
            .collect(),
    );
}

/// Returns references to documents that are not in the repository: a section sign, and codes such as an `R`, a hyphen,
/// a letter and a number, or an `I` and a number. Reasons for decisions belong into `docs/decisions/`.
fn foreign_references(path: &str, text: &str) -> Vec<String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_code = |word: &&str| {
        let rule = word.strip_prefix("R-").and_then(|rest| {
            rest.strip_prefix(|first: char| first.is_ascii_uppercase()).map(is_number)
        });
        rule.unwrap_or_else(|| word.strip_prefix('I').is_some_and(is_number))
    };
    let of_word =
        |character: char| character.is_alphanumeric() || character == '-' || character == '_';
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let codes = line.split(|character| !of_word(character)).filter(is_code);
        let marks = codes.chain(line.contains(SECTION).then_some(SECTION));
        found.extend(marks.map(|mark| {
            format!(
                "{path}:{}: `{mark}` refers to a document that is not in the repository",
                at + 1
            )
        }));
    }
    found
}

/// The section sign, written so that this file does not contain it.
const SECTION: &str = "\u{a7}";

#[test]
fn no_text_refers_to_missing_documents() {
    let line = |words: &str| foreign_references("a.rs", &format!("/// It is so ({words}).")).len();
    assert_eq!(line(concat!("R", "-Q4")), 1);
    assert_eq!(line(concat!("R", "-Q4, I", "15")), 2);
    assert_eq!(line(&format!("DESIGN {SECTION}5")), 1);
    assert_eq!(line("R-tree, I, RFC 9457, docs/decisions/0005"), 0);
    let all = files(&root()).into_iter().filter(|path| path != "Cargo.lock");
    assert_no_violations(all.flat_map(|path| foreign_references(&path, &read(&path))).collect());
}

/// Paths of a build machine. They are put together here so that this file does not contain them.
const PRIVATE: [&str; 5] = [
    concat!("/wo", "rk/"),
    concat!("/tmp/", "brief"),
    concat!("/tmp/", "bash_jobs"),
    concat!("shared/", "design"),
    concat!("/ro", "ot/."),
];

/// Returns the private paths in a text.
fn private_paths(path: &str, text: &str) -> Vec<String> {
    let found = PRIVATE.iter().filter(|place| text.contains(**place));
    found.map(|place| format!("{path}: mentions the private path `{place}`")).collect()
}

#[test]
fn no_text_contains_private_paths() {
    assert_eq!(private_paths("a.md", &format!("see {}x", PRIVATE[0])).len(), 1);
    let all = files(&root()).into_iter().filter(|path| path != "Cargo.lock");
    assert_no_violations(all.flat_map(|path| private_paths(&path, &read(&path))).collect());
}
