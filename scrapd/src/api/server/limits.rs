//! Limits for the clients of this node: requests, changes, and the size and duration of a request. The number of
//! requests of local users is not limited, because they can overload the machine in other ways, too.

use std::hash::Hash;
use std::net::IpAddr;
use std::num::NonZeroU32;

use governor::clock::{Clock, DefaultClock};
use governor::{DefaultKeyedRateLimiter, NotUntil, Quota, RateLimiter};
use scrap_schema::access::Role;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;

use super::keyed_semaphore::{KeyedSemaphore, Permit};
use crate::api::access::principal::{Principal, PrincipalSource};
use crate::api::request::error::{ApiError, ApiResult};
use crate::config::ApiLimits;

/// With more accounts or addresses than this, the inactive ones are forgotten.
const KEYS_MAX: usize = 4_096;

/// Counts requests. Requests that exceed a limit are not in the audit log.
pub struct ClientLimits {
    pub(crate) allowance: ApiLimits,
    under_way: KeyedSemaphore,
    tokens: DefaultKeyedRateLimiter<String>,
    changes: DefaultKeyedRateLimiter<String>,
    refusals: DefaultKeyedRateLimiter<String>,
    anonymous: DefaultKeyedRateLimiter<IpAddr>,
    people: DefaultKeyedRateLimiter<String>,
}

impl ClientLimits {
    /// Creates the counters.
    #[must_use]
    pub fn new(allowance: ApiLimits) -> Self {
        let ApiLimits { requests, changes, anonymous, logins, .. } = allowance;
        let burst = requests.saturating_mul(NonZeroU32::MIN.saturating_add(1));
        Self {
            allowance,
            under_way: KeyedSemaphore::default(),
            tokens: RateLimiter::keyed(Quota::per_second(requests).allow_burst(burst)),
            changes: RateLimiter::keyed(Quota::per_hour(changes)),
            refusals: RateLimiter::keyed(Quota::per_hour(changes)),
            anonymous: RateLimiter::keyed(Quota::per_minute(anonymous)),
            people: RateLimiter::keyed(Quota::per_hour(logins)),
        }
    }

    /// Counts a request.
    ///
    /// # Errors
    /// If the client has reached its limit. The failure contains the time until it can try again.
    pub(crate) fn count_request(
        &self,
        principal: &Principal,
        from: Option<IpAddr>,
    ) -> ApiResult<()> {
        let checked = match (&principal.source, from) {
            (PrincipalSource::Token(..), _) => check(&self.tokens, &principal.account),
            // A valid token is accepted from every address, even if the address has reached its limit.
            (PrincipalSource::Unknown(_), Some(from)) => {
                check(&self.anonymous, &client_prefix(from))
            }
            (PrincipalSource::Unknown(_), None)
            | (PrincipalSource::User(_) | PrincipalSource::UserElsewhere(_), _) => Ok(()),
        };
        checked.map_err(|until| rate_limit_error(&principal.who, &until))
    }

    /// Counts a request as running until the permit is dropped.
    ///
    /// # Errors
    /// If too many requests of the account are running.
    pub(crate) fn count_running_request(
        &self,
        principal: &Principal,
        here: &Name,
    ) -> ApiResult<Option<Permit>> {
        let PrincipalSource::Token(..) = principal.source else { return Ok(None) };
        let most = self.allowance.at_once;
        let begun = self.under_way.try_acquire(&principal.account, most);
        begun.map(Some).ok_or_else(|| {
            let who = &principal.account;
            let detail = format!("{most} requests from {who} are already running on node {here}");
            ApiError::new(Code::TooManyRequests, detail).hint(format!(
                "end some of them: streams of events or logs count until they end. Or raise `at_once` under `[limits]` in the configuration of node {here}"
            ))
        })
    }

    /// Counts a change.
    ///
    /// # Errors
    /// If the client has reached its limit. The failure contains the time until it can try again.
    pub(crate) fn count_change(&self, principal: &Principal) -> ApiResult<()> {
        if principal.role == Some(Role::Admin)
            || matches!(principal.source, PrincipalSource::Unknown(_))
        {
            return Ok(());
        }
        check(&self.changes, &principal.account).map_err(|until| {
            let (who, most) = (&principal.account, self.allowance.changes);
            let mut failure = rate_limit_error(who, &until);
            failure.problem.detail =
                format!("{who} has reached the limit of {most} changes per hour");
            failure
        })
    }

