//! Parses the header `WWW-Authenticate`.

use std::collections::BTreeMap;

/// Returns the parameters of the challenge with this scheme. A header can have several challenges.
pub(super) fn parameters(header: &str, scheme: &str) -> Option<BTreeMap<String, String>> {
    let (mut found, mut is_wanted) = (None, false);
    for item in split(header) {
        let (before, value) = item.split_once('=').unzip();
        let mut words: Vec<&str> = before.unwrap_or(&item).split_whitespace().collect();
        let key = value.and_then(|_| words.pop());
        if let Some(first) = words.first() {
            is_wanted = found.is_none() && first.eq_ignore_ascii_case(scheme);
        }
        if is_wanted {
            let pair = key.map(str::to_ascii_lowercase).zip(value.map(|it| it.trim().to_owned()));
            found.get_or_insert_with(BTreeMap::new).extend(pair);
        }
    }
    found
}

/// Splits at the commas outside of quotes, and removes the quotes.
fn split(header: &str) -> Vec<String> {
    let (mut items, mut item, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = header.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => item.extend(chars.next()),
            ',' if !is_quoted => items.push(std::mem::take(&mut item)),
            other => item.push(other),
        }
    }
    items.push(item);
    items
}
