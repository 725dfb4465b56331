//! Tests which source serves a name, and what the operator reads about it.

use super::*;
use std::time::UNIX_EPOCH;
use swarm_pki::ServerCertificate;
use swarm_types::{
    CERTIFICATE_LABEL, PayloadSpec, STACK_LABEL, Secret, SecretId, StackPolicyId,
    access::{Grant, GrantKind, StackPolicy},
};

/// The certificate is valid for 90 days from `day` on.
fn add_secret(world: &mut World, name: &str, host: &str, day: u32) {
    let time = UNIX_EPOCH + START.since(Timestamp::default()) + day * DAY;
    let root = ServerCertificate::create_root("other", time).unwrap();
    let leaf = ServerCertificate::issue(host, &root.chain, &root.key, time).unwrap();
    let labels = [(CERTIFICATE_LABEL.into(), String::new())].into();
    let spec = PayloadSpec {
        name: name.into(),
        labels,
        data: (leaf.chain + &leaf.key).into_bytes().into(),
        ..PayloadSpec::default()
    };
    let secret = Secret {
        id: SecretId::from_random(rand::random()),
        version: Version::default(),
        created_at: START,
        updated_at: START,
        spec,
    };
    world.commit(vec![Change::create(Object::Secret(secret.into()))]);
}

fn served_names(world: &World) -> Vec<String> {
    served_certificates(&world.state, &compile_routes(&world.state).routes, world.now)
        .into_keys()
        .collect()
}

#[test]
fn internal_names_and_wildcards_without_a_zone_never_go_to_acme() {
    let mut world = World::with_routes(
        "intranet,a.localhost,a.local,a.internal,a.lan,a.home.arpa,192.0.2.1,*.example.com,a.test",
    );
    world.run(200 * DAY, &ISSUED);
    assert_eq!((world.attempts.len(), served_names(&world).len()), (0, 10));
    assert_eq!(world.route("a.lan").certificates[0].expires_at, START.after(270 * DAY));
    assert_eq!(
        world.describe("*.example.com"),
        "cluster-ca, warning: ACME cannot validate the wildcard *.example.com"
    );
    world.configure(|proxy| proxy.acme.directory = "https://ca.internal/directory".into());
    world.run(MINUTE, &ISSUED);
    assert_eq!(world.attempts, [("a.test".to_owned(), 200 * DAY)]);
}

#[test]
fn the_valid_secret_with_the_latest_expiry_wins() {
    let mut world = World::with_routes("shop.example.com,a.b.example.com");
    world.configure(|proxy| proxy.acme.email.clear());
    add_secret(&mut world, "exact", SHOP, 0);
    add_secret(&mut world, "wild", "*.example.com", 10);
    for (days, expected) in [
        (1, "secret exact"),
        (10, "secret wild"),
        (80, "secret wild, warning: the certificate in the secret wild expires in 9 days"),
        (10, "cluster-ca, error: the certificate in the secret wild has expired"),
    ] {
        world.run(days * DAY, &ISSUED);
        assert_eq!(
            [world.describe(SHOP), world.describe("a.b.example.com")],
            [expected, "cluster-ca"]
        );
        assert_eq!(
            served_names(&world).contains(&"*.example.com".to_owned()),
            expected.starts_with("secret wild")
        );
    }
}

#[test]
fn a_removed_route_leaves_only_the_names_of_its_secret() {
    let mut world = World::with_routes(SHOP);
    add_secret(&mut world, "wild", "*.example.com", 0);
    world.run(DAY, &ISSUED);
    assert_eq!(served_names(&world), ["", "*.example.com"]);
    world.remove("shop");
    world.run(DAY, &ISSUED);
    assert_eq!(served_names(&world), ["", "*.example.com"]);
    assert_eq!(world.attempts, []);
}

#[test]
fn a_certificate_outlives_its_route_until_it_expires() {
    let mut world = World::with_routes(SHOP);
    for _ in 0..2 {
        world.run(DAY, &ISSUED);
        assert_eq!(world.describe(SHOP), "acme");
        world.remove("shop");
        world.run(20 * DAY, &ISSUED);
        assert_eq!(served_names(&world), [""]);
        world.deploy("shop", SHOP);
    }
    world.remove("shop");
    world.run(49 * DAY, &ISSUED);
    assert_eq!((world.attempts.len(), world.state.certificate_named(SHOP)), (1, None));
}

#[test]
fn the_certificate_of_the_previous_directory_serves_until_it_expires() {
    let mut world = World::with_routes(SHOP);
    world.run(DAY, &ISSUED);
    world.configure(|proxy| proxy.acme.directory = "https://ca.internal/directory".into());
    world.run(DAY, &Outcome::RateLimited(4 * DAY));
    assert_eq!(
        world.describe(SHOP),
        "acme, warning: shop.example.com: refused; next attempt in 3 days"
    );
    world.run(89 * DAY, &wrong_dns());
    assert!(world.describe(SHOP).starts_with("cluster-ca, error: "));
}

