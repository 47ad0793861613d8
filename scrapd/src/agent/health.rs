//! Health checks of running grains, with one task for each grain. The checks are frequent until the grain answers or
//! its grace period ends. Then they have the interval of its spec. A grain without a check counts as healthy once its
//! program runs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use scrap_decide::node::{Pause, RunFacts};
use scrap_host::os::clock;
use scrap_host::runtime::{Activity, Runtime, ServiceState};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::Health;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::first_answer::{FirstAnswer, TRIAL_INTERVAL};
use super::outages;
use super::probes::{Prober, WORD_MAX};
use super::service_restarts::RestartReporter;
use crate::local::LocalNode;
use crate::local::agent_state::AgentState;
use crate::local::agent_state::update::{CheckFailure, HealthCheckResult, Update};

/// First pause between two checks of a grain that is starting.
const STARTUP_INTERVAL: Duration = Duration::from_millis(15);
/// Interval in which an unhealthy grain is queried for the state of its services, and limit for one query.
const INSIDE_EVERY: Duration = Duration::from_secs(30);
pub(super) const INSIDE_WITHIN: Duration = Duration::from_secs(5);
/// Maximum number of services in an error.
const SERVICES_MAX: usize = 3;
/// Time after which failures count although packages are being installed. The package manager may wait for input.
const INSTALLING_MAX: Duration = Duration::from_secs(30 * 60);
/// Longest pause between two checks of a grain that is starting. The pause grows, so that a slow start does not cause a
/// hundred checks per second.
const STARTUP_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Starts a task for every running grain that has none.
pub(super) fn start_watchers(
    local: &Arc<LocalNode>,
    tasks: &TaskTracker,
    shutdown: &CancellationToken,
) {
    let new: Vec<(GrainId, Epoch, u64)> = local.agent.with(|state| {
        let mut new = Vec::new();
        let runs = state.facts.runs.iter();
        for (grain, run) in runs.filter(|(_, run)| run.alive && run.pause.is_none()) {
            let start = state.starts.get(grain).copied().unwrap_or(0);
            if state.watched.insert(*grain, (run.epoch, start)) != Some((run.epoch, start)) {
                new.push((*grain, run.epoch, start));
            }
        }
        new
    });
    for (grain, epoch, start) in new {
        local.agent.gates_changed.notify_one();
        tasks.spawn(watch_grain(local.clone(), grain, epoch, start, shutdown.clone()));
    }
}

/// What is checked, according to the replicated state.
struct CheckTarget {
    health: Option<Health>,
    /// Time after a start in which failed checks do not count.
    grace: Span,
    /// Generation of the spec with these checks.
    generation: u64,
    /// The addresses of the grain, IPv4 first. Empty for a container without a network.
    addresses: Vec<IpAddr>,
    is_in_maintenance: bool,
    is_app: bool,
    /// Whether checks cannot use its interface: a restore test has none, and a synchronous copy would delay them.
    from_inside: bool,
}

impl CheckTarget {
    fn read(local: &LocalNode, grain: GrainId) -> Option<Self> {
        local.consensus.read(|cluster| {
            let grain = cluster.grains.get(&grain)?;
            let attachment = grain.attachment();
            let v4 = attachment.and_then(|attachment| attachment.v4).map(IpAddr::V4);
            let v6 = attachment.and_then(|attachment| attachment.v6).map(IpAddr::V6);
            let mut addresses: Vec<IpAddr> = v4.into_iter().chain(v6).collect();
            if addresses.is_empty() && (!grain.spec.is_isolated() || grain.backups.is_test) {
                // A grain that is a program of this machine listens on an address of the machine.
                addresses = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            }
            Some(Self {
                // No service can pass a check while it waits for its data.
                health: match grain.spec.incoming() {
                    Some(_) => Some(scrap_schema::spec::app::default_health()),
                    None => grain.program().health.clone(),
                },
                grace: grain.spec.health_grace().unwrap_or_default(),
                generation: grain.generation,
                addresses,
                is_in_maintenance: grain.maintenance.is_some(),
                is_app: grain.spec.app().is_some(),
                from_inside: grain.backups.is_test || cluster.is_gated(grain),
            })
        })
    }

    /// Returns the interval of the checks.
    fn every(&self) -> Duration {
        let every = self.health.as_ref().map(|health| Duration::from_millis(health.every.ms()));
        every.unwrap_or(STARTUP_INTERVAL_MAX).max(STARTUP_INTERVAL)
    }
}

