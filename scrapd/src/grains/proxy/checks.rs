//! Decides when each name is checked, and when the proxy may order a missing certificate. Pure.
//!
//! Traefik orders all missing certificates whenever its routes change, and at no other time. So a route has its resolver
//! only for a short time at each attempt. Its return repeats the order, and other changes cause none in between.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::routes::{addresses, routes};
use scrap_schema::route::RouteCheck;
use scrap_schema::spec::{HostName, Ingress, ProxySpec, Scheme};
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::unit::Span;

use super::probe::{Answer, Request};

/// The pause between checks begins with this time after a change, and doubles.
const FIRST_PAUSE: Span = Span::from_secs(1);
/// Longest pause for a name with a problem.
const PROBLEM_PAUSE: Span = Span::from_secs(20);
/// Longest pause for a working name. Services log each check, and some write to their disk.
const WORKING_PAUSE: Span = Span::from_secs(300);
/// Longest time for which a route has its resolver at an attempt.
const ATTEMPT: Span = Span::from_secs(60);
/// Numbers of attempts, each with the factor by which the pause grows after them. By default it ends at a day: Let's
/// Encrypt forgives one failure a day, and blocks a name after 1,152.
const STEPS: [(u64, u64); 3] = [(4, 2), (4, 2), (48, 24)];
const PAUSE_MAX: Span = Span::from_secs(24 * 3600);
/// Most checks that run at once.
const RUNNING_MAX: usize = 8;

/// What the checks depend on.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Targets {
    address: IpAddr,
    /// When the proxy was started.
    started: Timestamp,
    spec: ProxySpec,
    /// For each name: its rule, and since when its grain is known to run.
    names: BTreeMap<HostName, (Ingress, Option<Timestamp>)>,
}

impl Targets {
    /// Returns `None` unless the proxy runs.
    pub(super) fn of(cluster: &Cluster, (proxy, spec): (&Grain, &ProxySpec)) -> Option<Self> {
        let checked = routes(cluster).filter(|route| route.rule.scheme != Scheme::Acme);
        let is_online = |grain: &Grain| {
            grain
                .owner
                .and_then(|it| cluster.nodes.get(&it))
                .is_some_and(|it| it.liveness.is_online())
        };
        let since = |grain: &Grain| grain.started.filter(|_| is_online(grain));
        let names = checked.map(|it| (it.host.clone(), (it.rule.clone(), since(it.grain))));
        let (address, started) = (addresses(proxy).next()?, proxy.started?);
        Some(Self { address, started, spec: spec.clone(), names: names.collect() })
    }
}

/// The checks of all names.
#[derive(Debug, Default)]
pub(super) struct Checks {
    targets: Option<Targets>,
    names: BTreeMap<HostName, Watched>,
    /// For each missing certificate, by its first name: when its first order began.
    orders: BTreeMap<HostName, BootTime>,
    /// The names whose first order begins when the VPS of the proxy responds.
    pub(super) awaiting_vps: BTreeSet<HostName>,
}

#[derive(Debug, Default)]
struct Watched {
    last: Option<RouteCheck>,
    due: BootTime,
    pause: Span,
    is_running: bool,
}

/// Returns whether an attempt is open at this time after the first one, and the time until the next one begins.
fn attempt_at(elapsed: Span, retry_after: Span) -> (bool, Span) {
    let (mut rest, mut pause) = (elapsed.ms(), retry_after.ms().max(1));
    for (attempts, factor) in STEPS {
        let Some(later) = rest.checked_sub(pause * attempts) else { break };
        (rest, pause) = (later, (pause * factor).min(PAUSE_MAX.ms()));
    }
    let open_for = ATTEMPT.ms().min(retry_after.ms() / 2);
    (rest % pause < open_for, Span::from_ms(pause - rest % pause))
}

impl Checks {
    /// Takes over the present names. A restart of the proxy begins everything again.
    pub(super) fn follow(&mut self, targets: Option<Targets>, now: Now) {
        let before = std::mem::replace(&mut self.targets, targets);
        let both = before.as_ref().zip(self.targets.as_ref());
        let before = both.filter(|(before, after)| before.started == after.started).map(|it| it.0);
        if before.is_none() {
            (self.names, self.orders) = Default::default();
        }
        let Some(targets) = &self.targets else { return };
        self.names.retain(|host, _| targets.names.contains_key(host));
        for (host, target) in &targets.names {
            let watched = self.names.entry(host.clone()).or_default();
            if before.is_none_or(|it| it.names.get(host) != Some(target) || it.spec != targets.spec)
            {
                // The proxy needs a moment to read its routes.
                (watched.due, watched.pause) = (now.boot + FIRST_PAUSE, FIRST_PAUSE);
                watched.last.iter_mut().for_each(|last| last.failing_since = None);
            }
        }
        let possible = self.missing().filter(|(host, _)| !self.awaiting_vps.contains(host));
        let missing: BTreeSet<HostName> = possible.map(|it| it.1.clone()).collect();
        self.orders.retain(|name, _| missing.contains(name));
        for name in missing {
            self.orders.entry(name).or_insert(now.boot);
        }
    }

