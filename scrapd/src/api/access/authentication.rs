//! Identifies clients by a token, local users by the kernel, and clients of forwarded requests by the other node. It
//! does not decide what they may do.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use scrap_decide::state::cluster::{Cluster, TokenState};
use scrap_host::os::{clock, users};
use scrap_schema::access::Role;
use scrap_schema::api::is_login;
use scrap_schema::command::Command;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::problem::Code;
use scrap_schema::spec::Labels;
use scrap_schema::time::Timestamp;
use scrap_wire::Token;
use tokio::sync::Semaphore;

use super::forwarded_identity::{HEADER_CLIENT_IDENTITY, HEADER_HOP, TOKEN};
use super::principal::{GROUPS, Principal, PrincipalSource};
use crate::api::request::error::ApiError;
use crate::api::request::state::Api;
use crate::consensus::Consensus;
use crate::trust::Caller;

/// Maximum number of group lookups at the same time, and the time limit for each.
static LOOKUPS: Semaphore = Semaphore::const_new(4);
const LOOKUP: Duration = Duration::from_secs(3);
/// How long a node waits for a token that is not in its replicated state. The token may have been created a moment ago.
const TOKEN_PROPAGATION_WAIT: Duration = Duration::from_secs(1);

/// Returns the token in a header `Authorization`.
fn bearer(shown: &HeaderValue) -> Option<&str> {
    shown.to_str().ok()?.strip_prefix("Bearer ").map(str::trim)
}

/// Returns the client. If it sent a wrong secret for an invitation, also returns the name of the invitation.
pub(crate) async fn authenticate(
    api: &Api,
    caller: Caller,
    headers: &HeaderMap,
) -> (Principal, Option<Name>) {
    let token = headers.get(header::AUTHORIZATION).filter(|_| caller != Caller::Plaintext);
    let Some(shown) = token else {
        return (authenticate_without_token(api, caller, headers).await, None);
    };
    match bearer(shown) {
        Some(text) => authenticate_token(api, text).await,
        None => {
            let why = "the header Authorization must have the form `Bearer scrap_…`";
            (missing_token(why), None)
        }
    }
}

async fn authenticate_without_token(api: &Api, caller: Caller, headers: &HeaderMap) -> Principal {
    match caller {
        Caller::Anonymous if api.daemon.login.is_some() => unauthenticated_client(
            "there is no token",
            "log in with `scrapctl login`. Programs send a token as `Authorization: Bearer scrap_…`",
        ),
        Caller::Anonymous => missing_token("there is no token"),
        Caller::Plaintext => unauthenticated_client(
            "this port requires TLS, but the request was sent without it",
            "use `https://`. If the request contained a token, revoke it: it was sent unencrypted",
        ),
        Caller::Node(node, _) => authenticate_forwarded(api, node, headers).await,
        Caller::User { user, group } => authenticate_local_user(api, user, group).await,
    }
}

fn unauthenticated_client(why: &str, hint: &str) -> Principal {
    let source = PrincipalSource::Unknown(ApiError::new(Code::Unauthenticated, why).hint(hint));
    without_token(None, "unauthenticated client".to_owned(), source)
}

fn without_token(role: Option<Role>, who: String, source: PrincipalSource) -> Principal {
    Principal { role, grains: Labels::new(), account: who.clone(), who, source }
}

fn missing_token(why: &str) -> Principal {
    let hint = "send a token as `Authorization: Bearer scrap_…`. For `scrapctl`, add the line that \
                `scrapctl token create NAME` prints: `scrapctl context add NAME LINE`";
    unauthenticated_client(why, hint)
}

/// Returns the client of a token that is unknown or has expired.
fn invalid_token(token: &Name, why: &str) -> Principal {
    match is_login(token) {
        true => unauthenticated_client(why, "log in again: `scrapctl login`"),
        false => missing_token(why),
    }
}

/// Returns the hash of a token's secret. The cluster stores only this hash.
pub(crate) fn digest_of(token: &Token) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_derive_key("scrap 2026-12-19 secrets of tokens");
    hasher.update(token.secret().as_bytes());
    hasher.finalize()
}

