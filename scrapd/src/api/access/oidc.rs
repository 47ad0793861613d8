//! Identifies users with an identity provider (OpenID Connect, `docs/decisions/0039-logins.md`).
//!
//! **Invariant:** nothing is stored between the two requests of a login, so that another leader can complete it. Only
//! data that the provider has signed for this cluster, or returned to it, counts.
//!
//! **Never:** grant a role, or trust statements of the client. The caller grants access.

mod error;
mod http;
mod id_token;
mod provider;
mod signature;

use std::time::Duration;

use oauth2::{CsrfToken, PkceCodeVerifier};
use scrap_schema::access::Role;
use scrap_schema::api::{LoginCompletion, LoginStarted};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::config::LoginConfig;
use provider::{BrowserLogin, Provider};

pub use error::LoginError;

/// A role with this group is granted to all users of the provider.
const ANY_GROUP: &str = "*";
/// Maximum length of a user's name, which is kept in the audit log for a long time.
const NAME_MAX: usize = 100;
/// How long one request waits for the user's approval. The client then sends the next one.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two queries for the approval. A provider that requires a longer one states this in its answer (RFC
/// 8628, 3.5).
const PAUSE: Duration = Duration::from_secs(5);

/// A user, as described by the provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Person {
    /// The name.
    pub name: String,
    /// The groups of the user.
    pub groups: Vec<String>,
}

/// Data of a login that the client keeps between the two requests.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum PendingLogin {
    /// The user approves the login on another device.
    Device { code: String },
    /// A browser returns with a code.
    Browser { redirect: String, verifier: PkceCodeVerifier, nonce: String, state: CsrfToken },
}

/// Logins with the configured provider.
#[derive(Debug, Clone)]
pub struct Login(LoginConfig);

impl Login {
    /// Creates the client side of the provider. Sends no request yet.
    #[must_use]
    pub fn new(config: LoginConfig) -> Self {
        Self(config)
    }

    /// Returns the configuration.
    #[must_use]
    pub fn config(&self) -> &LoginConfig {
        &self.0
    }

    /// Starts a login. Returns the address where the user logs in.
    ///
    /// # Errors
    /// Returns an error if the provider does not answer or does not support this kind of login.
    pub async fn begin(&self, redirect: Option<String>) -> Result<LoginStarted, LoginError> {
        let provider = Provider::find(&self.0).await?;
        let (url, code, pending) = match redirect {
            None => {
                let details = provider.device().await?;
                let complete_url = details.verification_uri_complete();
                let url = complete_url.map_or_else(
                    || details.verification_uri().to_string(),
                    |complete_url| complete_url.secret().clone(),
                );
                let code = details.device_code().secret().clone();
                (url, Some(details.user_code().secret().clone()), PendingLogin::Device { code })
            }
            Some(redirect) => {
                let BrowserLogin { url, verifier, nonce, state } =
                    provider.start_browser_login(redirect.clone())?;
                (url, None, PendingLogin::Browser { redirect, verifier, nonce, state })
            }
        };
        let pending = serde_json::to_string(&pending);
        let pending = pending.map_err(|error| LoginError::Silent(error.to_string()))?;
        Ok(LoginStarted { url, code, ask: pending })
    }

    /// Completes a login. Returns the user, or `None` if the user has not approved it yet; the client then has to ask
    /// again. Waits for the approval for some seconds, and for less time if `is_crowded`.
    ///
    /// # Errors
    /// Returns an error if the login was rejected or cannot be completed.
    pub async fn end(
        &self,
        shown: LoginCompletion,
        is_crowded: bool,
    ) -> Result<Option<Person>, LoginError> {
        let strange = LoginError::Strange("`ask` is not a value that `POST /v1/login` returned");
        let pending: PendingLogin = serde_json::from_str(&shown.ask).map_err(|_| strange)?;
        let provider = Provider::find(&self.0).await?;
        let time_limit = if is_crowded { PAUSE } else { TIMEOUT };
        let claims = match pending {
            PendingLogin::Device { code } => {
                match provider.wait_for_approval(&code, time_limit, PAUSE).await? {
                    Some(tokens) => provider.claims(&tokens, None, &self.claim_names()).await?,
                    None => return Ok(None),
                }
            }
            PendingLogin::Browser { redirect, verifier, nonce, state } => {
                let (Some(code), Some(returned_state)) = (shown.code, shown.state) else {
                    let why = "`code` and `state` are missing: copy them from the address to which the browser returned";
                    return Err(LoginError::Strange(why));
                };
                // Only the browser in which the login started has this value. An attacker who sends another browser
                // back with the attacker's code does not know it.
                if returned_state != *state.secret() {
                    return Err(LoginError::Strange("`state` belongs to another login"));
                }
                let tokens = provider.redeem(code, redirect, verifier).await?;
                provider.claims(&tokens, Some(&nonce), &self.claim_names()).await?
            }
        };
        self.person(&claims).map(Some)
    }

