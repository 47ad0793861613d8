//! Commands about tokens. Also checks the invitation of a new node and uses it up.

use scrap_schema::access::{Device, Grant, Invited, Role};
use scrap_schema::codes::EventCode;
use scrap_schema::command::NewNode;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::unit::Span;

use super::change::{EventSubject, MAX_EVICTIONS_PER_ENTRY, StateChange};
use crate::state::cluster::{Key, Outcome, TokenState};
use crate::state::refusal::Refusal;

/// After this many attempts with a wrong secret an invitation becomes invalid.
const WRONG_MAX: u32 = 5;
/// Maximum number of valid passkeys and sessions that descend from one token. Users without the role `admin` create them.
const DESCENDANTS_MAX: usize = 100;
/// How long an expired token is still listed.
const REMEMBERED: Span = Span::from_secs(7 * 24 * 3_600);

pub(super) fn create(
    change: &mut StateChange<'_>,
    name: &Name,
    digest: &str,
    grant: &Grant,
    device: Option<&Device>,
) -> Result<Outcome, Refusal> {
    device.map(|it| check_ancestors(change, &it.ancestors)).transpose()?;
    grant.check().map_err(|(why, _)| Refusal::Invalid { why: why.to_owned() })?;
    if grant.until <= change.at {
        return Err(Refusal::Invalid { why: "the token would already have expired".to_owned() });
    }
    let ended = |token: &TokenState| token.has_ended(change.at);
    if change.cluster.tokens.get(name).is_some_and(|token| !ended(token)) {
        return Err(Refusal::name_taken("token", name));
    }
    let forgotten = change.at - REMEMBERED;
    let tokens = change.cluster.tokens.iter();
    let old = tokens.filter(|(_, token)| token.has_ended(forgotten));
    let mut old: Vec<_> = old.map(|(name, token)| (token.grant.until, name.clone())).collect();
    old.sort_unstable();
    // Only a few tokens are removed at once, because a single clock that is years ahead must not remove all of them.
    for (_, old) in old.into_iter().take(MAX_EVICTIONS_PER_ENTRY) {
        change.cluster.tokens.remove(&old);
        change.touch(Key::Token(old));
    }
    let by = change.by.unwrap_or("the cluster").to_owned();
    let token = TokenState {
        digest: digest.to_owned(),
        grant: grant.clone(),
        by: by.clone(),
        created: change.at,
        used: None,
        wrong: 0,
        device: device.cloned().map(Box::new),
        last_use: device.map(|_| change.at),
    };
    change.cluster.tokens.insert(name.clone(), token);
    change.touch(Key::Token(name.clone()));
    let message = match (&grant.node, device) {
        (Some(Invited { name, .. }), _) => {
            let machine =
                name.as_ref().map_or("a machine".to_owned(), |it| format!("machine {it}"));
            format!("{by} created an invitation for {machine}, valid until {}", grant.until)
        }
        (None, None) => format!("token {name} with role {} was created by {by}", grant.role),
        (None, Some(Device { name: device, .. })) => {
            format!("token {name} for {device} with role {} was created by {by}", grant.role)
        }
    };
    change.emit_info(EventCode::TokenCreated, EventSubject::object("tokens", name), message);
    Ok(Outcome::Done)
}

fn check_ancestors(change: &StateChange<'_>, ancestors: &[Name]) -> Result<(), Refusal> {
    let Some((first, parent)) = ancestors.first().zip(ancestors.last()) else { return Ok(()) };
    let tokens = &change.cluster.tokens;
    let valid = tokens.values().filter(|it| it.descends_from(first) && !it.has_ended(change.at));
    if !tokens.contains_key(parent) {
        Err(Refusal::not_found("token", parent))
    } else if valid.count() >= DESCENDANTS_MAX {
        Err(Refusal::Impossible {
            why: format!(
                "this user has {DESCENDANTS_MAX} passkeys and sessions, which is the maximum"
            ),
            hint:
                "an admin can remove some: `scrapctl token ls`, then `scrapctl token revoke TOKEN`"
                    .to_owned(),
        })
    } else {
        Ok(())
    }
}

pub(super) fn record_use(
    change: &mut StateChange<'_>,
    name: &Name,
    credential: Option<&str>,
) -> Result<Outcome, Refusal> {
    let token =
        change.cluster.tokens.get_mut(name).ok_or_else(|| Refusal::not_found("token", name))?;
    token.last_use = Some(change.at);
    let passkey = token.device.as_mut().and_then(|it| it.passkey.as_mut());
    if let Some((passkey, credential)) = passkey.zip(credential) {
        credential.clone_into(&mut passkey.credential);
    }
    change.touch(Key::Token(name.clone()));
    Ok(Outcome::Done)
}