/// Returns the time, but never a time before the newest event. The clock of a machine without a battery starts in 1970.
fn now(cluster: &Cluster) -> Timestamp {
    let last = cluster.events.last_key_value().map(|(_, event)| event.at);
    last.map_or_else(clock::wall, |last| last.max(clock::wall()))
}

/// Returns when a token expires, or `None` if it is not valid any more.
pub(crate) fn token_expiry(cluster: &Cluster, name: &Name, digest: &str) -> Option<Timestamp> {
    let found = cluster.tokens.get(name).filter(|found| found.digest == digest);
    found.filter(|found| !found.has_ended(now(cluster))).map(|found| found.grant.until)
}

/// Returns when the access of an identified client ends, or `None` if it has ended.
pub(crate) fn access_expiry(cluster: &Cluster, principal: &Principal) -> Option<Timestamp> {
    match &principal.source {
        PrincipalSource::Token(name, digest) => token_expiry(cluster, name, digest),
        PrincipalSource::User(_) | PrincipalSource::UserElsewhere(_) => Some(Timestamp(i64::MAX)),
        PrincipalSource::Unknown(_) => None,
    }
}

/// Returns whether the client may read why this node is not ready. Used while the node cannot handle other requests.
pub(crate) fn may_read_status(consensus: &Consensus, caller: Caller, headers: &HeaderMap) -> bool {
    match caller {
        Caller::User { .. } | Caller::Node(..) => true,
        Caller::Plaintext => false,
        Caller::Anonymous => {
            let shown = headers.get(header::AUTHORIZATION).and_then(bearer);
            let Some(token) = shown.and_then(|text| text.parse::<Token>().ok()) else {
                return false;
            };
            let digest = digest_of(&token).to_hex();
            consensus.read(|cluster| {
                let looks = cluster.tokens.get(&token.name).map(|it| it.grant.role >= Role::Viewer);
                looks == Some(true) && token_expiry(cluster, &token.name, &digest).is_some()
            })
        }
    }
}

/// Returns the client of a token, like [`authenticate`].
pub(crate) async fn authenticate_token(api: &Api, text: &str) -> (Principal, Option<Name>) {
    match text.parse::<Token>() {
        Ok(token) => with_digest(api, &token.name, digest_of(&token)).await,
        Err(error) => (missing_token(&format!("invalid token: {error}")), None),
    }
}

/// Returns the client for the name of a token and the hash of its secret.
async fn with_digest(api: &Api, name: &Name, digest: blake3::Hash) -> (Principal, Option<Name>) {
    let is_there = || api.read(|cluster| cluster.tokens.contains_key(name));
    if !is_there() {
        let mut changes = api.daemon.consensus.applied_index();
        let _ =
            tokio::time::timeout(TOKEN_PROPAGATION_WAIT, changes.wait_for(|_| is_there())).await;
    }
    let (now, found) = api.read(|cluster| (now(cluster), cluster.tokens.get(name).cloned()));
    // This comparison takes constant time.
    let right = |held: &str| blake3::Hash::from_hex(held).is_ok_and(|held| held == digest);
    let Some(found) = found.as_ref().filter(|found| right(&found.digest)) else {
        // Wrong secrets are counted only for invitations that are still valid.
        let open = found.filter(|it| it.grant.role == Role::Join && !it.has_ended(now));
        let why = "unknown token: it was revoked, or belongs to another cluster";
        return (invalid_token(name, why), open.map(|_| name.clone()));
    };
    if found.has_ended(now) {
        let why = format!("token {name} expired at {}", found.grant.until);
        return (invalid_token(name, &why), None);
    }
    (client_of_token(name, found), None)
}

