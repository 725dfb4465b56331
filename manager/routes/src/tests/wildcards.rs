//! Tests which names use DNS-01, and which hosts a wildcard serves.

use super::*;
use swarm_acme::{dns::zones::is_zone_occupied, schedule::choose_challenge};
use swarm_state::{ChallengeKind, DnsChallengeRecord};
use swarm_types::{DnsProvider, DnsZoneSpec};

const WILDCARD: &str = "*.example.com";

fn set_zone(world: &mut World, domains: &[&str]) {
    let mut cluster = Cluster {
        spec_version: Version::default(),
        ..Cluster::clone(world.state.cluster().unwrap())
    };
    let domains = domains.iter().map(|name| (*name).to_owned()).collect();
    cluster
        .dns_zones
        .insert("example.com".into(), DnsZoneSpec { domains, ..DnsZoneSpec::default() });
    world.commit(vec![Change::update(Object::Cluster(cluster.into()))]);
}

fn ordered_names(world: &World) -> Vec<&str> {
    world.attempts.iter().map(|(name, _)| name.as_str()).collect()
}

#[test]
fn a_wildcard_serves_its_hosts_until_they_have_their_own_certificates() {
    let mut world = World::with_routes("shop.example.com,a.b.example.com,*.notexample.com");
    set_zone(&mut world, &[WILDCARD]);
    world.run(DAY, &ISSUED);
    assert_eq!(ordered_names(&world), [WILDCARD, "a.b.example.com"]);
    assert_eq!(world.describe(SHOP), "acme");
    let served = served_certificates(&world.state, &compile_routes(&world.state).routes, world.now);
    assert_eq!([&served[SHOP].chain, &served[WILDCARD].chain], ["chain", "chain"]);

    set_zone(&mut world, &[]);
    world.run(MINUTE, &wrong_dns());
    assert!(
        world.describe(SHOP).starts_with("acme, warning: shop.example.com resolves"),
        "{}",
        world.describe(SHOP)
    );
}

#[test]
fn hosts_show_the_failure_of_their_wildcard_and_later_order_alone() {
    let failed = Outcome::Failed(FailureKind::DnsRecord);
    let mut world = World::with_routes(SHOP);
    set_zone(&mut world, &[WILDCARD]);
    world.run(5 * MINUTE, &failed);
    assert_eq!(
        world.describe(SHOP),
        "cluster-ca, error: *.example.com: refused; next attempt in 6 minutes"
    );
    world.run(7 * MINUTE, &failed);
    assert_eq!(ordered_names(&world), [WILDCARD, WILDCARD, WILDCARD, SHOP]);

    set_zone(&mut world, &[WILDCARD]);
    world.run(DAY, &ISSUED);
    world.attempts.clear();
    world.run(73 * DAY, &failed);
    assert!(!ordered_names(&world).contains(&SHOP));
    world.run(3 * DAY, &failed);
    assert!(ordered_names(&world).contains(&SHOP));
}

#[test]
fn hosts_wait_for_a_wildcard_that_the_server_defers() {
    let mut world = World::with_routes(SHOP);
    set_zone(&mut world, &[WILDCARD]);

    world.run(5 * HOUR, &Outcome::RateLimited(HOUR));

    assert_eq!(ordered_names(&world), [WILDCARD; 5]);
}

#[test]
fn a_host_in_a_zone_tries_dns_after_http() {
    let mut world = World::with_routes(SHOP);
    set_zone(&mut world, &[]);
    for kind in [
        ChallengeKind::Http01,
        ChallengeKind::Dns01,
        ChallengeKind::TlsAlpn01,
        ChallengeKind::Http01,
    ] {
        let (name, spec_version) = world.settle(&BTreeSet::new()).orders.remove(0);
        assert_eq!(choose_challenge(world.state.certificate_named(SHOP).unwrap(), true), kind);
        world.attempt(
            &name,
            spec_version,
            if kind == ChallengeKind::Dns01 {
                Outcome::Failed(FailureKind::DnsRecord)
            } else {
                wrong_dns()
            },
        );
        world.now = world.now.after(DAY);
    }
}

#[test]
fn a_record_that_remains_is_a_problem_without_its_route_and_without_the_proxy() {
    let mut world = World::with_routes(WILDCARD);
    set_zone(&mut world, &[]);
    world.run(MINUTE, &ISSUED);
    let name = "_acme-challenge.example.com".to_owned();
    let record = DnsChallengeRecord {
        zone: "example.com".into(),
        name,
        value: "x".into(),
        removal_error: Some("refused".into()),
    };
    world.edit(WILDCARD, |certificate| certificate.dns_record = Some(record));
    world.remove("shop");
    world.run(100 * DAY, &ISSUED);
    world.configure(|proxy| proxy.enabled = false);
    let findings = check_proxy(&world.state, &list_routes(&world.state, world.now));
    assert_eq!(
        findings[0].message,
        "the TXT record _acme-challenge.example.com may remain in DNS: refused"
    );
}

#[test]
fn a_record_makes_other_names_wait_only_at_a_provider_with_a_single_value() {
    let mut world = World::with_routes(WILDCARD);
    set_zone(&mut world, &[]);
    world.run(MINUTE, &ISSUED);
    let record = DnsChallengeRecord {
        zone: "example.com".into(),
        name: "_acme-challenge.example.com".into(),
        value: "x".into(),
        removal_error: None,
    };
    world.edit(WILDCARD, |certificate| certificate.dns_record = Some(record));

    for (provider, waits) in [(DnsProvider::Linode, false), (DnsProvider::DuckDns, true)] {
        let mut cluster = Cluster::clone(world.state.cluster().unwrap());
        cluster.dns_zones.get_mut("example.com").unwrap().provider = provider;
        world.commit(vec![Change::update(Object::Cluster(cluster.into()))]);

        assert_eq!(is_zone_occupied(&world.state, "example.com", "example.com"), waits);
        assert!(!is_zone_occupied(&world.state, "example.com", WILDCARD));
    }

    world.edit(WILDCARD, |certificate| {
        certificate.dns_record.as_mut().unwrap().removal_error = Some("refused".into());
    });
    assert!(!is_zone_occupied(&world.state, "example.com", "example.com"));
}