/// Revokes a token with its passkeys and their sessions. Otherwise its holder could keep access through a passkey.
pub(super) fn revoke_with_descendants(
    change: &mut StateChange<'_>,
    name: &Name,
) -> Result<Outcome, Refusal> {
    let outcome = revoke(change, name)?;
    let descendants = change.cluster.tokens.iter().filter(|(_, token)| token.descends_from(name));
    for descendant in descendants.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        revoke(change, &descendant)?;
    }
    Ok(outcome)
}

pub(super) fn revoke(change: &mut StateChange<'_>, name: &Name) -> Result<Outcome, Refusal> {
    change.cluster.tokens.remove(name).ok_or_else(|| Refusal::not_found("token", name))?;
    change.touch(Key::Token(name.clone()));
    let by = change.by.unwrap_or("the cluster");
    let message = format!("token {name} was revoked by {by}");
    change.emit_info(EventCode::TokenRevoked, EventSubject::object("tokens", name), message);
    Ok(Outcome::Done)
}

/// Counts an attempt with a wrong secret. This applies only to invitations. Otherwise a client that knows the name of a
/// user's token could lock out the user.
pub(super) fn record_failed_attempt(
    change: &mut StateChange<'_>,
    name: &Name,
) -> Result<Outcome, Refusal> {
    let token =
        change.cluster.tokens.get_mut(name).ok_or_else(|| Refusal::not_found("token", name))?;
    if token.grant.role != Role::Join {
        return Err(Refusal::out_of_date("failed attempts are counted only for invitations"));
    }
    token.wrong = token.wrong.saturating_add(1);
    let void = token.wrong >= WRONG_MAX;
    change.touch(Key::Token(name.clone()));
    if void {
        change.cluster.tokens.remove(name);
        let message = format!(
            "invitation {name} was revoked: it was used {WRONG_MAX} times with a wrong secret"
        );
        let about = EventSubject::object("tokens", name);
        change.emit_warning(EventCode::InvitationRevoked, about, message);
    }
    Ok(Outcome::Done)
}

/// Checks whether a machine may join with this invitation, and returns the terms of the invitation. The same log entry
/// uses it up, so that only one of two machines joins.
pub(super) fn check_invitation(
    change: &StateChange<'_>,
    name: &Name,
    node: &NewNode,
) -> Result<Invited, Refusal> {
    let no = |why: String| Err(Refusal::NotInvited { why });
    let Some(token) = change.cluster.tokens.get(name) else {
        return no("it was revoked, or belongs to another cluster".to_owned());
    };
    let Some(invited) = &token.grant.node else {
        return no(format!("token {name} is an API token, not an invitation"));
    };
    if let Some(used) = token.used {
        return no(format!("node {} has used it", change.cluster.node_name(used)));
    }
    if token.has_ended(change.at) {
        return no(format!("it expired at {}", token.grant.until));
    }
    if invited.role != node.role {
        let (wanted, is) = (invited.role.word(), node.role.word());
        return no(format!("it is for a node of role `{wanted}`, this one has `{is}`"));
    }
    match &invited.name {
        Some(name) if *name != node.name => no(format!("it is for node {name}")),
        Some(_) | None => Ok(invited.clone()),
    }
}

