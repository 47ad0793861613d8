//! Checks the form of sources: their first line, their length, the length of functions, and marks of unfinished work.
//!
//! The length of a function is the number of lines from its `fn` to its closing brace, both included. Comments and
//! blank lines count. Lines in a string do not count, because expected outputs are data. Attributes and the doc comment
//! above the function do not count either.

use crate::check_every_source;
use crate::source::SourceFile;

/// Largest number of lines in a file.
const FILE_MAX: usize = 800;
/// Largest number of lines in a function.
const FUNCTION_MAX: usize = 70;

/// Functions that consist of a list with one line for each variant of an enum.
const EXEMPT: [(&str, &str); 4] = [
    ("schema/src/command/needs.rs", "fn needs("),
    ("schema/src/command/text.rs", "fn fmt("),
    ("scrapd/decide/src/apply/proposal_policy.rs", "fn may_propose("),
    ("scrapd/decide/src/apply.rs", "fn dispatch("),
];

fn check_description(source: &SourceFile) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or_default();
    let is_valid = first.starts_with("//! ") && first.len() > 8;
    if is_valid {
        vec![]
    } else {
        vec![format!("{}: does not begin with a `//!` comment about the module", source.path)]
    }
}

fn check_file_length(source: &SourceFile) -> Vec<String> {
    let lines = source.text.lines().count();
    if lines <= FILE_MAX {
        vec![]
    } else {
        vec![format!("{}: {lines} lines, at most {FILE_MAX}", source.path)]
    }
}

fn line_of(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

/// Returns where the body of the function ends that is declared at `at`, or `None` if it has no body.
fn end_of_body(code: &str, at: usize) -> Option<usize> {
    let (mut round, mut braces) = (0_i32, 0_i32);
    for (offset, byte) in code[at..].bytes().enumerate() {
        match byte {
            b'(' | b'[' => round += 1,
            b')' | b']' => round -= 1,
            b';' if round == 0 && braces == 0 => return None,
            b'{' => braces += 1,
            b'}' => {
                braces -= 1;
                // A brace inside the arguments belongs to a const expression.
                if braces == 0 && round == 0 {
                    return Some(at + offset);
                }
            }
            _ => (),
        }
    }
    None
}

/// Returns the functions that are too long.
fn check_function_length(source: &SourceFile) -> Vec<String> {
    let mut found = Vec::new();
    for (at, _) in source.code.match_indices("fn ") {
        let before = source.code[..at].bytes().next_back();
        let after = source.code[at + 3..].bytes().next();
        let declared = before.is_none_or(|byte| byte.is_ascii_whitespace() || byte == b'(')
            && after.is_some_and(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        let Some(end) = declared.then(|| end_of_body(&source.code, at)).flatten() else { continue };
        let (first, last) = (line_of(&source.code, at), line_of(&source.code, end));
        let inside_a_string = (first..=last).filter(|line| {
            let nth =
                |text: &str| text.lines().nth(line - 1).is_some_and(|line| !line.trim().is_empty());
            nth(&source.strings) && !nth(&source.code)
        });
        let lines = last - first + 1 - inside_a_string.count();
        let exempt = EXEMPT.iter().any(|(path, declared)| {
            *path == source.path && source.code[at..].starts_with(declared)
        });
        if lines > FUNCTION_MAX && !exempt {
            found.push(format!(
                "{}:{first}: a function of {lines} lines, at most {FUNCTION_MAX}",
                source.path
            ));
        }
    }
    found
}

fn check_unfinished_work(source: &SourceFile) -> Vec<String> {
    // The words are put together here so that this file does not contain them.
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X")];
    let code = [concat!("#[should_", "panic"), concat!("to", "do!"), concat!("unimple", "mented!")];
    let in_text = marks.iter().filter(|mark| source.text.contains(**mark));
    let in_code = code.iter().filter(|word| source.code.contains(**word));
    in_text.chain(in_code).map(|word| format!("{}: `{word}`", source.path)).collect()
}

fn check_merge_marks(source: &SourceFile) -> Vec<String> {
    let marks = ["<".repeat(7), ">".repeat(7)];
    let lines = source.text.lines().filter(|line| marks.iter().any(|mark| line.starts_with(mark)));
    lines.map(|line| format!("{}: `{line}`", source.path)).collect()
}

#[test]
fn no_file_contains_conflict_markers() {
    let text = format!("fn a() {{}}\n{} HEAD\n", "<".repeat(7));
    assert_eq!(check_merge_marks(&SourceFile::new("a.rs", &text)).len(), 1);
    check_every_source(check_merge_marks);
}

#[test]
fn every_module_has_a_description() {
    assert_eq!(check_description(&SourceFile::new("a.rs", "use x;\n")).len(), 1);
    assert_eq!(check_description(&SourceFile::new("a.rs", "//!\n")).len(), 1);
    check_every_source(check_description);
}

#[test]
fn no_file_is_too_long() {
    assert_eq!(check_file_length(&SourceFile::new("a.rs", &"//\n".repeat(FILE_MAX + 1))).len(), 1);
    check_every_source(check_file_length);
}

#[test]
fn no_function_is_too_long() {
    let long = |lines: usize| {
        let body = "    let a = \"}\"; // }\n".repeat(lines - 2);
        SourceFile::new(
            "a.rs",
            &format!("pub async fn long<const N: usize>(x: [u8; 3]) -> u8\nwhere\n{{\n{body}}}\n"),
        )
    };
    assert_eq!(check_function_length(&long(FUNCTION_MAX - 2)).len(), 0);
    assert_eq!(check_function_length(&long(FUNCTION_MAX - 1)).len(), 1);
    assert_eq!(
        check_function_length(&SourceFile::new(
            "a.rs",
            &format!("trait A {{\nfn a();\n{}}}", "\n".repeat(80))
        ))
        .len(),
        0
    );
    check_every_source(check_function_length);
}

#[test]
fn no_source_has_unfinished_work_markers() {
    for bad in [concat!("// TO", "DO later"), concat!("fn a() { to", "do!() }")] {
        assert_eq!(check_unfinished_work(&SourceFile::new("a.rs", bad)).len(), 1, "{bad}");
    }
    check_every_source(check_unfinished_work);
}