async fn watch_grain(
    local: Arc<LocalNode>,
    grain: GrainId,
    epoch: Epoch,
    start: u64,
    shutdown: CancellationToken,
) {
    if scrap_host::app::has_next_plan(&local.host.apps.folder(grain)) {
        local.agent.with(|state| state.apply_update(Update::Paused(grain, Pause::Interrupted)));
        return local.agent.wake();
    }
    let (mut watcher, mut restarts) = (Watcher::new(grain, start), RestartReporter::new(grain));
    loop {
        let run = local.agent.with(|state| {
            let is_current = state.watched.get(&grain) == Some(&(epoch, start));
            state.facts.runs.get(&grain).filter(|run| is_current && run.alive).cloned()
        });
        let (Some(run), Some(target)) = (run, CheckTarget::read(&local, grain)) else { return };
        let pause = watcher.check(&local, &run, &target).await;
        if target.is_app {
            restarts.report(&local).await;
        }
        tokio::select! {
            () = watcher.pause(&local, &run, &target, pause) => (),
            () = shutdown.cancelled() => return,
        }
    }
}

/// Checks one run of a grain.
struct Watcher {
    grain: GrainId,
    start: u64,
    prober: Prober,
    first_answer: FirstAnswer,
    /// Next pause while the grain is starting.
    startup_pause: Duration,
    /// What the grain's own init has last reported while the checks fail, and when. It can contain the cause.
    services: Option<(String, Instant)>,
    /// End of the last restart of a service that the prober takes into account.
    service_restarted: Option<BootTime>,
    /// Since when checks fail while packages are being installed.
    installing_since: Option<Instant>,
}

impl Watcher {
    fn new(grain: GrainId, start: u64) -> Self {
        Self {
            grain,
            start,
            prober: Prober::new(grain),
            first_answer: FirstAnswer::default(),
            startup_pause: STARTUP_INTERVAL,
            services: None,
            service_restarted: None,
            installing_since: None,
        }
    }

    /// Runs all checks once and records the result. Returns the pause until the next time.
    async fn check(&mut self, local: &LocalNode, run: &RunFacts, target: &CheckTarget) -> Duration {
        let restarted = run.restarted_services.values().max().copied();
        if restarted != self.service_restarted {
            self.service_restarted = restarted;
            self.prober.forget_addresses();
        }
        self.prober.from_inside = target.from_inside;
        let (has_answered, began) = (run.ready.is_some(), clock::wall());
        let result = match &target.health {
            Some(health) => {
                // Further addresses must not delay the start. One loopback address is enough, because clients use
                // neither of them.
                let all = has_answered && !target.addresses.iter().all(IpAddr::is_loopback);
                self.prober.check(&local.host.runtime, &target.addresses, health, all).await
            }
            None if run.uptime >= RunFacts::STAYS_UP => Ok(()),
            // It is not verified yet that the program stays up.
            None if run.up => return self.next_startup_pause(),
            None => {
                let why = "its program does not run".to_owned();
                Err(CheckFailure { why, service: None, is_service_unknown: false })
            }
        };
        let result = match target.is_app && !has_answered {
            true => self.first_answer.confirm(local, self.grain, &mut self.prober, result).await,
            false => Some(result),
        };
        let Some(result) = result else { return TRIAL_INTERVAL };
        // One of its services can have been restarted during the check.
        let run = local.agent.with(|state| state.facts.runs.get(&self.grain).cloned());
        let Some(run) = run else { return target.every() };
        let (grace, now) = (target.grace, clock::boot_time());
        let (result, counts) = match result {
            Ok(()) => {
                (self.services, self.installing_since) = (None, None);
                (Ok(()), true)
            }
            // Its error contains the state of the services already.
            Err(failure) if target.is_app => {
                let counts = self.prober.has_failed_service || run.should_answer(grace, now);
                (Err(failure), counts && !target.is_in_maintenance)
            }
            Err(mut failure) if run.should_answer(grace, now) => {
                self.append_services(local, &mut failure.why).await;
                let is_postponed = self.wait_for_packages(local, &mut failure.why).await;
                (Err(failure), !is_postponed && !target.is_in_maintenance)
            }
            Err(failure) => (Err(failure), false),
        };
        let healthy = result.is_ok();
        let start = run.up_since.filter(|_| target.health.is_none());
        let at = clock::wall() - start.map_or(Span::ZERO, |start| now.since(start));
        let (start, generation) = (self.start, target.generation);
        let checked = HealthCheckResult { start, generation, result, counts, at };
        record_result(local, self.grain, checked);
        outages::record_check(local, self.grain, began, healthy.then_some(at));
        if healthy && target.health.is_none() {
            // Grains without a health check share one wake-up. The checks of other grains stay spread over time.
            return clock::until_multiple(target.every());
        }
        if healthy || !is_starting(&run, grace, now) {
            return target.every();
        }
        self.next_startup_pause().min(target.every())
    }

    /// Waits until the next check is due, and measures outages meanwhile.
    async fn pause(
        &mut self,
        local: &LocalNode,
        run: &RunFacts,
        target: &CheckTarget,
        pause: Duration,
    ) {
        let health = target.health.as_ref().filter(|_| !target.is_app || run.ready.is_some());
        let Some(health) = health else { return tokio::time::sleep(pause).await };
        let Self { grain, prober, .. } = self;
        outages::measure_during(local, *grain, pause, prober, &target.addresses, health).await;
    }

