//! Checks that no test counts as passed without having run. A Rust test declares what it needs with
//! `#[ignore = "needs NAME"]`, and a script that cannot run exits with 77.

use crate::source::{SourceFile, files};
use crate::{assert_no_violations, check_every_source, root};

const HINT: &str = "declare what it needs with `#[ignore = \"needs NAME\"]`, see tests/needs.sh";

/// Returns the length of the block at the beginning of code, with its braces.
fn block_length(code: &str) -> usize {
    let mut depth = 0;
    let end = code.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    });
    end.map_or(code.len(), |end| end + 1)
}

/// Returns the position and the body of each test. In test code, this includes the functions that macros and tables
/// turn into tests: those without parameters and result, and those named `check_…`.
fn tests(source: &SourceFile) -> Vec<(usize, &str)> {
    let code = &source.code;
    // The harness has no tables of tests, and its functions `check_…` judge single steps of a simulation.
    let has_tables = !source.path.starts_with("tests/harness/");
    let product = source.before_tests(code).len();
    let mut found = Vec::new();
    for (at, _) in code.match_indices("fn ").filter(|(at, _)| *at >= product) {
        let Some(open) = code[at..].find(['{', ';']).map(|open| at + open) else { continue };
        let signature = code[at..open].trim_end();
        let attributes = code[..at].rsplit(['{', '}', ';']).next().unwrap_or_default();
        let is_test = attributes.contains("#[test]")
            || attributes.contains("#[tokio::test")
            || (has_tables
                && !signature.contains("->")
                && (signature.ends_with("()") || signature.starts_with("fn check_")));
        if is_test && code[open..].starts_with('{') {
            found.push((open, &code[open..open + block_length(&code[open..])]));
        }
    }
    found
}

/// Returns whether the code after a `return` has no result that a closure would return.
fn returns_nothing(rest: &str) -> bool {
    [";", "}", ",", "Ok(())", "println!", "eprintln!"]
        .iter()
        .any(|it| rest.trim_start().starts_with(it))
}

/// Returns whether a position of a body is in a task or a thread that the test starts.
fn is_in_task(body: &str, at: usize) -> bool {
    let blocks = ["spawn(async move {", "spawn(move || {"]
        .iter()
        .flat_map(|start| body.match_indices(start).map(|(found, start)| found + start.len() - 1));
    // A thread that is the whole body is the test itself.
    blocks
        .filter(|open| body[..*open].contains(';'))
        .any(|open| (open..open + block_length(&body[open..])).contains(&at))
}

/// Returns whether a body is one `if` without `else`.
fn is_conditional(body: &str) -> bool {
    let inner = body[1..body.len() - 1].trim();
    inner.starts_with("if ")
        && inner.find('{').is_some_and(|open| open + block_length(&inner[open..]) == inner.len())
}

/// Returns the places at which a test can end before its assertions.
fn early_ends(source: &SourceFile) -> Vec<String> {
    let mut found = Vec::new();
    for (start, body) in tests(source) {
        let returns = body.match_indices("return").filter(|(at, word)| {
            returns_nothing(&body[at + word.len()..])
                && body[..*at].ends_with(' ')
                && !is_in_task(body, *at)
        });
        // A property test has parameters, and its statement can be an implication.
        let signature = source.code[..start].rsplit("fn ").next().unwrap_or_default();
        let is_skipped = signature.split_once('(').is_some_and(|(_, rest)| rest.starts_with(')'))
            && is_conditional(body);
        for at in returns.map(|(at, _)| at).chain(is_skipped.then_some(0)) {
            let line = source.code[..start + at].matches('\n').count() + 1;
            found
                .push(format!("{}:{line}: the test can pass without running: {HINT}", source.path));
        }
    }
    found
}

