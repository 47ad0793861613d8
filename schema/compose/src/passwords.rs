//! Keeps the values of variables, and the passwords in a compose file, out of the spec.
//!
//! **Invariant:** a text that the service has already stays as it is, so that an unchanged file restarts nothing. The
//! name of a placeholder does not depend on other services.

use scrap_schema::spec::app::escape;

use crate::Reader;
use crate::source::names_a_secret;
use crate::text::Text;
use crate::values::is_among;
use crate::yaml::{Node, Value};

/// Longer texts are scripts or settings, which would fill the secret.
const PASSWORD_BYTES_MAX: usize = 4096;
/// Keys of a service whose values are part of the spec, and of errors.
const PUBLIC_KEYS: &str = "image user group_add working_dir ports hostname container_name mem_limit \
    shm_size cpus pids_limit";
/// Last words of the names of variables that contain a password.
const PASSWORDS: &str = "PASSWORD PASSWD PASS SECRET TOKEN KEY";

/// Returns whether a text has a URL with a password, or a word such as `--token=…`.
fn has_password(text: &str) -> bool {
    text.split([' ', ';', '&']).any(|word| {
        let login = word.split_once("://").and_then(|it| it.1.split_once('@'));
        let password = login.and_then(|it| it.0.split_once(':'));
        let assigned = word.split_once('=').filter(|it| names_a_secret(it.0));
        password.or(assigned).is_some_and(|it| !it.1.is_empty())
    })
}

/// Returns a variable with a password that a value or a list uses.
fn password_in(node: &Node) -> Option<&str> {
    let is_password = |name: &&str| {
        is_among(&name.rsplit('_').next().unwrap_or_default().to_uppercase(), PASSWORDS)
    };
    match &node.value {
        Value::Null => None,
        Value::Scalar(text) => text.pieces().filter_map(|it| it.1).find(is_password),
        Value::List(items) => items.iter().find_map(password_in),
        Value::Map(map) => map.values().find_map(password_in),
    }
}

impl Reader<'_> {
    /// Returns the value of an environment variable for the spec.
    pub(crate) fn hide_value(&mut self, name: &str, text: &Text) -> String {
        self.hide(name, text, names_a_secret(name))
    }

    /// Returns the words of a command for the spec.
    pub(crate) fn hide_words(&mut self, key: &str, words: &[Text]) -> Vec<String> {
        let mut follows_option = false;
        let hide = |word: &Text| {
            let (hidden, plain) = (self.hide(key, word, follows_option), word.plain());
            follows_option =
                plain.starts_with('-') && !plain.contains('=') && names_a_secret(&plain);
            hidden
        };
        words.iter().map(hide).collect()
    }

    /// Returns a text with placeholders for the parts that came from variables, and for passwords. `is_password`: its
    /// place shows that the text is one.
    fn hide(&mut self, place: &str, text: &Text, is_password: bool) -> String {
        let is_password = is_password && text.pieces().all(|it| it.1.is_none());
        let written = self.with_placeholders(text, |_| None);
        if self.has_text(&written) || text.len() > PASSWORD_BYTES_MAX {
            return written;
        }
        let name = format!("_{}_{place}", self.state.service);
        self.with_placeholders(text, |piece| (is_password || has_password(piece)).then_some(&*name))
    }

    /// `name_for` returns the name of the placeholder for a part of the file itself, if it needs one.
    fn with_placeholders<'t>(
        &mut self,
        text: &'t Text,
        name_for: impl Fn(&str) -> Option<&'t str>,
    ) -> String {
        let pieces = text.pieces().map(|(piece, variable)| match variable.or(name_for(piece)) {
            Some(name) => self.placeholder(name, piece),
            None => escape(piece),
        });
        pieces.collect()
    }

    /// Returns whether the service has this text in the grain.
    fn has_text(&self, text: &str) -> bool {
        let present = self.present.and_then(|app| app.services.get(&self.state.service));
        present.is_some_and(|it| {
            let check = it.health.iter().flat_map(|it| &it.command);
            let words = it.entrypoint.iter().chain(&it.command).chain(check).flatten();
            words.chain(it.env.values()).any(|it| it == text)
        })
    }

    /// Refuses a service that uses a password where all users would read it. Returns whether it does.
    pub(crate) fn reveals_password(&mut self, service: &Node) -> bool {
        let limits = service.get("deploy").and_then(|it| it.get("resources"));
        let values = PUBLIC_KEYS.split_whitespace().filter_map(|key| service.get(key));
        let found = values.chain(limits).find_map(|at| Some((at, password_in(at)?)));
        if let Some((at, name)) = found {
            let message = format!("viewers would read the value of `{name}` here");
            self.refuse(at, &message, "if it is no password, give the variable another name");
        }
        found.is_some()
    }
}