/// Marks an invitation as used.
pub(super) fn used(change: &mut StateChange<'_>, name: &Name, node: NodeId) {
    if let Some(token) = change.cluster.tokens.get_mut(name) {
        token.used = Some(node);
        change.touch(Key::Token(name.clone()));
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;
    use scrap_schema::node::NodeRole;
    use scrap_schema::spec::Labels;
    use scrap_schema::time::Timestamp;

    use super::*;
    use crate::fixture::{TestCluster, new_node};

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn grant(world: &TestCluster, role: Role, node: Option<Invited>) -> Grant {
        let until = world.now.wall + Span::from_secs(3_600);
        Grant { role, grains: Labels::new(), node, until }
    }

    fn invite(world: &mut TestCluster, called: &str, invited: Invited) {
        let grant = grant(world, Role::Join, Some(invited));
        world.apply_ok(Command::CreateToken { name: name(called), digest: "d".to_owned(), grant });
    }

    fn join(number: u64, role: NodeRole, token: &str) -> Command {
        Command::AddNode { node: new_node(number, role), token: Some(name(token)) }
    }

    #[test]
    fn invitation_admits_one_machine() {
        let mut world = TestCluster::nodes(1);
        invite(&mut world, "door", Invited { role: NodeRole::Data, name: None, worker: false });
        world.apply_ok(join(7, NodeRole::Data, "door"));
        let why = world.apply_refused(join(8, NodeRole::Data, "door")).to_string();
        assert!(why.contains("node n7 has used it"), "{why}");
        // The same machine cannot use it again, because a client that has read the invitation could claim to be this
        // machine.
        assert!(
            world
                .apply_refused(join(7, NodeRole::Data, "door"))
                .to_string()
                .contains("has used it")
        );
    }

    #[test]
    fn invitation_checks_name_role_and_expiry() {
        let mut world = TestCluster::nodes(1);
        invite(
            &mut world,
            "eye",
            Invited { role: NodeRole::Witness, name: Some(name("n7")), worker: false },
        );
        for (number, role) in [(7, NodeRole::Data), (8, NodeRole::Witness)] {
            world.apply_refused(join(number, role, "eye"));
        }
        world.apply_refused(join(7, NodeRole::Witness, "other"));
        world.wait(3_600_000);
        let why = world.apply_refused(join(7, NodeRole::Witness, "eye")).to_string();
        assert!(why.contains("it expired at"), "{why}");
    }

    #[test]
    fn invitation_can_create_a_worker() {
        let mut world = TestCluster::nodes(1);
        invite(&mut world, "attic", Invited { role: NodeRole::Data, name: None, worker: true });
        world.apply_ok(join(7, NodeRole::Data, "attic"));
        assert!(world.cluster.node_named(&name("n7")).unwrap().worker);
    }

    #[test]
    fn wrong_secrets_invalidate_invitations_but_not_user_tokens() {
        let mut world = TestCluster::nodes(1);
        invite(&mut world, "door", Invited { role: NodeRole::Data, name: None, worker: false });
        let person = grant(&world, Role::Admin, None);
        let digest = "d".to_owned();
        world.apply_ok(Command::CreateToken { name: name("laptop"), digest, grant: person });
        for _ in 0..WRONG_MAX {
            world.apply_ok(Command::RecordFailedInvitation { name: name("door") });
            world.apply_refused(Command::RecordFailedInvitation { name: name("laptop") });
        }
        world.apply_refused(join(7, NodeRole::Data, "door"));
        assert!(world.cluster.tokens.contains_key(&name("laptop")));
    }

    fn add_device(world: &TestCluster, called: &str, ancestors: &[&str]) -> Command {
        let (grant, ancestors) = (grant(world, Role::Viewer, None), ancestors.iter().copied());
        let device = Box::new(Device {
            name: "phone".to_owned(),
            ancestors: ancestors.map(name).collect(),
            passkeys_until: grant.until,
            passkey: None,
        });
        Command::AddDevice { name: name(called), digest: "d".to_owned(), grant, device }
    }

    #[test]
    fn revocation_ends_descendants_and_sign_out_does_not() {
        for (command, expected) in [
            (Command::RevokeToken { name: name("link") }, &["other"][..]),
            (Command::RevokeToken { name: name("key") }, &["link", "other"]),
            (Command::SignOut { name: name("link") }, &["key", "other", "session"]),
        ] {
            let mut world = TestCluster::nodes(1);
            for (called, ancestors) in [
                ("link", &[][..]),
                ("other", &[]),
                ("key", &["link"]),
                ("session", &["link", "key"]),
            ] {
                world.apply_ok(add_device(&world, called, ancestors));
            }
            world.apply_ok(command);
            assert_eq!(Vec::from_iter(world.cluster.tokens.keys().map(Name::as_str)), expected);
        }
    }

    #[test]
    fn device_is_refused_if_its_parent_is_revoked_or_has_too_many() {
        let mut world = TestCluster::nodes(1);
        world.apply_refused(add_device(&world, "key", &["link"]));
        world.apply_ok(add_device(&world, "link", &[]));
        for number in 0..DESCENDANTS_MAX {
            world.apply_ok(add_device(&world, &format!("key-{number}"), &["link"]));
        }
        let refusal = world.apply_refused(add_device(&world, "session", &["link", "key-0"]));
        assert!(refusal.to_string().contains("which is the maximum"), "{refusal}");
    }

    #[test]
    fn ended_tokens_free_their_names_and_old_ones_are_removed() {
        let mut world = TestCluster::nodes(1);
        let make = |world: &TestCluster, called: &str| {
            let grant = grant(world, Role::Viewer, None);
            Command::CreateToken { name: name(called), digest: "d".to_owned(), grant }
        };
        let first = make(&world, "ci");
        world.apply_ok(first.clone());
        world.apply_refused(first);
        world.wait(3_600_001);
        let again = make(&world, "ci");
        world.apply_ok(again);
        world.wait(8 * 24 * 3_600_000);
        let other = make(&world, "other");
        world.apply_ok(other);
        let left: Vec<String> = world.cluster.tokens.keys().map(ToString::to_string).collect();
        assert_eq!(left, ["other"]);
        let mut past = grant(&world, Role::Viewer, None);
        past.until = Timestamp(5);
        let digest = "d".to_owned();
        world.apply_refused(Command::CreateToken { name: name("late"), digest, grant: past });
    }
}
