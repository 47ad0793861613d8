//! Tests of the times of checks and orders.

use scrap_schema::route::RouteCertificate;
use scrap_schema::spec::{Acme, RETRY_AFTER};

use super::*;

fn at(seconds: u64) -> Now {
    let passed = Span::from_secs(seconds);
    Now { boot: BootTime(0) + passed, wall: Timestamp(0) + passed }
}

fn targets(started: i64) -> Option<Targets> {
    let host: HostName = "a.example.org".parse().unwrap();
    let spec = ProxySpec { acme: Some(Acme::default()), ..ProxySpec::default() };
    let names = [(host.clone(), (Ingress::route(80, host), None))].into();
    Some(Targets { address: [10, 0, 0, 1].into(), started: Timestamp(started), spec, names })
}

/// Runs the checks for some seconds. Returns the minutes in which an order began, and the number of requests.
fn run(
    checks: &mut Checks,
    seconds: std::ops::Range<u64>,
    has_certificate: bool,
) -> (Vec<u64>, usize) {
    let (mut orders, mut requests, mut was_paused) = (Vec::new(), 0, false);
    for now in seconds {
        checks.follow(targets(1), at(now));
        for request in checks.take_due(at(now)) {
            let found = RouteCertificate {
                expires: Timestamp(i64::MAX),
                validity: None,
                issuer: String::new(),
            };
            let certificate = Some(has_certificate.then_some(found));
            checks.record(&request, Answer { certificate, result: Ok(Some(200)) }, at(now));
            requests += 1;
        }
        let is_paused = !checks.paused_orders(at(now)).is_empty();
        orders.extend((was_paused && !is_paused).then_some(now / 60));
        was_paused = is_paused;
    }
    (orders, requests)
}

#[test]
fn failed_order_is_repeated_within_the_limits_of_lets_encrypt() {
    let mut checks = Checks::default();
    let (orders, _) = run(&mut checks, 0..6 * 3600, false);
    assert_eq!(orders, [15, 30, 45, 60, 90, 120, 150, 180, 240, 300]);
    let (now, check) = (at(6 * 3600 - 1), |all: BTreeMap<_, RouteCheck>| all.into_values().next());
    let next = check(checks.results(now)).unwrap().next_order.unwrap();
    assert!(next.since(now.wall) < Span::from_secs(5), "{next}");
    assert_eq!(checks.paused_orders(now).len(), 1);
    checks.follow(targets(2), now);
    assert!(checks.paused_orders(now).is_empty(), "a restart of the proxy does not order at once");
}

#[test]
fn first_order_waits_for_the_vps() {
    let awaiting_vps = targets(1).unwrap().names.into_keys().collect();
    let mut checks = Checks { awaiting_vps, ..Checks::default() };
    assert_eq!(checks.paused_orders(at(0)).len(), 1, "a name is ordered before its first check");
    assert_eq!(run(&mut checks, 0..1000, false).0, [0; 0]);
    assert_eq!(checks.paused_orders(at(1000)).len(), 1);
    checks.awaiting_vps.clear();
    checks.follow(targets(1), at(1000));
    assert!(checks.paused_orders(at(1000)).is_empty());
}

#[test]
fn name_that_never_resolves_ends_at_one_order_a_day() {
    let is_open = |minute: &u64| attempt_at(Span::from_secs(minute * 60), RETRY_AFTER).0;
    assert_eq!((3 * 1440..103 * 1440).filter(is_open).count(), 100);
}

#[test]
fn working_name_is_checked_rarely_and_keeps_its_resolver() {
    assert_eq!(run(&mut Checks::default(), 0..3600, true), (Vec::new(), 12));
}