    fn claim_names(&self) -> [&str; 2] {
        [&self.0.name_claim, &self.0.groups_claim]
    }

    fn person(&self, claims: &Map<String, Value>) -> Result<Person, LoginError> {
        let [name, groups] = self.claim_names();
        let Some(name) = claims.get(name).and_then(Value::as_str).filter(|name| !name.is_empty())
        else {
            let why = format!(
                "it does not send the claim `{name}`; check `name_claim` and `scopes` in the section [login] of the configuration"
            );
            return Err(LoginError::Wrong(why));
        };
        if name.chars().count() > NAME_MAX || name.chars().any(char::is_control) {
            return Err(LoginError::Refused(
                "the name of the user is too long or contains control characters".to_owned(),
            ));
        }
        let groups = match claims.get(groups) {
            Some(Value::String(only)) => vec![only.clone()],
            Some(Value::Array(all)) => {
                all.iter().filter_map(Value::as_str).map(str::to_owned).collect()
            }
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_)) | None => {
                Vec::new()
            }
        };
        Ok(Person { name: name.to_owned(), groups })
    }

    /// Returns the highest role of a user in this cluster.
    #[must_use]
    pub fn role(&self, person: &Person) -> Option<Role> {
        let has = |group: &String| group == ANY_GROUP || person.groups.contains(group);
        self.0.roles.iter().filter(|(_, group)| has(group)).map(|(role, _)| *role).max()
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::unit::Span;
    use serde_json::json;

    use super::*;

    fn login() -> Login {
        let text = |text: &str| text.to_owned();
        Login::new(LoginConfig {
            issuer: text("https://id.example.org"),
            client: text("scrap"),
            secret: None,
            authority: None,
            scopes: text("profile"),
            name_claim: text("preferred_username"),
            groups_claim: text("groups"),
            roles: vec![(Role::Admin, text("keepers")), (Role::Owner, text("*"))],
            lifetime: Span::from_secs(60),
        })
    }

    fn person(claims: Value) -> Result<Person, LoginError> {
        login().person(claims.as_object().unwrap())
    }

    #[test]
    fn groups_give_the_highest_role() {
        let role = |groups: Value| {
            let message = person(json!({"preferred_username": "ana", "groups": groups})).unwrap();
            login().role(&message)
        };
        assert_eq!(role(json!(["x", "keepers"])), Some(Role::Admin));
        assert_eq!(role(json!("keepers")), Some(Role::Admin));
        for other in [json!([]), json!(null), json!(["*", 7]), json!({"keepers": true})] {
            assert_eq!(role(other), Some(Role::Owner));
        }
        let mut strict = login();
        strict.0.roles.pop();
        let without_role = Person { name: "bo".to_owned(), groups: vec!["keeper".to_owned()] };
        assert_eq!(strict.role(&without_role), None);
    }

    #[test]
    fn user_without_a_name_is_rejected() {
        for claims in [json!({}), json!({"preferred_username": ""}), json!({"name": "Ana"})] {
            let error = person(claims).unwrap_err().to_string();
            assert!(error.contains("preferred_username"), "{error}");
        }
        for name in ["a\nb", "\u{1b}[31m", &"x".repeat(101)] {
            let error = person(json!({"preferred_username": name})).unwrap_err().to_string();
            assert!(error.contains("control characters") && !error.contains(name), "{error}");
        }
    }

    #[tokio::test]
    async fn invalid_login_is_rejected_without_calling_the_provider() {
        for ask in [
            "",
            "{}",
            "{\"device\":{}}",
            "{\"device\":{\"code\":7}}",
            "{\"browser\":{\"redirect\":\"x\"}}",
        ] {
            let shown = LoginCompletion { ask: ask.to_owned(), code: None, state: None };
            let error = login().end(shown, false).await.unwrap_err();
            assert!(matches!(error, LoginError::Strange(_)), "{error}");
        }
    }
}
