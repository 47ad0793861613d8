//! Replaces the variables and generators of `template.toml`. Each variable gets its value once.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Map, Value};

use crate::values::is_among;
use crate::yaml::{TOO_LARGE, spend};

const DEPTH_MAX: usize = 16;
const LENGTH_MAX: usize = 1024;
/// The sizes of the alphabets divide 256, so all their characters are equally likely. None needs quotes.
const PASSWORD: &str = "abcdefghijkmnpqrstuvwxyz23456789";
const HEX: &str = "0123456789abcdef";
/// Top-level domains that applications reject in email addresses.
const SPECIAL_DOMAINS: &str = "arpa invalid local localhost onion test";

#[derive(Default)]
pub(super) struct Variables {
    /// The variables that have not been used yet.
    definitions: Map<String, Value>,
    values: BTreeMap<String, String>,
    budget: usize,
    name: String,
    domain: String,
    /// The generated host names. The first one is `NAME.DOMAIN`.
    hosts: Vec<String>,
    /// Whether all routes have their names. A further name would lead nowhere, so `${domain}` is then the first one.
    pub(super) has_all_hosts: bool,
    /// The generated passwords and keys.
    pub(super) secrets: Vec<String>,
}

impl Variables {
    pub(super) fn new(definitions: &Value, name: &str, domain: &str) -> Self {
        let definitions = definitions.as_object().cloned().unwrap_or_default();
        let (name, domain) = (name.to_owned(), domain.to_owned());
        Self { definitions, name, domain, budget: 4 << 20, ..Self::default() }
    }

    /// Returns the text of a value. An unknown `${…}` stays, because it is meant for compose or for a script.
    pub(super) fn expand(&mut self, value: &Value, depth: usize) -> Result<String, String> {
        let template = super::text(value);
        let mut pieces = template.split("${");
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once('}').unwrap_or_default();
            let text = self.value(name, depth)?.map_or(format!("${{{piece}"), |it| it + rest);
            spend(&mut self.budget, text.len()).ok_or(TOO_LARGE)?;
            result += &text;
        }
        Ok(result)
    }

    fn value(&mut self, name: &str, depth: usize) -> Result<Option<String>, String> {
        if depth > DEPTH_MAX {
            return Err(TOO_LARGE.to_owned());
        }
        // After the removal, `password = "${password}"` refers to the generator.
        if let Some(definition) = self.definitions.remove(name) {
            let value = self.expand(&definition, depth + 1)?;
            self.values.insert(name.to_owned(), value);
        }
        Ok(Some(match (self.values.get(name), name) {
            (Some(value), _) => value.clone(),
            (None, "domain") => self.host(),
            (None, "email") => match self.domain.rsplit_once('.') {
                Some((_, top)) if !is_among(top, SPECIAL_DOMAINS) => {
                    format!("admin@{}", self.domain)
                }
                _ => "admin@example.com".to_owned(),
            },
            (None, "APP_NAME") => self.name.clone(),
            (None, "username") => format!("user{}", random(HEX, 4)?),
            (None, "randomPort") => format!("2{}", random("01234567", 4)?),
            (None, _) => {
                let Some(secret) = secret(name, depth > 0)? else { return Ok(None) };
                self.secrets.push(secret.clone());
                secret
            }
        }))
    }

    /// Returns whether a name is a generated one, with an optional prefix such as `api.` or `api-`.
    pub(super) fn is_own(&self, host: &str) -> bool {
        let mut prefixes = self.hosts.iter().filter_map(|it| host.strip_suffix(it.as_str()));
        prefixes.any(|it| it.is_empty() || it.ends_with(['.', '-']))
    }

    pub(super) fn host(&mut self) -> String {
        let host = match self.hosts.len() {
            count if count == 0 || self.has_all_hosts => format!("{}.{}", self.name, self.domain),
            count => format!("{}-{}.{}", self.name, count + 1, self.domain),
        };
        self.hosts.push(host.clone());
        host
    }
}

/// Returns the result of a generator such as `password:32`, or `None` if the text is no generator.
fn secret(generator: &str, is_in_variable: bool) -> Result<Option<String>, String> {
    let unknown =
        || format!("`${{{generator}}}` is no variable, and no generator that SCRAP supports");
    let (kind, argument) = generator.split_once(':').unwrap_or((generator, ""));
    let length = |default: usize| {
        let length = if argument.is_empty() { Some(default) } else { argument.parse().ok() };
        length.filter(|it| (1..=LENGTH_MAX).contains(it)).ok_or_else(unknown)
    };
    Ok(Some(match kind {
        "password" => random(PASSWORD, length(16)?)?,
        "hash" => random(HEX, length(8)?)?,
        "base64" => BASE64_STANDARD.encode(random_bytes(length(32)?)?),
        // With a length, this is a key and no signed token.
        "jwt" => random(HEX, 2 * length(0)?)?,
        "uuid" => {
            let [a, b, c, d, e] = [8, 4, 3, 3, 12].map(|length| random(HEX, length));
            format!("{}-{}-4{}-8{}-{}", a?, b?, c?, d?, e?)
        }
        "timestamp" | "timestamps" | "timestampms" => return Err(unknown()),
        _ if is_in_variable && kind.starts_with(char::is_lowercase) => return Err(unknown()),
        _ => return Ok(None),
    }))
}

fn random(alphabet: &str, length: usize) -> Result<String, &'static str> {
    let character = |byte: u8| alphabet.chars().nth(usize::from(byte) % alphabet.len());
    Ok(random_bytes(length)?.into_iter().filter_map(character).collect())
}

fn random_bytes(length: usize) -> Result<Vec<u8>, &'static str> {
    let mut bytes = vec![0; length];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system provides no random numbers")?;
    Ok(bytes)
}
