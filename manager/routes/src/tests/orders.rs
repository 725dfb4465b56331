//! Tests the back-off, the rate limits and the renewals.

use super::*;
use swarm_acme::schedule::{record_addresses, suggested_renewal};

#[test]
fn failed_validations_back_off_and_try_both_challenges() {
    let mut world = World::with_routes(SHOP);
    world.run(3 * DAY, &wrong_dns());
    assert_eq!(world.attempt_times(MINUTE), [0, 0, 1, 11, 111, 111, 1551, 1551, 2991, 2991]);
    let expected = "cluster-ca, error: shop.example.com resolves to 203.0.113.9, which is no node; refused; next attempt in 2 hours";
    assert_eq!(world.describe(SHOP), expected);
}

#[test]
fn a_rehearsal_serves_the_old_certificate_and_orders_none() {
    let mut world = World::with_routes(SHOP);
    world.run(MINUTE, &ISSUED);
    let cluster = Cluster {
        rehearsal: Some(Default::default()),
        ..Cluster::clone(world.state.cluster().unwrap())
    };
    world.commit(vec![Change::update(Object::Cluster(cluster.into()))]);
    world.deploy("blog", "blog.example.com");
    world.run(70 * DAY, &ISSUED);
    assert_eq!(world.attempts.len(), 1);
    assert!(world.describe(SHOP).starts_with("acme"));
}

#[test]
fn neither_deployments_nor_lost_leaders_exceed_five_failures_an_hour() {
    for outcome in [wrong_dns(), Outcome::LeaderLost] {
        let mut world = World::with_routes(SHOP);
        for _ in 0..200 {
            world.run(7 * MINUTE, &outcome);
            world.remove("shop");
            world.run(MINUTE, &outcome);
            world.deploy("shop", SHOP);
        }
        assert!(world.fits_bucket(5, HOUR), "{:?}", world.attempt_times(MINUTE));
        assert_eq!(world.attempts.len(), 5 + 200 * 8 / 12);
    }
}

#[test]
fn corrected_dns_ends_the_back_off_and_rotating_dns_does_not() {
    let mut world = World::with_routes(SHOP);
    let nodes = BTreeSet::from([[192, 0, 2, 1].into()]);
    for host in 0..100 {
        world.run(HOUR, &wrong_dns());
        world.edit(SHOP, |certificate| {
            record_addresses(certificate, &[[198, 51, 100, host].into()].into(), &nodes)
        });
    }
    assert_eq!(world.attempt_times(DAY).into_iter().filter(|day| *day == 3).count(), 2);
    world.edit(SHOP, |certificate| record_addresses(certificate, &nodes, &nodes));
    world.run(MINUTE, &ISSUED);
    assert_eq!(world.describe(SHOP), "acme");
}

#[test]
fn an_update_ends_the_back_off_but_not_the_servers_delay() {
    for (outcome, minute) in [
        (wrong_dns(), 240),
        (Outcome::Failed(FailureKind::Unsent), 240),
        (Outcome::RateLimited(DAY), 1440),
    ] {
        let mut world = World::with_routes(SHOP);
        world.run(4 * HOUR, &outcome);
        world.configure(|_| {});
        world.run(DAY, &ISSUED);
        assert_eq!(world.attempt_times(MINUTE).pop(), Some(minute));
    }
}

#[test]
fn an_order_with_a_url_continues_after_an_election_or_a_lost_response() {
    let mut world = World::with_routes(SHOP);
    world.settle(&BTreeSet::new());
    world.edit(SHOP, |certificate| certificate.order.as_mut().unwrap().url = Some("url".into()));
    world.run(5 * MINUTE, &Outcome::Failed(FailureKind::Transient));
    world.run(HOUR, &ISSUED);
    assert_eq!(world.attempt_times(MINUTE), [0, 1, 11]);
    assert_eq!(world.state.certificate_named(SHOP).unwrap().ended_orders.len(), 1);
}

fn world_with_names(count: usize, name: impl Fn(usize) -> String) -> World {
    let mut world = World::with_routes(&name(0));
    for (service, names) in (1..count).map(name).collect::<Vec<_>>().chunks(20).enumerate() {
        world.deploy(&format!("s{service}"), &names.join(","));
    }
    world
}

#[test]
fn a_domain_gets_fifty_new_certificates_and_then_one_every_202_minutes() {
    let mut world = world_with_names(110, |n| format!("h{n:03}.example.com"));

    world.run(MINUTE, &ISSUED);
    let waiting = world.describe("h109.example.com");
    world.run(21 * DAY, &ISSUED);

    let reason = "in 3 hours, because of the limit of 50 new certificates per domain and week";
    assert!(waiting.ends_with(reason), "{waiting}");
    let minutes = world.attempt_times(MINUTE);
    assert_eq!([minutes[49], minutes[50], minutes[51], minutes[109]], [0, 201, 403, 12_096]);
    assert!(world.fits_bucket(50, 7 * DAY));
}

