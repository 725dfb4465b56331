//! Tests the updates of `front`, whose Traefik router leads to `api`. The task of `api` listens on
//! 80, which is the port of the load balancer `good`. That of `bad` is 81.

use crate::networks::with_ingress;
use crate::readiness::{miss_routed_port, open_port};
use crate::unhealthy::report;
use crate::world::{World, label};
use std::sync::Arc;
use swarm_planner::{commands::update_service, revisions::record_revision};
use swarm_state::{Change, Cluster, Object, Service};
use swarm_types::{Actor, ClusterId, FailureAction, ROUTE_LABEL, ServiceSpec};

const TARGET: &str = "traefik.http.routers.shop.service";
const RULE: &str = "traefik.http.routers.shop.rule";

fn define(name: &str, port: &str) -> impl FnOnce(&mut ServiceSpec) + use<> {
    let key = format!("traefik.http.services.{name}.loadbalancer.server.port");
    let port = port.to_owned();
    move |spec| drop(spec.labels.insert(key, port))
}

fn with_router(target: &str) -> World {
    let mut world = with_ingress(1);
    let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), world.now);
    swarm.spec.proxy.get_or_insert_default().enabled = true;
    let cluster = Object::Cluster(Arc::new(Cluster::new(swarm, String::new())));
    world.commit(Actor::Operator, vec![Change::create(cluster)]);

    let mut world = world
        .service_with("api", 1, |spec| {
            label(ROUTE_LABEL, "api.test:80")(spec);
            define("good", "80")(spec);
            define("bad", "81")(spec);
        })
        .service_with("front", 1, |spec| {
            label(ROUTE_LABEL, "front.test:80")(spec);
            label(RULE, "Host(`shop.test`)")(spec);
            label(TARGET, target)(spec);
        })
        .settled();
    world.advance(3600);
    world
}

/// Updates `front` with a revision, as admission does.
fn revise(world: &mut World, edit: impl FnOnce(&mut ServiceSpec)) {
    let service = Arc::clone(world.get("front"));
    let mut spec = ServiceSpec::clone(&service.current.spec);
    edit(&mut spec);

    let mut changes = update_service(&service, spec, world.now, &mut world.ids);
    for change in &mut changes {
        if let Change::Put { object: Object::Service(updated), .. } = change {
            record_revision(&world.state, Arc::make_mut(updated), "ann", world.now);
        }
    }
    world.commit(Actor::Operator, changes);
    world.settle_for(1);
}

fn with_wrong_router() -> World {
    let mut world = with_router("good");
    revise(&mut world, label(TARGET, "bad"));
    report(&mut world, "api.1", miss_routed_port);
    world
}

fn target_of(world: &World) -> &str {
    &world.get("front").current.spec.labels[TARGET]
}

#[test]
fn a_router_to_a_closed_port_of_another_service_rolls_back_and_replaces_no_task() {
    let mut world = with_wrong_router();
    let tasks = |world: &World| ["front.1", "api.1"].map(|slot| world.newest(slot).id);
    let before = tasks(&world);

    world.settle_for(609);
    assert_eq!(world.update_status("front"), "updating: update in progress");
    world.settle_for(1);

    assert_eq!(
        world.update_status("front"),
        "rollback_started: update rolled back because a route leads to a closed port of another \
         service"
    );
    assert_eq!((target_of(&world), tasks(&world)), ("good", before));
    assert!(world.get("api").update.is_none());
}

#[test]
fn a_router_stays_if_its_backend_opens_the_port_or_stops() {
    let actions: [fn(&mut World); 2] =
        [|world| report(world, "api.1", open_port), |world| world.scale("api", 0)];

    for action in actions {
        let mut world = with_wrong_router();
        world.settle_for(100);

        action(&mut world);
        world.settle_for(10);

        assert_eq!(world.update_status("front"), "completed: update completed");
        assert_eq!(target_of(&world), "bad");
    }
}

#[test]
fn an_update_that_keeps_the_target_of_a_router_ignores_its_backend() {
    let outages: [fn(&mut World); 3] = [
        |world| report(world, "api.1", miss_routed_port),
        |world| world.report_crash("api.1"),
        |world| world.scale("api", 0),
    ];

    for outage in outages {
        let mut world = with_router("bad");
        outage(&mut world);

        revise(&mut world, |spec| {
            label(RULE, "Host(`store.test`)")(spec);
            spec.task_template.container_spec.get_or_insert_default().image = "image:2".into();
        });
        world.settle_for(20);

        assert_eq!(world.update_status("front"), "completed: update completed");
    }
}

#[test]
fn a_port_that_closes_long_after_the_change_of_a_router_starts_no_update() {
    let mut world = with_router("good");
    revise(&mut world, label(TARGET, "bad"));
    world.settle_for(100);

    let rewritten = Service { updated_at: world.now, ..Service::clone(world.get("front")) };
    world.commit(Actor::Operator, vec![Change::update(Object::Service(Arc::new(rewritten)))]);
    report(&mut world, "api.1", miss_routed_port);
    world.settle_for(10);

    assert!(world.get("front").update.is_none());
}

#[test]
fn a_wrong_router_stays_if_the_spec_names_a_pause() {
    let mut world = with_router("good");

    revise(&mut world, |spec| {
        label(TARGET, "bad")(spec);
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Pause);
    });
    report(&mut world, "api.1", miss_routed_port);
    world.settle_for(700);

    assert_eq!(target_of(&world), "bad");
}

#[test]
fn a_wrong_router_rolls_back_after_a_further_update_and_an_election() {
    let mut world = with_wrong_router();
    world.settle_for(100);

    world.image("front", "image:2");
    world.settle_for(100);
    world.elect_leader_after(30);
    world.settle_for(700);

    assert_eq!(target_of(&world), "good");
}

#[test]
fn a_router_rolls_back_with_the_update_that_has_defined_its_target() {
    let mut world = with_router("good");
    world.update("api", define("new", "81"));
    world.settle_for(1);
    report(&mut world, "api.1", miss_routed_port);
    world.settle_for(100);

    revise(&mut world, label(TARGET, "new"));
    world.settle_for(520);

    assert!(world.get("api").is_rolled_back());
    assert_eq!(target_of(&world), "good");
}
