//! Label selectors, for example `app=blog,tier!=x`. Pure.

use std::str::FromStr;

use scrap_schema::spec::Labels;
use thiserror::Error;

/// Labels that an object must have or must not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selector(Vec<Term>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Term {
    key: String,
    value: String,
    equal: bool,
}

/// An invalid selector.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid term `{term}` in the selector: {why}")]
pub(crate) struct InvalidSelector {
    term: String,
    why: &'static str,
}

impl Selector {
    /// Returns whether the labels match all terms.
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|term| (labels.get(&term.key) == Some(&term.value)) == term.equal)
    }

    /// Returns the labels if all terms have the form `key=value`.
    pub(crate) fn labels(&self) -> Option<Labels> {
        let pair = |term: &Term| term.equal.then(|| (term.key.clone(), term.value.clone()));
        self.0.iter().map(pair).collect()
    }
}

impl FromStr for Selector {
    type Err = InvalidSelector;
    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        text.split(',').map(term).collect::<Result<_, _>>().map(Self)
    }
}

fn term(text: &str) -> Result<Term, InvalidSelector> {
    let invalid_selector = |why| InvalidSelector { term: text.chars().take(60).collect(), why };
    let (left, value) = text
        .split_once('=')
        .ok_or_else(|| invalid_selector("it must have the form key=value or key!=value"))?;
    let (key, equal) = match left.strip_suffix('!') {
        Some(key) => (key.trim(), false),
        None => (left.trim(), true),
    };
    if key.is_empty() || key.contains(char::is_whitespace) {
        return Err(invalid_selector("the key of the label is missing or contains spaces"));
    }
    Ok(Term { key: key.to_owned(), value: value.trim().to_owned(), equal })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        let pair = |pair: &str| pair.split_once('=').map(|(k, v)| (k.to_owned(), v.to_owned()));
        text.split(',').filter_map(pair).collect()
    }

    fn check(selector: &str, of: &str, fits: bool) {
        assert_eq!(selector.parse::<Selector>().unwrap().matches(&labels(of)), fits, "{selector}");
    }

    #[test]
    fn selector_requires_all_terms_to_match() {
        check("app=blog", "app=blog,tier=x", true);
        check("app=blog,tier=y", "app=blog,tier=x", false);
        check("app=blog,tier!=y", "app=blog,tier=x", true);
        check("tier!=x", "app=blog", true);
        check("tier=x", "app=blog", false);
    }

    #[test]
    fn invalid_selectors_are_rejected() {
        for text in ["", "app", "=x", "app=blog,", "!=x", "a b=c"] {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_equalities_are_labels() {
        assert_eq!("a=1,b=2".parse::<Selector>().unwrap().labels(), Some(labels("a=1,b=2")));
        assert_eq!("a!=1".parse::<Selector>().unwrap().labels(), None);
    }
}