#[test]
fn an_account_sends_300_orders_and_then_one_every_36_seconds_but_renews_at_once() {
    let mut world = world_with_names(310, |n| format!("www.example{n}.co.uk"));

    world.run(4 * HOUR, &ISSUED);
    let seconds = world.attempt_times(Duration::from_secs(1));
    world.now = world.now.after(70 * DAY);
    world.run(Duration::from_secs(1), &ISSUED);

    assert_eq!([seconds[299], seconds[300], seconds[309]], [0, 36, 360]);
    assert_eq!(world.attempts.len(), 2 * 310);
}

#[test]
fn the_servers_delay_is_no_failure_of_the_name() {
    let mut world = World::with_routes(SHOP);

    world.run(8 * MINUTE, &Outcome::RateLimited(Duration::from_secs(1)));
    world.run(2 * MINUTE, &wrong_dns());

    assert_eq!(world.attempt_times(MINUTE), [0, 1, 2, 3, 4, 5, 6, 7, 8, 8, 9]);
    assert_eq!(world.state.certificate_named(SHOP).unwrap().ended_orders.len(), 3);
}

#[test]
fn the_servers_delay_neither_repeats_nor_resets_the_back_off() {
    let mut world = World::with_routes(SHOP);

    world.run(111 * MINUTE, &wrong_dns());
    world.run(5 * MINUTE, &Outcome::RateLimited(5 * MINUTE));
    world.run(20 * HOUR, &wrong_dns());

    assert_eq!(world.attempt_times(MINUTE), [0, 0, 1, 11, 111, 116, 116]);
}

#[test]
fn an_accepted_order_outlasts_the_servers_delay() {
    let mut world = World::with_routes(SHOP);
    world.settle(&BTreeSet::new());
    world.edit(SHOP, |certificate| certificate.order.as_mut().unwrap().url = Some("url".into()));

    world.run(HOUR, &Outcome::RateLimited(5 * MINUTE));

    let order = world.state.certificate_named(SHOP).unwrap().order.clone();
    assert_eq!(order.unwrap().url.as_deref(), Some("url"));
}

#[test]
fn failing_names_leave_orders_and_slots_to_a_new_name() {
    let mut world = world_with_names(80, |n| format!("h{n}.example.org"));
    world.run(HOUR, &wrong_dns());
    world.deploy("new", SHOP);
    world.run(MINUTE, &ISSUED);
    assert_eq!(world.describe(SHOP), "acme");

    world.now = world.now.after(DAY);
    let stuck = world.settle(&BTreeSet::new()).orders.into_iter().map(|(name, _)| name).collect();
    world.deploy("newer", "new.example.com");
    assert_eq!(world.settle(&stuck).orders[0].0, "new.example.com");
}

#[test]
fn only_lets_encrypt_has_five_certificates_per_name_and_week() {
    for (directory, count) in [("", 5 + 20), ("https://ca.internal/directory", 58)] {
        let mut world = World::with_routes(SHOP);
        world.configure(|proxy| proxy.acme.directory = directory.into());

        world.run(29 * DAY, &Outcome::Issued(DAY));

        assert_eq!(world.attempts.len(), count);
        assert_eq!(world.fits_bucket(5, 7 * DAY), directory.is_empty());
        assert!(world.state.certificate_named(SHOP).unwrap().ended_orders.len() <= 11);
    }
}

#[test]
fn nothing_is_written_between_renewals() {
    let mut world = World::with_routes(SHOP);
    world.run(MINUTE, &ISSUED);
    let last_change = world.state.last_change();
    world.run(59 * DAY, &ISSUED);
    assert_eq!(world.state.last_change(), last_change);
    world.run(70 * DAY, &ISSUED);
    assert_eq!(world.attempt_times(DAY), [0, 60, 120]);
}

#[test]
fn a_renewal_window_applies_within_the_lifetime() {
    let keyed = KeyedChain {
        chain: String::new(),
        key: PrivateKey(String::new()),
        issued_at: START,
        expires_at: START.after(90 * DAY),
    };
    let renewal = |day: u32| {
        suggested_renewal(&keyed, &(START.after(day * DAY)..START.after((day + 2) * DAY)))
            .since(START)
    };
    assert_eq!([0, 30, 200].map(renewal), [HOUR, 30 * DAY, 81 * DAY]);
}
