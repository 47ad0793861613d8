//! Reads the section about the identity provider.

use scrap_schema::access::Role;
use scrap_schema::unit::Span;

use super::reader::{Section, WithLine};
use super::types::LoginConfig;
use super::values::absolute_path;

/// The roles that a group can have. Their names are the keys.
const ROLES: [Role; 4] = [Role::Viewer, Role::Owner, Role::Operator, Role::Admin];
/// Default and maximum validity of a login. It is limited, because the groups of a user are read only at the login.
const LIFETIME: Span = Span::from_secs(12 * 3_600);
const LIFETIME_MAX: Span = Span::from_secs(30 * 24 * 3_600);

/// Reads the settings of the provider, if there are any.
pub(super) fn login(root: &mut Section<'_, '_>) -> Option<LoginConfig> {
    let mut section = root.section("login");
    let issuer = section.text("issuer").and_then(|issuer| check_issuer_address(&section, issuer));
    let client = non_empty_text(&mut section, "client");
    let secret = absolute_path(&mut section, "secret");
    let authority = absolute_path(&mut section, "authority");
    let mut text = |key, usual: &str| {
        section.text(key).map_or_else(|| usual.to_owned(), |at: WithLine<String>| at.value)
    };
    let scopes = text("scopes", "profile groups");
    let name_claim = text("name_claim", "preferred_username");
    let groups_claim = text("groups_claim", "groups");
    let roles =
        ROLES.map(|role| non_empty_text(&mut section, role.word()).map(|group| (role, group)));
    let roles: Vec<(Role, String)> = roles.into_iter().flatten().collect();
    let lifetime = section.parse::<Span>("lasts");
    if let Some(WithLine { line, value }) = &lifetime
        && (*value == Span::ZERO || *value > LIFETIME_MAX)
    {
        let message =
            format!("{value} must be more than zero and at most {}", LIFETIME_MAX.rounded());
        section.fault(
            *line,
            "lasts",
            message,
            "the roles of a user are updated only at the next login",
        );
    }
    let lifetime = lifetime.map_or(LIFETIME, |at| at.value);
    let is_there = !section.is_empty();
    let (issuer, client) = match is_there {
        true => {
            let issuer = section.required("issuer", issuer, "such as \"https://id.example.org\"");
            let client =
                section.required("client", client, "the client ID of this cluster at the provider");
            let hint = "set a group of the provider for at least one of `viewer`, `owner`, `operator` and `admin`; \"*\" means all users";
            section.required("viewer", roles.first(), hint);
            (issuer, client)
        }
        false => (None, None),
    };
    section.end();
    let (issuer, client) = (issuer?, client?);
    let config = LoginConfig {
        issuer,
        client,
        secret,
        authority,
        scopes,
        name_claim,
        groups_claim,
        roles,
        lifetime,
    };
    Some(config)
}

/// Reads a text that must not be empty, because an empty group could match users without any group.
fn non_empty_text(section: &mut Section<'_, '_>, key: &'static str) -> Option<String> {
    let WithLine { line, value } = section.text(key)?;
    if value.trim().is_empty() {
        section.fault(line, key, "it is empty", "leave the key out instead");
        return None;
    }
    Some(value)
}

/// Checks that the address is encrypted, or on this machine.
fn check_issuer_address(section: &Section<'_, '_>, issuer: WithLine<String>) -> Option<String> {
    let WithLine { line, value } = issuer;
    let url = reqwest::Url::parse(&value).ok();
    let here =
        |url: &reqwest::Url| matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    let is_valid = url.is_some_and(|url| match url.scheme() {
        "https" => true,
        "http" => here(&url),
        _ => false,
    });
    if !is_valid {
        let message = format!("`{value}` is not the `https://` address of an identity provider");
        section.fault(
            line,
            "issuer",
            message,
            "copy `issuer` from the provider's `/.well-known/openid-configuration`",
        );
    }
    is_valid.then_some(value)
}