    /// Returns whether the audit log should contain a refusal. Otherwise a client that is refused all the time would
    /// push out the refusals of others.
    pub(crate) fn may_audit_refusal(&self, principal: &Principal) -> bool {
        matches!(principal.source, PrincipalSource::Unknown(_))
            || check(&self.refusals, &principal.account).is_ok()
    }

    /// Counts a login.
    ///
    /// # Errors
    /// If the person has reached the limit. The failure contains the time until the next attempt.
    pub(crate) fn count_login(&self, person: &String) -> ApiResult<()> {
        check(&self.people, person).map_err(|until| rate_limit_error(person, &until))
    }
}

/// Counts an event for a key. If there are too many keys, inactive ones are removed first.
fn check<K: Clone + Hash + Eq>(
    limiter: &DefaultKeyedRateLimiter<K>,
    key: &K,
) -> Result<(), NotUntil<<DefaultClock as Clock>::Instant>> {
    if limiter.len() > KEYS_MAX {
        limiter.retain_recent();
    }
    limiter.check_key(key)
}

fn rate_limit_error(who: &str, until: &NotUntil<<DefaultClock as Clock>::Instant>) -> ApiError {
    let wait = until.wait_time_from(DefaultClock::default().now());
    let seconds = u32::try_from(wait.as_secs()).unwrap_or(u32::MAX).saturating_add(1);
    ApiError::new(Code::TooManyRequests, format!("too many requests from {who}"))
        .hint(format!("retry in {seconds} s"))
        .retry_in(seconds)
}

/// Returns the address of a client, or its /64 prefix for IPv6, because one client can use 2⁶⁴ addresses.
pub(crate) fn client_prefix(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() >> 64 << 64).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn principal(source: PrincipalSource) -> Principal {
        let who = "test client".to_owned();
        let (role, grains, account) = (Some(Role::Viewer), Default::default(), who.clone());
        Principal { role, grains, who, account, source }
    }

    #[test]
    fn rate_limits_apply_to_each_client_separately() {
        let few = NonZeroU32::new(5).unwrap();
        let limits = ClientLimits::new(ApiLimits { requests: few, ..ApiLimits::default() });
        let (token, root) = (
            principal(PrincipalSource::Token("x".parse().unwrap(), String::new())),
            principal(PrincipalSource::User(0)),
        );
        let at = |text: &str| Some(text.parse().unwrap());
        let asked = |who: &Principal, from| {
            (0..100).filter(|_| limits.count_request(who, from).is_ok()).count()
        };
        assert!((10..50).contains(&asked(&token, at("10.0.0.9"))));
        assert_eq!(asked(&root, None), 100);
        let anonymous_client = principal(PrincipalSource::Unknown(ApiError::internal("")));
        assert!((20..50).contains(&asked(&anonymous_client, at("fd00::1"))));
        let failure = limits.count_request(&anonymous_client, at("fd00::2")).unwrap_err();
        assert!(failure.retry_after.is_some_and(|seconds| seconds > 0));
        assert!(asked(&anonymous_client, at("fd00:0:0:1::1")) > 0);
        let changes = |who| (0..2_000).filter(|_| limits.count_change(who).is_ok()).count();
        let admin = Principal { role: Some(Role::Admin), ..token.clone() };
        assert!((1_000..1_100).contains(&changes(&token)) && changes(&admin) == 2_000);
        let user = Principal {
            account: "user 7 on ada".to_owned(),
            ..principal(PrincipalSource::User(7))
        };
        assert!((1_000..1_100).contains(&changes(&user)));
        let refusals = |who| (0..2_000).filter(|_| limits.may_audit_refusal(who)).count();
        assert!((1_000..1_100).contains(&refusals(&admin)) && refusals(&anonymous_client) == 2_000);
        let logins =
            |who: &str| (0..100).filter(|_| limits.count_login(&who.to_owned()).is_ok()).count();
        assert!((30..40).contains(&logins("ana")) && logins("bo") >= 30);
    }
}
