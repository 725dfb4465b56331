//! Tests which objects and which fields a client sees.

use crate::world::{World, assert_denied, named, parse, service, with};
use serde_json::json;
use swarm_access::resolve;
use swarm_types::access::{
    GrantKind,
    UserRole::{Deployer, Operator, Viewer},
};

#[test]
fn an_object_of_another_stack_looks_like_a_missing_one() {
    let mut world = World::new();
    let own = world.store(&service("shop_x"));
    let task = world.run(&service("bank_x"));
    let view = world.deployer();

    assert_eq!(view.services().len(), 1);
    assert_denied(resolve::service(&view, "bank_x"), "not found");
    assert_denied(resolve::service(&view, task.service_id.unwrap().as_str()), "not found");
    assert_denied(resolve::task(&view, task.id.as_str()), "not found");
    assert_denied(resolve::network(&view, "bank_net"), "not found");

    // The ids of both services start with 0.
    assert_eq!(resolve::service(&view, "0").unwrap().id, own.id);
    assert_denied(resolve::service(&world.admin(), "0"), "ambiguous");
}

#[test]
fn a_grant_makes_an_object_visible_but_not_covered() {
    let mut world = World::new();

    world.grant("--network bank_net --secret bank_key");

    let view = world.deployer();
    assert!(!view.covers(&resolve::network(&view, "bank_net").unwrap().spec.labels));
    assert!(view.shows_payload(GrantKind::Secret, &parse(&named("bank_key"))));
    assert!(!view.shows_payload(GrantKind::Config, &parse(&named("bank_key"))));
}

#[test]
fn the_values_of_variables_and_of_driver_options_need_the_right_env() {
    let driver = json!({"Options": {"password": "hidden"}});
    let spec = with(service("shop_x"), "Env", ["A=hidden"]);
    let spec = with(spec, "Mounts", json!([{"VolumeOptions": {"DriverConfig": driver}}]));
    let spec = with(spec, "/TaskTemplate/LogDriver", driver);

    for (role, count) in [(Operator, 0), (Deployer, 3)] {
        let mut template = parse(&spec["TaskTemplate"]);
        World::new().view(role, &["shop"]).redact(&mut template);

        assert_eq!(json!(template).to_string().matches("hidden").count(), count);
    }
}

#[test]
fn an_error_ends_where_it_quotes_a_private_value() {
    let world = World::new();

    for start in [
        "expanding env",
        "expanding secret",
        swarm_types::access::OPTION_QUOTE,
        "port 80 is already in use by service",
    ] {
        let mut error = format!("{start} hidden");
        world.admin().redact_error(&mut error);
        assert!(error.ends_with("hidden"));

        world.view(Viewer, &["shop"]).redact_error(&mut error);
        assert_eq!(error, format!("{start} <redacted>"));
    }
}

#[test]
fn a_client_of_a_stack_sees_the_name_of_a_node_but_not_its_resources() {
    let world = World::new();
    let node = &world.state.nodes().next().unwrap().api;

    let trimmed = world.deployer().trim_node(node);

    assert_eq!(trimmed.description.hostname, "m1");
    assert_eq!(trimmed.description.resources.memory_bytes, 0);
}
