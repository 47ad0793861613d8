//! Checks the section about the identity provider.

use scrap_schema::access::Role;
use scrap_schema::unit::Span;

use super::fault::{Faults, key_in};
use super::file::LoginSection;
use super::types::LoginConfig;

/// Default and maximum validity of a login. It is limited, because the groups of a user are read only at the login.
const LIFETIME: Span = Span::from_secs(12 * 3_600);
const LIFETIME_MAX: Span = Span::from_secs(30 * 24 * 3_600);

/// Returns the settings of the provider, if there are any.
pub(super) fn login(section: &mut LoginSection, faults: &mut Faults<'_>) -> Option<LoginConfig> {
    if *section == LoginSection::default() {
        return None;
    }
    let hint = "such as \"https://id.example.org\"";
    let issuer = faults.require("/login/issuer", section.issuer.clone(), hint);
    if let Some(issuer) = issuer.as_ref().filter(|issuer| !is_protected(issuer)) {
        let message = format!("`{issuer}` is not the `https://` address of an identity provider");
        let hint = "copy `issuer` from the provider's `/.well-known/openid-configuration`";
        faults.add("/login/issuer", message, hint);
    }
    let hint = "the client ID of this cluster at the provider";
    let client = faults.require("/login/client", section.client.clone(), hint);
    let groups = [
        (Role::Viewer, &section.viewer),
        (Role::Owner, &section.owner),
        (Role::Operator, &section.operator),
        (Role::Admin, &section.admin),
    ];
    let roles: Vec<(Role, String)> =
        groups.iter().filter_map(|&(role, group)| Some((role, group.clone()?))).collect();
    let hint = "set a group of the provider for at least one of `viewer`, `owner`, `operator` and `admin`; \"*\" means all users";
    faults.require("/login/viewer", roles.first(), hint);
    // An empty group could match users without any group.
    let texts = groups.map(|(role, group)| (role.word(), group));
    for (key, text) in texts.into_iter().chain([("client", &client)]) {
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            faults.add(&key_in("login", key), "it is empty", "leave the key out instead");
        }
    }
    faults.require_absolute("/login/secret", section.secret.as_ref());
    faults.require_absolute("/login/authority", section.authority.as_ref());
    let lifetime = *section.lasts.get_or_insert(LIFETIME);
    if lifetime == Span::ZERO || lifetime > LIFETIME_MAX {
        let message =
            format!("{lifetime} must be more than zero and at most {}", LIFETIME_MAX.rounded());
        faults.add(
            "/login/lasts",
            message,
            "the roles of a user are updated only at the next login",
        );
    }
    let or = |text: &mut Option<String>, usual: &str| text.get_or_insert(usual.to_owned()).clone();
    Some(LoginConfig {
        issuer: issuer?,
        client: client?,
        secret: section.secret.clone(),
        authority: section.authority.clone(),
        scopes: or(&mut section.scopes, "profile groups"),
        name_claim: or(&mut section.name_claim, "preferred_username"),
        groups_claim: or(&mut section.groups_claim, "groups"),
        roles,
        lifetime,
    })
}

/// Returns whether the address is encrypted, or on this machine.
fn is_protected(issuer: &str) -> bool {
    reqwest::Url::parse(issuer).is_ok_and(|url| match url.scheme() {
        "https" => true,
        "http" => matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")),
        _ => false,
    })
}
