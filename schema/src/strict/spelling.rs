//! Puts the written form of a value back into an error. Types and their checks only have the converted value, which
//! they print in their own form: `660s` as `11m`, and `0x10` as `16`.

use super::tree::SourceValue;
use super::type_errors::truncate;
use crate::unit::{Bytes, MilliCpu, Span};

/// Replaces the first word of a message that is another form of the value.
pub(super) fn restore(message: &mut String, value: &SourceValue) {
    let (written, forms) = match value {
        SourceValue::Number(written) => (written, number_forms(written)),
        SourceValue::Text(written) => (written, quantity_forms(written)),
        _ => return,
    };
    if find_word(message, written).is_some() {
        return;
    }
    let found =
        forms.iter().flatten().find_map(|form| Some((find_word(message, form)?, form.len())));
    if let Some((start, length)) = found {
        message.replace_range(start..start + length, &truncate(written));
    }
}

fn number_forms(written: &str) -> [Option<String>; 3] {
    let radix = |prefix, radix| u64::from_str_radix(written.strip_prefix(prefix)?, radix).ok();
    let whole = radix("0x", 16).or_else(|| radix("0o", 8)).or_else(|| written.parse().ok());
    let lower = written.to_lowercase().replace(".inf", "inf").replace(".nan", "nan");
    let float = lower.parse::<f64>().ok().map(|it| it.to_string());
    // The error of a quantity quotes only the beginning of a long number.
    let beginning = float.as_ref().map(|it| it.chars().take(40).collect());
    [whole.map(|it| it.to_string()), float, beginning]
}

fn quantity_forms(written: &str) -> [Option<String>; 3] {
    [
        written.parse::<Span>().ok().map(|it| it.to_string()),
        written.parse::<Bytes>().ok().map(|it| it.to_string()),
        written.parse::<MilliCpu>().ok().map(|it| it.to_string()),
    ]
}

/// Returns the position of a word, unless it is only a part of a longer word or number.
fn find_word(message: &str, word: &str) -> Option<usize> {
    let continues = |character: char| character.is_alphanumeric() || character == '.';
    message.match_indices(word).map(|(at, _)| at).find(|at| {
        let (before, after) = (message.get(..*at), message.get(at + word.len()..));
        !before.is_some_and(|it| it.ends_with(continues))
            && !after.is_some_and(|it| it.starts_with(continues))
    })
}

#[cfg(test)]
mod tests {
    use crate::manifest::parse;

    #[test]
    fn errors_show_values_as_they_are_written() {
        let long = "7".repeat(70);
        let (long_line, shortened) = (format!("running: x{long}"), format!("x{}…", "7".repeat(59)));
        for (line, expected) in [
            ("env: {A: 1.10}", "found the number 1.10"),
            ("env: {A: 0022}", "found the number 0022"),
            ("env: {A: 0x1F}", "found the number 0x1F"),
            ("env: {A: 0o17}", "found the number 0o17"),
            ("env: {A: +49301234}", "found the number +49301234"),
            ("env: {A: 1234e56}", "found the number 1234e56"),
            ("env: {A: 123456789012345678901234}", "found the number 123456789012345678901234"),
            ("env: {A: .inf}", "found the number .inf"),
            ("env: {A: TRUE}", "found `TRUE`"),
            ("env: 1.0", "found the number 1.0"),
            ("running: 01", "found the number 01"),
            ("health: {tcp: {port: 80.0}}", "from 0 to 65535, found the number 80.0"),
            ("health: {tcp: {port: 0x0}}", "port 0x0 does not exist"),
            ("resources: {memory: 0x100}", "`0x100` is not a size: it has no unit; write `256MiB`"),
            ("resources: {memory: 1.50}", "`1.50` is not a size"),
            ("resources: {cpu: 1e-4}", "`1e-4` is not"),
            ("resources: {cpu: 1e60}", "`1e60` is not"),
            ("stop: {timeout: 660s}", "660s is too long"),
            (&long_line, &shortened),
        ] {
            let header = "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web}";
            let text = format!("{header}\nspec:\n  command: [a]\n  {line}\n");
            let errors = parse("-", &text).unwrap_err().errors;
            assert!(errors[0].detail.contains(expected), "{line}: {errors:?}");
        }
    }

    #[test]
    fn no_break_space_is_named() {
        let errors = parse("-", "apiVersion:\u{a0}scrap/v1\nkind: Grain\n").unwrap_err().errors;
        assert!(errors.iter().any(|it| it.detail.contains("no-break space")), "{errors:?}");
    }

    #[test]
    fn texts_that_look_like_other_values_are_written_in_quotes() {
        for value in [
            "1.10", "0022", "0x1F", "0o17", "+1", "1e3", ".5", "5.", ".inf", "TRUE", "~", "Null",
            "",
        ] {
            let header = "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web}";
            let text = format!("{header}\nspec: {{command: [a], env: {{A: '{value}'}}}}\n");
            let manifest = parse("-", &text).unwrap().remove(0);
            let written = manifest.to_yaml().unwrap();
            assert_eq!(parse("-", &written).unwrap()[0].kind, manifest.kind, "{written}");
        }
    }
}