/// Returns the client that has proven to hold a token.
pub(crate) fn client_of_token(name: &Name, token: &TokenState) -> Principal {
    let (role, grains) = (Some(token.grant.role), token.grant.grains.clone());
    let device = token.device.as_ref().map(|it| format!(" ({})", it.name));
    let who = format!("token {name}{}", device.unwrap_or_default());
    // Passkeys and their sessions share the limits of the token from which they descend.
    let first = token.ancestors().first().unwrap_or(name);
    let account = if is_login(name) { token.by.clone() } else { format!("token {first}") };
    let source = PrincipalSource::Token(name.clone(), token.digest.clone());
    Principal { role, grains, who, account, source }
}

/// Records a wrong secret for an invitation.
pub(crate) fn record_failed_invitation(api: &Api, name: Name) {
    let consensus = api.daemon.consensus.clone();
    tracing::warn!(%name, "an invitation was used with a wrong secret");
    tokio::spawn(async move {
        if let Err(error) = consensus.propose_own(Command::RecordFailedInvitation { name }).await {
            tracing::warn!(%error, "cannot record the failed attempt");
        }
    });
}

/// Parses the name of a token and the hash of its secret, as another node sends them.
fn parse_forwarded_token(text: &str) -> Option<(Name, blake3::Hash)> {
    let (name, digest) = text.split_once(' ')?;
    Some((name.parse().ok()?, blake3::Hash::from_hex(digest).ok()?))
}

/// Returns the client of a request that another node forwarded. Nodes that can sign certificates are trusted, because
/// they could impersonate every client anyway. From other nodes only local users are accepted, as viewers at most.
async fn authenticate_forwarded(api: &Api, node: NodeId, headers: &HeaderMap) -> Principal {
    let member = api.read(|cluster| {
        let known = cluster.nodes.get(&node).filter(|known| !cluster.is_stale_generation(known));
        known.map(|known| known.name.clone())
    });
    let none = || missing_token("the certificate of a node gives no access to the API");
    let message = headers
        .get(HEADER_CLIENT_IDENTITY)
        .and_then(|message| message.to_str().ok()?.split_once(' '));
    let (Some(name), Some((credential, rest)), true) =
        (member, message, headers.contains_key(HEADER_HOP))
    else {
        return none();
    };
    let signs = api.daemon.certificates.must_sign(node);
    // A node cannot forward an invitation in this way.
    let has_access = |role: &Role| *role != Role::Join;
    if credential == TOKEN {
        let (Some((token, digest)), true) = (parse_forwarded_token(rest), signs) else {
            return none();
        };
        let (principal, _) = with_digest(api, &token, digest).await;
        return if principal.role.iter().all(has_access) { principal } else { none() };
    }
    let Some(role) = credential.parse::<Role>().ok().filter(has_access) else { return none() };
    let (role, user) = (if signs { role } else { role.min(Role::Viewer) }, rest);
    let user = user.parse::<u32>().map_or_else(|_| "unknown user".to_owned(), user_name);
    without_token(Some(role), format!("{user} on {name}"), PrincipalSource::UserElsewhere(node))
}

fn user_name(user: u32) -> String {
    if user == 0 { "root".to_owned() } else { format!("user {user}") }
}

/// Returns the client for a local user. Root and the user of the daemon are admins, because they can also read its
/// keys.
async fn authenticate_local_user(api: &Api, user: u32, group: u32) -> Principal {
    let who = format!("{} on {}", user_name(user), api.node_name());
    let principal = |role| without_token(role, who, PrincipalSource::User(user));
    if user == 0 || user == rustix::process::geteuid().as_raw() {
        return principal(Some(Role::Admin));
    }
    // The database of users can be on another machine, which may be unreachable.
    let lookup = async {
        let permit = LOOKUPS.acquire().await.ok()?;
        let lookup = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            GROUPS
                .iter()
                .find(|(name, _)| users::is_group_member(user, group, name))
                .map(|(_, role)| *role)
        });
        lookup.await.ok()?
    };
    match tokio::time::timeout(LOOKUP, lookup).await {
        Ok(role) => principal(role),
        Err(_) => {
            tracing::warn!(user, "timeout while reading the groups of a user");
            principal(None)
        }
    }
}