#[test]
fn problems_are_reported_only_while_the_proxy_is_on_and_never_with_a_key() {
    let mut world = World::with_routes(SHOP);
    world.deploy("typo", "a.example.com:http");
    world.configure(|proxy| proxy.constraints = vec!["node.hostname==h9".into()]);
    world.run(DAY, &ISSUED);
    assert_eq!(world.attempts, []);
    let text = format!(
        "{:?} {:?} {:?}",
        check_proxy(&world.state, &list_routes(&world.state, world.now)),
        list_routes(&world.state, world.now),
        world.state
    );
    for message in [
        "constraints [node.hostname==h9]",
        "service typo: ",
        "service shop has no healthy task",
        "waits for a certificate",
    ] {
        assert!(text.contains(message), "{message} in {text}");
    }
    assert!(!text.contains("PRIVATE KEY"));
    world.configure(|proxy| proxy.enabled = false);
    assert!(
        check_proxy(&world.state, &list_routes(&world.state, world.now)).is_empty()
            && served_names(&world).is_empty()
    );
}

#[test]
fn a_route_shows_the_refusal_that_a_node_reports() {
    let mut world = World::with_routes("shop.example.com:81,other.example.com:8");
    let refusal =
        swarm_types::causes::PortRefusal { service: "shop".into(), port: 81, uses_tls: false };
    let mut node = swarm_state::Node::clone(world.state.nodes().next().unwrap());
    node.causes.port_refusals.push(refusal);
    world.commit(vec![Change::update(Object::Node(node.into()))]);
    let shows_refusal = |host| {
        world.route(host).problems.iter().any(|problem| problem.message.contains("no task listens"))
    };
    assert_eq!([SHOP, "other.example.com"].map(shows_refusal), [true, false]);
}

#[test]
fn the_secret_of_a_restricted_stack_serves_only_granted_hosts() {
    let mut world = World::with_routes("a.lan,b.lan");
    let mut policy = StackPolicy {
        restricted: true,
        ..StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop")
    };
    policy.grants.0.insert(Grant::new(GrantKind::Host, "a.lan"));
    for host in ["a.lan", "b.lan"] {
        add_secret(&mut world, host, host, 0);
        let mut secret = Secret::clone(world.state.secret_named(host).unwrap());
        secret.spec.labels.insert(STACK_LABEL.into(), "shop".into());
        world.commit(vec![Change::update(Object::Secret(secret.into()))]);
    }
    world.run(MINUTE, &ISSUED);
    world.commit(vec![Change::create(Object::StackPolicy(policy.into()))]);
    world.run(MINUTE, &ISSUED);
    assert_eq!([world.describe("a.lan"), world.describe("b.lan")], ["secret a.lan", "cluster-ca"]);
}

#[test]
fn a_secret_counts_once_for_each_name() {
    let mut world = World::with_routes(SHOP);
    add_secret(&mut world, "small", SHOP, 0);
    world.run(MINUTE, &ISSUED);
    let mut large = Secret::clone(world.state.secrets().next().unwrap());
    large.id = SecretId::from_random([7; 16]);
    large.spec.name = "large".into();
    large.spec.labels.insert(STACK_LABEL.into(), "bank".into());
    large.spec.data = [large.spec.data.bytes(), &[b'\n'; 60_000]].concat().into();
    let check = |state: &State, names| {
        crate::check_secret_size(state, "large", &large.spec.labels, large.spec.data.bytes(), names)
    };
    assert!(check(&world.state, 50).is_ok() && check(&world.state, 300).is_err());
    world.commit(vec![Change::create(Object::Secret(large.clone().into()))]);
    for number in 0..300_u128 {
        let certificate = Certificate::new(
            swarm_types::CertificateId::from_random(number.to_be_bytes()),
            format!("{number}.test"),
        );
        world.commit(vec![Change::create(Object::Certificate(
            Certificate { secret: Some(large.id), ..certificate }.into(),
        ))]);
    }
    assert_eq!(served_names(&world), ["", SHOP]);
    assert!(check(&world.state, 300).is_ok(), "a renewal passes");
}

#[test]
fn the_certificates_of_removed_routes_do_not_accumulate() {
    let mut world = World::with_routes(
        &Vec::from_iter((0..300).map(|number| format!("h{number}.internal"))).join(","),
    );
    world.run(MINUTE, &ISSUED);
    world.remove("shop");
    world.run(MINUTE, &ISSUED);
    assert!(world.state.certificates().count() <= 257);
}