    /// Returns the names whose certificate the proxy has to order, each with the first name of this certificate.
    fn missing(&self) -> impl Iterator<Item = (&HostName, &HostName)> {
        self.names.iter().filter_map(|(host, watched)| {
            watched.last.as_ref()?.no_certificate_since?;
            let Targets { spec, names, .. } = self.targets.as_ref()?;
            let is_ordered =
                spec.acme.is_some() && names.get(host)?.0.scheme != Scheme::Passthrough;
            is_ordered.then(|| (host, spec.wildcard_of(host).unwrap_or(host)))
        })
    }

    /// Returns for each missing certificate whether an attempt is open, and the time until the next one.
    fn attempts(&self, now: Now) -> impl Iterator<Item = (&HostName, (bool, Span))> {
        self.missing().filter_map(move |(host, name)| {
            let elapsed = now.boot.since(*self.orders.get(name)?);
            Some((host, attempt_at(elapsed, self.targets.as_ref()?.spec.retry_after())))
        })
    }

    /// Returns the names whose certificate must not be ordered now.
    pub(super) fn paused_orders(&self, now: Now) -> BTreeSet<HostName> {
        let paused = self.attempts(now).filter(|(_, (is_open, _))| !is_open).map(|it| it.0);
        paused.chain(&self.awaiting_vps).cloned().collect()
    }

    /// Returns the requests that are due, and marks them as running.
    pub(super) fn take_due(&mut self, now: Now) -> Vec<Request> {
        let Some(Targets { address, names, .. }) = &self.targets else { return Vec::new() };
        let running = self.names.values().filter(|it| it.is_running).count();
        let due = self.names.iter_mut().filter(|(_, it)| !it.is_running && it.due <= now.boot);
        let request = |(host, watched): (&HostName, &mut Watched)| {
            let (rule, _) = names.get(host)?;
            watched.is_running = true;
            let (tls, is_http) = (rule.tls, rule.scheme.is_http());
            Some(Request { address: *address, host: host.clone(), tls, is_http })
        };
        due.take(RUNNING_MAX.saturating_sub(running)).filter_map(request).collect()
    }

    /// Returns the time until a check is due, or until an attempt may have begun or ended.
    pub(super) fn time_until_due(&self, now: Now) -> Option<Duration> {
        let waiting = self.names.values().filter(|it| !it.is_running && it.due > now.boot);
        let orders = self.missing().next().map(|_| FIRST_PAUSE);
        let next = waiting.map(|it| it.due.since(now.boot)).chain(orders).min()?;
        Some(Duration::from_millis(next.ms()))
    }

    /// Stores the answer to a request.
    pub(super) fn record(&mut self, request: &Request, answer: Answer, now: Now) {
        let Some(watched) = self.names.get_mut(&request.host) else { return };
        let (Answer { certificate, result }, last) = (answer, watched.last.take());
        let since =
            |holds: bool, before: Option<Timestamp>| holds.then(|| before.unwrap_or(now.wall));
        let status = result.as_ref().ok().copied().flatten();
        let fails = result.is_err() || status.is_some_and(|it| (502..=504).contains(&it));
        let failing_since = since(fails, last.as_ref().and_then(|it| it.failing_since));
        let known =
            last.filter(|_| request.tls).map(|it| (it.certificate, it.no_certificate_since));
        let (certificate, no_certificate_since) = match certificate {
            Some(found) => (found.clone(), since(found.is_none(), known.and_then(|it| it.1))),
            None => known.unwrap_or_default(),
        };
        let works = !fails && no_certificate_since.is_none();
        let longest = if works { WORKING_PAUSE } else { PROBLEM_PAUSE };
        // Traefik also answers 404 for a name that it has not read yet.
        let doubled = Span::from_ms(watched.pause.ms().saturating_mul(2)).min(longest);
        let pause = if works && status != Some(404) { longest } else { watched.pause.min(longest) };
        (watched.due, watched.pause, watched.is_running) = (now.boot + pause, doubled, false);
        let (at, error) = (now.wall, result.err());
        watched.last = Some(RouteCheck {
            at,
            status,
            error,
            failing_since,
            certificate,
            no_certificate_since,
            ordered: false,
            next_order: None,
        });
    }

    /// Returns the last check of each name.
    pub(super) fn results(&self, now: Now) -> BTreeMap<HostName, RouteCheck> {
        let attempts: BTreeMap<_, _> = self.attempts(now).collect();
        let result = |(host, watched): (&HostName, &Watched)| {
            let mut check = watched.last.clone()?;
            if let Some((is_open, rest)) = attempts.get(host) {
                // Whole seconds, so that the report does not change in each round.
                let next = (now.wall + *rest).0 / 1000 * 1000;
                (check.ordered, check.next_order) = (*is_open, Some(Timestamp(next)));
            }
            Some((host.clone(), check))
        };
        self.names.iter().filter_map(result).collect()
    }
}

#[cfg(test)]
mod tests;
