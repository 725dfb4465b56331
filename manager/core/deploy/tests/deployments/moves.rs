//! Tests an ingress port or a route that moves between two services that stay.

use crate::world::World;
use swarm_types::{PortProtocol, deploy::RollbackScope, is_request_label};

fn deployed(file: &str) -> World {
    let mut world = World::with_proxy();
    assert_eq!(world.deploy(file), "succeeded");
    world
}

/// Returns the name of the service whose endpoint has the port of the word `ingress`.
fn find_publisher(world: &World) -> Option<&str> {
    let holder = world.state.port_holder(PortProtocol::Tcp, 8080)?;
    Some(world.state.service(holder)?.current.spec.name.as_str())
}

fn has_route(world: &World, name: &str) -> bool {
    let service = world.state.service_named(name).expect("the service exists");
    service.current.spec.labels.keys().any(|label| is_request_label(label))
}

#[test]
fn a_port_moves_without_a_gap_when_its_receiver_listens() {
    for first in ["web=1 ingress; api=1", "web=1 ingress"] {
        let mut world = deployed(first);

        world.start("web=2; api=late ingress", RollbackScope::Service);
        world.run_until(|world| find_publisher(world) != Some("web"));

        assert!(world.seconds >= 60, "{first}: after {} s", world.seconds);
        assert_eq!(find_publisher(&world), Some("api"), "{first}");
        assert_eq!(world.finish(), "succeeded", "{first}");
        assert_eq!(world.images(), "api=late web=2", "{first}");
    }
}

#[test]
fn a_giver_keeps_its_route_until_the_receiver_listens() {
    for (old, new) in [
        ("route:shop.test:80", "route:shop.test:81"),
        ("traefik port-label", "traefik port-label"),
        ("traefik port-label", "route:a.test:81"),
    ] {
        let mut world = deployed(&format!("web=1 {old}; api=1"));

        world.start(&format!("web=2; api=late {new}"), RollbackScope::Service);
        world.run_until(|world| !has_route(world, "web"));

        assert!(world.seconds >= 60, "{old} to {new}: after {} s", world.seconds);
        assert_eq!(world.finish(), "succeeded", "{old} to {new}");
    }
}

#[test]
fn a_giver_stays_untouched_if_its_receiver_fails() {
    for file in
        ["web=2; api=bad ingress", "web=2; api=deaf ingress", "web=2 wanted:api; api=bad ingress"]
    {
        let mut world = deployed("web=1 ingress; api=1");
        let version = world.state.service_named("web").expect("it exists").spec_version;

        let verdict = world.deploy(file);

        let web = world.state.service_named("web").expect("it exists");
        assert!(verdict.starts_with("failed"), "{file}: {verdict}");
        assert_eq!(web.spec_version, version, "{file}");
        assert_eq!(find_publisher(&world), Some("web"), "{file}");
    }
}

#[test]
fn a_giver_that_rolls_back_runs_without_the_port() {
    let mut world = deployed("web=1 ingress; api=1");

    let verdict = world.deploy("web=bad; api=2 ingress");
    world.run_for(60);

    assert!(verdict.starts_with("failed service web"), "{verdict}");
    assert_eq!((find_publisher(&world), world.running("web")), (Some("api"), vec!["1"]));
}

#[test]
fn no_dependency_between_the_two_services_blocks_a_move() {
    for file in [
        "web=2; api=2 ingress healthy:web",
        "web=2 healthy:api; api=2 ingress",
        "web=2; db=2 started:web; api=2 ingress started:db",
    ] {
        let mut world = deployed("web=1 ingress; api=1");

        let verdict = world.deploy(file);

        assert_eq!(verdict, "succeeded", "{file}");
        assert_eq!(find_publisher(&world), Some("api"), "{file}");
    }
}

#[test]
fn two_services_swap_their_routes() {
    for dependency in ["", "healthy:a"] {
        let mut world = deployed("a=1 route:a.test:80; b=1 route:b.test:80");

        let verdict =
            world.deploy(&format!("a=2 route:b.test:80; b=2 route:a.test:80 {dependency}"));

        assert_eq!(verdict, "succeeded", "{dependency}");
    }
}

#[test]
fn a_giver_that_keeps_its_program_waits_for_a_receiver_that_depends_on_it() {
    for (image, outcome, publisher) in [("late", "succeeded", "api"), ("deaf", "failed", "web")] {
        let mut world = deployed("web=1 ingress");

        world.start(&format!("web=1; api={image} ingress healthy:web"), RollbackScope::Service);
        world.run_until(|world| world.is_finished() || find_publisher(world) != Some("web"));

        assert!(world.seconds >= 60, "{image}: after {} s", world.seconds);
        assert!(world.finish().starts_with(outcome), "{image}");
        assert_eq!(find_publisher(&world), Some(publisher), "{image}");
    }
}

#[test]
fn a_receiver_that_goes_first_waits_for_the_dependencies_of_its_giver() {
    let mut world = deployed("web=1 ingress");

    world.start("db=slow; web=1 healthy:db; api=2 ingress healthy:web", RollbackScope::Service);
    world.run_for(30);

    assert_eq!(world.images(), "db=slow web=1");
    assert_eq!(world.finish(), "succeeded");
}

#[test]
fn a_dependency_goes_first_if_its_program_changes_or_a_job_needs_it() {
    for file in [
        "web=2; api=late ingress healthy:web",
        "web=1; api=late ingress healthy:web; seed=1 job healthy:api",
    ] {
        let mut world = deployed("web=1 ingress");

        world.start(file, RollbackScope::Service);

        assert!(world.state.service_named("api").is_none(), "{file}");
        assert_eq!(world.finish(), "succeeded", "{file}");
    }
}

#[test]
fn a_rollback_moves_a_route_back_when_its_receiver_listens() {
    // The second file fails after the move.
    for rest in ["", "; db=bad healthy:web"] {
        let mut world = deployed("web=late route:shop.test:81; api=1");
        world.deploy(&format!("web=2; api=2 route:shop.test:80{rest}"));
        assert!(!has_route(&world, "web"), "{rest}");

        world.seconds = 0;
        world.roll_back();
        world.run_until(|world| !has_route(world, "api"));

        assert!(world.seconds >= 60, "{rest}: after {} s", world.seconds);
        assert_eq!(world.finish(), "succeeded", "{rest}");
    }
}

#[test]
fn a_rollback_whose_receiver_fails_ends_with_the_giver_untouched() {
    let mut world = World::with_proxy();
    world.is_cured = true;
    for file in ["web=bad route:shop.test:80; api=1", "web=2; api=2 route:shop.test:80"] {
        assert_eq!(world.deploy(file), "succeeded");
    }
    world.is_cured = false;

    world.roll_back();
    let verdict = world.finish();

    assert!(verdict.starts_with("failed service web"), "{verdict}");
    assert!(has_route(&world, "api"));
    assert_eq!(world.running("api"), ["2"]);
}

#[test]
fn a_rollback_repairs_a_broken_giver_at_once() {
    let mut world = deployed("web=late route:shop.test:81; api=1");
    world.update("web=2; api=deaf route:shop.test:80");
    world.run_for(30);

    world.roll_back();

    assert_eq!(world.images(), "api=1 web=late");
}
