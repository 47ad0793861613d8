//! The client of a request, with its role and the grains that it may access.

use axum::extract::FromRequestParts;
use axum::http::Extensions;
use axum::http::request::Parts;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::refusal::{HOST, Refusal};
use scrap_schema::access::Role;
use scrap_schema::command::GrainDefinition;
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::problem::Code;
use scrap_schema::spec::app::Service;
use scrap_schema::spec::{Discovery, GrainSpec, Labels, has_all, selector};

use crate::api::request::error::{ApiError, ApiResult};

/// Groups of the operating system whose members have a role in the cluster.
pub(crate) const GROUPS: [(&str, Role); 3] =
    [("scrap-admin", Role::Admin), ("scrap-operator", Role::Operator), ("scrap", Role::Viewer)];

/// How the client was identified. Errors use it to suggest a solution.
#[derive(Debug, Clone)]
pub(crate) enum PrincipalSource {
    /// It was not identified, for this reason.
    Unknown(ApiError),
    /// A local user, identified by the kernel.
    User(u32),
    /// A local user of another node, identified by that node.
    UserElsewhere(NodeId),
    /// A token: its name and the hash of its secret.
    Token(Name, String),
}

/// The client of a request, as far as this node knows it.
#[derive(Debug, Clone)]
pub(crate) struct Principal {
    /// Its role. `None`: it may do nothing.
    pub(crate) role: Option<Role>,
    /// Limits the client to grains with all of these labels. Empty: no limit.
    pub(crate) grains: Labels,
    /// Its name in messages and in the audit log: `token laptop`, `root on ada`.
    pub(crate) who: String,
    /// The account whose limits apply. All tokens that a person gets by logging in share one account.
    pub(crate) account: String,
    pub(crate) source: PrincipalSource,
}

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        Self::of(&parts.extensions).cloned()
    }
}

impl Principal {
    /// Returns the client of the request with these extensions.
    pub(crate) fn of(extensions: &Extensions) -> ApiResult<&Self> {
        extensions.get().ok_or_else(|| ApiError::internal("the request was not authenticated"))
    }

    /// Checks that the client has a role, for all grains.
    ///
    /// # Errors
    /// If it does not. The hint contains a solution.
    pub(crate) fn authorize(&self, needed: Role) -> ApiResult<()> {
        self.authorize_for_some_grains(needed)?;
        if self.grains.is_empty() {
            return Ok(());
        }
        let hint = "use a token that is not limited to some grains";
        Err(self.limited(", but this request needs access to all grains").hint(hint))
    }

    /// Returns the refusal for a client that is limited to some grains. `rest` continues the sentence.
    fn limited(&self, rest: &str) -> ApiError {
        let (who, grains) = (&self.who, selector(&self.grains));
        ApiError::new(Code::Forbidden, format!("{who} is limited to grains with {grains}{rest}"))
    }

    /// Checks that the client has a role, at least for some grains.
    ///
    /// # Errors
    /// If it does not. The hint contains a solution.
    pub(crate) fn authorize_for_some_grains(&self, needed: Role) -> ApiResult<()> {
        if let PrincipalSource::Unknown(why) = &self.source {
            return Err(why.clone());
        }
        if self.role >= Some(needed) {
            return Ok(());
        }
        let has = match self.role {
            Some(role) => format!("{} has the role {role}", self.who),
            None => format!("{} has no role in this cluster", self.who),
        };
        let failure = ApiError::new(
            Code::Forbidden,
            format!("{has}, but this request requires the role {needed}"),
        );
        Err(failure.hint(match &self.source {
            PrincipalSource::Unknown(_) | PrincipalSource::Token(..) => {
                format!("an admin can create a token with this role: `scrapctl token create NAME --role {needed}`")
            }
            PrincipalSource::UserElsewhere(_) => {
                "local users of a node that is not a voter are only viewers: run the command on a voter, \
                 or use a token, which an admin creates with `scrapctl token create NAME`"
                    .to_owned()
            }
            PrincipalSource::User(_) => {
                let group = group_for(needed);
                format!("run the command as root, or let root add you to the group `{group}`: `groupadd -f {group} && usermod -aG {group} NAME`")
            }
        }))
    }

    /// Returns the name of the invitation, if the client uses one.
    pub(crate) fn invitation(&self) -> Option<Name> {
        match (&self.source, self.role) {
            (PrincipalSource::Token(name, _), Some(Role::Join)) => Some(name.clone()),
            _ => None,
        }
    }

    /// Returns whether the client may see a grain with these labels.
    pub(crate) fn may_see(&self, of: &Labels) -> bool {
        has_all(of, &self.grains)
    }

    /// Checks that the client may see every grain that `text` could refer to.
    ///
    /// # Errors
    /// If it may not. The error is the same as for a grain that does not exist.
    pub(crate) fn check_may_find(&self, cluster: &Cluster, text: &str) -> ApiResult<()> {
        match self.grains.is_empty() {
            true => Ok(()),
            false => GrainScope { name: text.to_owned(), grains: self.grains.clone() }
                .check_valid(cluster),
        }
    }

    /// Returns whether the client may see a grain. If the grain does not exist any more, only clients without a limit
    /// may.
    pub(crate) fn may_see_id(&self, cluster: &Cluster, grain: Option<GrainId>) -> bool {
        self.grains.is_empty()
            || grain
                .and_then(|id| cluster.grains.get(&id))
                .is_some_and(|it| self.may_see(&it.labels))
    }

