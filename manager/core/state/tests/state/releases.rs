//! Tests which batches and snapshots need a newer release.

use crate::objects::{Fixture, batch, cluster};
use std::sync::Arc;
use swarm_state::{
    Batch, Change, Cluster, Feature, Object, Requirement, State, snapshot::SnapshotError,
};
use swarm_types::{Actor, DnsProvider, DnsZoneSpec, Release};

const LABEL: &str = "swarm.min-release";
const FUTURE: Release = Release::new(99, 0);

/// Updates the service with a spec that has one label.
fn label(fixture: &Fixture, name: &str, value: &str) -> Batch {
    let mut service = (**fixture.state.service(fixture.service).expect("stored")).clone();
    service.previous = Some(service.current.clone());
    Arc::make_mut(&mut service.current.spec).labels = [(name.into(), value.into())].into();
    batch(Actor::Operator, vec![Change::update(Object::Service(Arc::new(service)))])
}

fn apply(state: &mut State, batch: Batch) {
    assert!(state.apply(state.applied() + 1, vec![batch]).results[0].is_ok());
}

fn require(state: &mut State, release: Release) {
    let cluster = Cluster { min_release: Some(release), ..cluster() };
    apply(state, batch(Actor::Operator, vec![Change::create(Object::Cluster(Arc::new(cluster)))]));
}

#[test]
fn only_a_label_beyond_the_minimum_release_is_a_requirement() {
    let mut fixture = Fixture::new();
    let unmet = |fixture: &Fixture, name, value| {
        Requirement::unmet(&fixture.state, &label(fixture, name, value))
    };
    assert_eq!(
        unmet(&fixture, LABEL, "99.0"),
        Some(Requirement { release: FUTURE, feature: Feature::Label(LABEL.into()) })
    );
    for (name, value) in [(LABEL, "0.1"), (LABEL, "soon"), ("swarm.cronjob.enable", "99.0")] {
        assert_eq!(unmet(&fixture, name, value), None, "{name}={value}");
    }
    require(&mut fixture.state, FUTURE);
    assert_eq!(unmet(&fixture, LABEL, "99.0"), None);
    assert!(unmet(&fixture, LABEL, "99.1").is_some());
}

#[test]
fn a_label_of_the_current_or_the_previous_spec_is_no_requirement() {
    let mut fixture = Fixture::new();
    for (name, is_required) in [(LABEL, false), ("other", false), ("third", true)] {
        let update = label(&fixture, name, "99.0");
        apply(&mut fixture.state, update);
        assert_eq!(
            Requirement::unmet(&fixture.state, &label(&fixture, LABEL, "99.0")).is_some(),
            is_required,
            "after {name}"
        );
    }
}

#[test]
fn a_snapshot_keeps_the_minimum_release_and_an_older_build_rejects_it() {
    let reload = |release| {
        let mut state = Fixture::new().state;
        require(&mut state, release);
        let mut bytes = Vec::new();
        state.write_to(&mut bytes).expect("written");
        State::read_from(&mut bytes.as_slice())
    };
    assert!(reload(Release::CURRENT).is_ok_and(|state| {
        state.cluster().is_some_and(|c| c.min_release == Some(Release::CURRENT))
    }));
    assert!(matches!(reload(FUTURE), Err(SnapshotError::Newer(_))));
}

#[test]
fn encryption_needs_the_second_release_and_a_new_cluster_records_that() {
    let mut fixture = Fixture::new();
    require(&mut fixture.state, Release::FIRST);
    for (is_on, expected) in [(false, None), (true, Some(Release::V0_2))] {
        let mut cluster = cluster();
        cluster.api.spec.encrypt_data_path = Some(is_on);
        assert_eq!(Cluster::new(cluster.api.clone(), String::new()).min_release, expected);
        let update =
            batch(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
        assert_eq!(
            Requirement::unmet(&fixture.state, &update).map(|requirement| requirement.release),
            expected
        );
    }
}

#[test]
fn the_newest_provider_of_the_zones_decides_the_release() {
    let mut fixture = Fixture::new();
    require(&mut fixture.state, Release::V0_2);
    let unmet = |providers: &[DnsProvider]| {
        let mut cluster = cluster();
        for &provider in providers {
            let zone = DnsZoneSpec { provider, ..DnsZoneSpec::default() };
            cluster.dns_zones.insert(format!("{provider}.test"), zone);
        }
        let update = Change::update(Object::Cluster(Arc::new(cluster)));
        Requirement::unmet(&fixture.state, &batch(Actor::Operator, vec![update]))
    };

    let mixed = unmet(&[DnsProvider::Cloudflare, DnsProvider::Linode, DnsProvider::Route53]);
    let ungated = DnsProvider::ALL.iter().filter(|provider| unmet(&[**provider]).is_none());

    let feature = Feature::DnsZone(DnsProvider::Linode);
    assert_eq!(mixed, Some(Requirement { release: Release::V0_3, feature }));
    assert_eq!(
        Vec::from_iter(ungated.map(|provider| provider.as_str())).join(" "),
        "cloudflare desec digitalocean gandiv5 godaddy hetzner ovh porkbun rfc2136 route53"
    );
}
