//! Finds the tags of a repository that are newer than a given one.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::Registry;
use super::endpoint::read_body;
use crate::error::Result;
use crate::manifest::parse;

const PAGE: usize = 1_000;
const PAGES_MAX: usize = 50;

#[derive(Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Registry {
    /// Returns newer tags with the form of the present one. For `1.2.3` these are the highest `1.2.x`, `1.x.x` and
    /// `x.x.x`.
    ///
    /// # Errors
    /// Returns the error of the last endpoint if none lists the tags.
    pub async fn newer_tags(&self) -> Result<Vec<String>> {
        let present = self.reference.tag.as_deref().unwrap_or_default();
        let (mut tags, mut query) = (Vec::new(), format!("list?n={PAGE}"));
        for _ in (0..PAGES_MAX).filter(|_| !split(present).1.is_empty()) {
            let read = |response: reqwest::Response| async {
                let has_more = response.headers().contains_key("link");
                let page: Page = parse(read_body(response).await?.as_slice(), "its list of tags")?;
                Ok((page.tags.unwrap_or_default(), has_more))
            };
            let (_, (page, has_more)) = self.request(0, "tags", &query, read).await?;
            let is_plain = |tag: &&String| {
                tag.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
            };
            let last = page.last().filter(is_plain).filter(|_| has_more).cloned();
            tags.extend(page);
            tags = newest(present, tags);
            let Some(last) = last else { break };
            query = format!("list?n={PAGE}&last={last}");
        }
        Ok(tags)
    }
}

/// Returns the texts between the numbers of a tag, and the numbers.
fn split(tag: &str) -> (Vec<&str>, Vec<u64>) {
    let texts = tag.split(|it: char| it.is_ascii_digit()).filter(|it| !it.is_empty());
    let numbers = tag.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
    (texts.collect(), numbers.collect())
}

fn newest(present: &str, tags: Vec<String>) -> Vec<String> {
    let (form, own) = split(present);
    let mut best: BTreeMap<usize, (Vec<u64>, String)> = BTreeMap::new();
    for tag in tags {
        let (texts, numbers) = split(&tag);
        if texts == form && numbers.len() == own.len() && numbers > own {
            let same = numbers.iter().zip(&own).take_while(|(one, other)| one == other).count();
            if best.get(&same).is_none_or(|(highest, _)| *highest < numbers) {
                best.insert(same, (numbers, tag));
            }
        }
    }
    best.into_values().rev().map(|(_, tag)| tag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_tags_have_the_same_form() {
        let all = "latest 1.9.0 1.32.0 1.32.7 1.32.10 1.33.2 1.34 2.0.0 2.0.1-rc1 1.33.0-alpine v3.0.0 16";
        for (present, expected) in [
            ("1.32.0", "1.32.10 1.33.2 2.0.0"),
            ("1.32.0-alpine", "1.33.0-alpine"),
            ("15", "16"),
            ("2.0.0", ""),
            ("latest", ""),
        ] {
            assert_eq!(
                newest(present, all.split(' ').map(str::to_owned).collect()).join(" "),
                expected
            );
        }
    }
}
