//! Tests the names of the restricted stack `shop` beside an admin's stack `shop_eu`.

use crate::world::{World, assert_denied, service, with};
use serde_json::json;
use swarm_access::{Denial, StackNames, check_stack_names};
use swarm_state::{Change, Object};
use swarm_types::STACK_LABEL;

fn check_new_stack(world: &World, stack: &str) -> Result<Option<String>, Denial> {
    let first =
        world.clone().store(&with(service("first"), "/Labels", json!({STACK_LABEL: stack})));
    check_stack_names(&world.state, &[Change::create(Object::Service(first.into()))])
}

#[test]
fn a_nested_stack_keeps_its_names() {
    let mut world = World::new();
    world.set_restricted("shop_eu", false);
    let names = StackNames::new(&world.state, "shop");

    for name in ["shop_web", "shop_europe_web", "shop_{{.Task.Slot}}_data"] {
        assert!(names.owns(name), "{name}");
    }
    for name in ["shopping", "shop_eu_web", "shop_eU_web", "shop_e{{.Service.Name}}"] {
        assert!(!names.owns(name), "{name}");
    }
    for field in ["Image", "Hostname"] {
        assert_denied(world.admit(&with(service("shop_x"), field, "shop_eu_web")), field);
    }
}

#[test]
fn a_new_stack_shares_no_name_with_a_restricted_one() {
    let mut world = World::new();
    world.store(&service("shop_eu_web"));

    assert_eq!(check_new_stack(&world, "blog"), Ok(None));
    assert_eq!(check_new_stack(&world, "shop_us"), Ok(Some("shop_us".into())));
    assert_denied(check_new_stack(&world, "shop_eu"), "choose a name such as shop-eu");
    assert_denied(check_new_stack(&world, "Shop"), "only in case");
}