    /// Returns the next pause while the grain is starting.
    fn next_startup_pause(&mut self) -> Duration {
        let pause = self.startup_pause;
        self.startup_pause = (pause * 5 / 4).min(STARTUP_INTERVAL_MAX);
        pause
    }

    /// Returns whether a failure does not count because packages are being installed in the grain. An upgrade stops
    /// services for a while, and a restart of the container would interrupt it. Adds this to the error.
    async fn wait_for_packages(&mut self, local: &LocalNode, why: &mut String) -> bool {
        let query =
            tokio::time::timeout(INSIDE_WITHIN, local.host.runtime.is_installing(self.grain));
        if !matches!(query.await, Ok(Ok(true))) {
            self.installing_since = None;
            return false;
        }
        let since = self.installing_since.get_or_insert_with(Instant::now);
        let is_postponed = since.elapsed() < INSTALLING_MAX;
        if is_postponed {
            why.push_str("; nothing is restarted while packages are being installed");
        }
        is_postponed
    }

    /// Adds the state of the services to an error. Without an answer, the error stays as it is.
    async fn append_services(&mut self, local: &LocalNode, why: &mut String) {
        if self.services.as_ref().is_none_or(|(_, at)| at.elapsed() >= INSIDE_EVERY) {
            let query =
                tokio::time::timeout(INSIDE_WITHIN, local.host.runtime.services(self.grain));
            let services = query.await.ok().and_then(Result::ok).unwrap_or_default();
            self.services = Some((describe_unhealthy(&services), Instant::now()));
        }
        if let Some((reported, _)) = &self.services {
            why.push_str(reported);
        }
    }
}

/// Returns the services that failed or are changing their state, as the end of a sentence.
fn describe_unhealthy(services: &[ServiceState]) -> String {
    // The grain determines both texts, so their length is limited.
    let short = |text: &str| text.chars().take(WORD_MAX).collect::<String>();
    let message =
        |service: &ServiceState| format!("{} is {}", short(&service.name), short(&service.words));
    let is_unhealthy = |service: &&ServiceState| match service.activity {
        Activity::Failed | Activity::Changing => true,
        Activity::Active | Activity::Inactive => false,
    };
    let unhealthy: Vec<String> =
        services.iter().filter(is_unhealthy).take(SERVICES_MAX).map(message).collect();
    if unhealthy.is_empty() {
        String::new()
    } else {
        format!("; services in the grain: {}", unhealthy.join(", "))
    }
}

/// Returns whether the next check follows soon, because the grain has just been started. After the grace period, the
/// checks have the interval of the spec. Otherwise the three failures that restart a grain would take three seconds.
fn is_starting(run: &RunFacts, grace: Span, now: BootTime) -> bool {
    run.ready.is_none() && !run.should_answer(grace, now)
}

fn record_result(local: &LocalNode, grain: GrainId, checked: HealthCheckResult) {
    let changed = local.agent.with(|state| {
        let health =
            |state: &AgentState| state.facts.runs.get(&grain).map(|run| (run.healthy, run.failing));
        let before = health(state);
        state.apply_update(Update::Health(grain, checked));
        before != health(state)
    });
    if changed {
        local.agent.wake();
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::time::Timestamp;

    use super::*;

    #[test]
    fn checks_are_frequent_only_in_the_grace_period() {
        let mut run = RunFacts { since: BootTime(1_000), ..RunFacts::default() };
        let is_starting = |run: &RunFacts, at| is_starting(run, Span::from_secs(30), BootTime(at));
        assert!(is_starting(&run, 30_999));
        assert!(!is_starting(&run, 31_000));
        run.ready = Some(Timestamp(1));
        assert!(!is_starting(&run, 2_000));
    }

    #[test]
    fn failed_services_are_listed_with_limited_length() {
        let service = |name: &str, activity, words: &str| ServiceState {
            name: name.to_owned(),
            activity,
            words: words.to_owned(),
            restarts: None,
        };
        let harmless =
            [service("a", Activity::Active, "run"), service("b", Activity::Inactive, "down")];
        assert_eq!(describe_unhealthy(&harmless), "");
        let nginx = service("nginx", Activity::Changing, "down (normally up, want up)");
        assert_eq!(
            describe_unhealthy(&[nginx]),
            "; services in the grain: nginx is down (normally up, want up)"
        );
        let mad = service(&"x".repeat(1000), Activity::Failed, &"y".repeat(1000));
        let message = describe_unhealthy(&vec![mad; 9]);
        assert_eq!(message.matches(" is ").count(), SERVICES_MAX);
        assert!(message.len() < 600, "{message}");
    }
}