    /// Removes data about grains that the client may not see from a refusal.
    pub(crate) fn redact(&self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::AddressTaken { address, .. } if !self.grains.is_empty() => {
                Refusal::AddressTaken { address, by: "another grain".to_owned() }
            }
            Refusal::InUse { what, name, .. } if what == HOST && !self.grains.is_empty() => {
                Refusal::InUse { what, name, by: "another grain".to_owned() }
            }
            refusal => refusal,
        }
    }

    /// Checks that the client may create this grain, or change a grain with the spec `has` to it.
    ///
    /// # Errors
    /// If the client is limited to some grains, and the definition reaches beyond them. The error does not reveal
    /// whether a secret exists.
    pub(crate) fn check_definition(
        &self,
        definition: &GrainDefinition,
        has: Option<&GrainSpec>,
    ) -> ApiResult<()> {
        let GrainDefinition { labels, spec, .. } = definition;
        if self.grains.is_empty() {
            return Ok(());
        }
        if !self.may_see(labels) {
            let hint = "the grain must have these labels, before and after the change";
            return Err(self.limited("").hint(hint));
        }
        let refuse = |change: &str, remedy: &str| {
            let hint =
                format!("let an operator whose token is not limited to some grains {remedy}");
            Err(self.limited(&format!(", and may not {change}")).hint(hint))
        };
        // Secrets have no labels.
        let has_secret = |name: &Name| has.is_some_and(|it| it.program().secrets.contains(name));
        if let Some(name) = spec.program().secrets.iter().find(|name| !has_secret(name)) {
            return refuse(&format!("add the secret `{name}` to them"), "add it to `spec.secrets`");
        }
        // The proxy sees all requests of other grains and machines, and a DHCP server can redirect them.
        if spec.program().proxy.as_ref() != has.and_then(|it| it.program().proxy.as_ref()) {
            return refuse("set `proxy`", "do it");
        }
        // Its ports are public whatever the router forwards.
        if spec.program().tunnel.as_ref() != has.and_then(|it| it.program().tunnel.as_ref()) {
            return refuse("set `tunnel`", "do it");
        }
        let serves_dhcp =
            |spec: &GrainSpec| spec.networks().any(|it| it.discovery.contains(&Discovery::Dhcp));
        if serves_dhcp(spec) && !has.is_some_and(serves_dhcp) {
            return refuse("set `discovery: [dhcp]`", "do it");
        }
        // Images have no labels, and nodes contact their registries.
        let present = || has.iter().filter_map(|it| it.app()).flat_map(|app| app.services.values());
        let is_new = |it: &Service| {
            !present().any(|old| (&old.image, &old.digest) == (&it.image, &it.digest))
        };
        if spec.app().into_iter().flat_map(|app| app.services.values()).any(is_new) {
            return refuse("add images to them", "do it");
        }
        Ok(())
    }
}

/// Returns the group with the lowest role that is sufficient.
fn group_for(role: Role) -> &'static str {
    // `GROUPS` begins with the highest role.
    GROUPS.iter().rev().find(|(_, has)| *has >= role).map_or(GROUPS[0].0, |(name, _)| name)
}

/// The permission of a client that is limited to some grains, for the grain in the path. The labels of the grain can
/// change while the request or the response is still being sent.
#[derive(Debug, Clone)]
pub(crate) struct GrainScope {
    pub(crate) name: String,
    pub(crate) grains: Labels,
}

impl GrainScope {
    /// Checks that the permission is still valid.
    ///
    /// # Errors
    /// If it is not. The error is the same as for a grain that does not exist.
    pub(crate) fn check_valid(&self, cluster: &Cluster) -> ApiResult<()> {
        let mut meant = matching_grains(cluster, &self.name).peekable();
        let is_visible =
            meant.peek().is_some() && meant.all(|grain| has_all(&grain.labels, &self.grains));
        if is_visible { Ok(()) } else { Err(ApiError::not_found("grain", &self.name)) }
    }

    /// Returns a test whether the permission is still valid. It also works after the grain was renamed.
    pub(crate) fn still_valid(self, cluster: &Cluster) -> impl Fn(&Cluster) -> bool + use<> {
        let mut meant = matching_grains(cluster, &self.name).map(|grain| grain.id);
        let only = meant.next().filter(|_| meant.next().is_none());
        drop(meant);
        move |cluster| match only {
            Some(id) => {
                cluster.grains.get(&id).is_some_and(|grain| has_all(&grain.labels, &self.grains))
            }
            None => self.check_valid(cluster).is_ok(),
        }
    }
}

/// Returns every grain that a handler could find by this text.
fn matching_grains<'a>(
    cluster: &'a Cluster,
    text: &'a str,
) -> Box<dyn Iterator<Item = &'a Grain> + 'a> {
    let live = text.parse::<Name>().ok().and_then(|name| cluster.grain_named(&name));
    let exact = live.or_else(|| cluster.grains.get(&text.parse::<GrainId>().ok()?));
    match exact {
        Some(exact) => Box::new(std::iter::once(exact)),
        None => Box::new(cluster.grains.values().filter(move |grain| grain.name.as_str() == text)),
    }
}