/// Returns the lines of tests that print that they are skipped, or that are ignored without a known need.
fn undeclared_skips(source: &SourceFile, needs: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    let first_test_line = source.before_tests(&source.code).matches('\n').count();
    let lines = source.text.lines().zip(source.code.lines()).zip(source.strings.lines());
    for (number, ((text, code), strings)) in lines.enumerate().skip(first_test_line) {
        let strings = strings.trim().to_lowercase();
        // The chaos tool reports faults that it leaves out, and `tests/run` lists them.
        let prints_skip = strings.split_once(':').is_some_and(|(word, _)| word == "skipped")
            && !code.contains("print_line");
        let names = text.split('"').nth(1).and_then(|reason| reason.strip_prefix("needs "));
        let is_declared =
            names.is_some_and(|names| names.split(", ").all(|it| needs.contains(&it)));
        if prints_skip || (code.contains("#[ignore") && !is_declared) {
            found.push(format!("{}:{}: the test is skipped: {HINT}", source.path, number + 1));
        }
    }
    found
}

/// Returns the lines of a script that succeed directly after they report a skip.
fn successful_skips(path: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let succeeds = |line: &&str| line.contains("exit 0") || line.trim() == "exit";
    let skips = (0..lines.len())
        .filter(|at| lines[*at].contains("SKIPPED") && lines[*at..].iter().take(3).any(succeeds));
    skips
        .map(|at| format!("{path}:{}: a script that is skipped must exit with 77", at + 1))
        .collect()
}

#[test]
fn no_test_ends_before_its_assertions() {
    for (text, count) in [
        ("#[test]\nfn a() { if !is_root() { return; } b(); }", 1),
        (
            "#[tokio::test]\nasync fn a() -> Result<()> { let Some(b) = c() else { return Ok(()) }; }",
            1,
        ),
        ("#[test]\nfn a() { match b() { Err(_) => return, Ok(c) => d(c) } }", 1),
        ("#[test]\nfn a() { if available() { b(); } }", 1),
        ("#[test]\nfn a() { spawn(move || { if b() { return; } c(); }).join().unwrap(); }", 1),
        ("async fn a<B: Bench>() { if b() { return println!(); } c(); }", 1),
        ("fn check_a(b: bool) { let Some(c) = d() else { return }; }", 1),
        ("#[test]\nfn a(b in any::<u8>()) { if b > 0 { c(); } }", 0),
        ("#[test]\nfn a() { if b() { c(); } else { d(); } }", 0),
        ("#[test]\nfn a() { b(|c| { let Some(d) = c else { return None }; e(d) }); }", 0),
        ("#[test]\nfn a() { b(); spawn(async move { let Ok(c) = d() else { return }; }); }", 0),
        ("fn drop(&mut self) { let Some(a) = b() else { return }; }", 0),
    ] {
        assert_eq!(early_ends(&SourceFile::new("a/tests.rs", text)).len(), count, "{text}");
    }
    assert_eq!(early_ends(&SourceFile::new("a.rs", "fn a() { return; }")).len(), 0);
    check_every_source(early_ends);
}

#[test]
fn skipped_tests_declare_their_needs() {
    let table = std::fs::read_to_string(root().join("tests/needs.sh")).unwrap();
    let rows =
        table.lines().filter_map(|it| it.strip_prefix("need ").or(it.strip_prefix("optional ")));
    let needs: Vec<&str> = rows.filter_map(|row| row.split(' ').next()).collect();
    for (text, count) in [
        ("#[ignore]", 1),
        ("#[ignore = \"flaky\"]", 1),
        ("#[ignore = \"needs root, luck\"]", 1),
        ("println!(\"SKIPPED: no pool\");", 1),
        ("#[ignore = \"needs root, zfs\"]", 0),
    ] {
        let source = SourceFile::new("a/tests.rs", text);
        assert_eq!(undeclared_skips(&source, &needs).len(), count, "{text}");
    }
    check_every_source(|source| undeclared_skips(source, &needs));
}

#[test]
fn skipped_scripts_do_not_succeed() {
    assert_eq!(successful_skips("a", "echo 'SKIPPED: a'\nexit 0\n").len(), 1);
    assert_eq!(successful_skips("a", "echo 'SKIPPED: a'\nexit 77\n").len(), 0);
    let scripts = files(&root()).into_iter().filter_map(|path| {
        let text = std::fs::read_to_string(root().join(&path)).ok()?;
        (text.starts_with("#!/") || path.ends_with(".sh")).then(|| successful_skips(&path, &text))
    });
    assert_no_violations(scripts.flatten().collect());
}
