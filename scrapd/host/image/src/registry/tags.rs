//! Finds the tags of a repository that are newer than a given one.

use std::collections::BTreeMap;

use reqwest::header::LINK;
use reqwest::{Response, Url};
use serde::Deserialize;

use super::Registry;
use super::endpoint::{Query, read_body};
use crate::error::{ImageError, Result};
use crate::manifest::parse;

const PAGE: usize = 1_000;
/// Some repositories have 200,000 tags, and ghcr.io lists the oldest first.
const PAGES_MAX: usize = if cfg!(test) { 60 } else { 1_000 };

#[derive(Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Registry {
    /// Returns newer tags with the form of the present one. For `1.2.3` these are the highest `1.2.x`, `1.x.x`,
    /// `2.x.x` and `x.x.x`. Some programs cannot skip a major version.
    ///
    /// # Errors
    /// Returns the error of the last endpoint if none lists the tags, or an error if the list is too long.
    pub async fn newer_tags(&self) -> Result<Vec<String>> {
        let present = self.reference.tag.as_deref().unwrap_or_default();
        let mut query = Query::get("tags", &format!("list?n={PAGE}"));
        let (mut tags, mut first) = (Vec::new(), 0);
        if split(present).1.is_empty() {
            return Ok(tags);
        }
        for _ in 0..PAGES_MAX {
            let read = |response: Response| async {
                let next = next_page(&response);
                let page: Page = parse(read_body(response).await?.as_slice(), "its list of tags")?;
                Ok((page.tags.unwrap_or_default(), next))
            };
            let (at, (page, next)) = self.request(first, &query, read).await?;
            tags.extend(page);
            tags = newest(present, tags);
            if next.is_none() {
                return Ok(tags);
            }
            (first, query.url) = (at, next);
        }
        Err(ImageError::new(format!("its list of tags has more than {PAGES_MAX} pages"))
            .with_hint("look up the newer versions at the project, and name one with `--to`"))
    }
}

/// Returns the address of the next page. It stays on the server of the response, because a registry behind a proxy can
/// name an internal host.
fn next_page(response: &Response) -> Option<Url> {
    let headers = response.headers().get_all(LINK).iter().filter_map(|it| it.to_str().ok());
    let mut links = headers.flat_map(|it| it.split('<')).filter_map(|it| it.split_once('>'));
    let (target, _) = links.find(|(_, parameters)| parameters.contains("next"))?;
    let (named, mut next) = (response.url().join(target).ok()?, response.url().clone());
    next.set_path(named.path());
    next.set_query(named.query());
    Some(next)
}

/// Returns the texts between the numbers of a tag, and the numbers.
fn split(tag: &str) -> (Vec<&str>, Vec<u64>) {
    let texts = tag.split(|it: char| it.is_ascii_digit()).filter(|it| !it.is_empty());
    let numbers = tag.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
    (texts.collect(), numbers.collect())
}

fn newest(present: &str, tags: Vec<String>) -> Vec<String> {
    let (form, own) = split(present);
    // By the major version, and by the number of parts from the first one that differs.
    let mut best: BTreeMap<(u64, usize), (Vec<u64>, String)> = BTreeMap::new();
    for tag in tags {
        let (texts, numbers) = split(&tag);
        if texts == form && numbers.len() == own.len() && numbers > own {
            let same = numbers.iter().zip(&own).take_while(|(one, other)| one == other).count();
            let key = (numbers.first().copied().unwrap_or_default(), own.len() - same);
            if best.get(&key).is_none_or(|(highest, _)| *highest < numbers) {
                best.insert(key, (numbers, tag));
            }
        }
    }
    let next = best.keys().map(|it| it.0).find(|it| Some(it) > own.first());
    let highest = best.keys().next_back().map(|it| it.0);
    best.retain(|(major, _), _| [own.first().copied(), next, highest].contains(&Some(*major)));
    best.into_values().map(|(_, tag)| tag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_tags_have_the_same_form() {
        let all = "latest 1.9.0 1.32.0 1.32.7 1.32.10 1.33.2 1.34 2.0.0 2.0.1-rc1 1.33.0-alpine v3.0.0 \
            16 17 18 28.0.9 30.0.1 30.0.2 31.0.0 32.0.0";
        for (present, expected) in [
            ("1.32.0", "1.32.10 1.33.2 2.0.0 32.0.0"),
            ("1.32.0-alpine", "1.33.0-alpine"),
            ("15", "16 18"),
            ("28.0.1", "28.0.9 30.0.2 32.0.0"),
            ("32.0.0", ""),
            ("latest", ""),
        ] {
            assert_eq!(
                newest(present, all.split(' ').map(str::to_owned).collect()).join(" "),
                expected
            );
        }
    }
}
