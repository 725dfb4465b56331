use crate::world::World;
use serde_json::json;
use std::sync::Arc;
use swarm_planner::{
    commands::{rollback_service, update_service_with},
    payloads::{choose_payload_versions, replace_payload_data},
};
use swarm_state::{Change, Object};
use swarm_types::{Actor, PIN_LABEL, PayloadSpec, Secret, SecretId, ServiceSpec, Version};

/// Updates `web` as admission does. `seed` becomes the id of the template.
fn set_pin(world: &mut World, pin: Option<&str>, seed: u8) {
    let service = Arc::clone(world.view.state.service_named("web").unwrap());
    let mut spec = ServiceSpec::clone(&service.current.spec);
    spec.labels.remove(PIN_LABEL);
    spec.labels.extend(pin.map(|pin| (PIN_LABEL.to_owned(), pin.to_owned())));
    let versions = choose_payload_versions(&world.view.state, Some(&service), &spec, None);
    world.commit(
        Actor::Operator,
        update_service_with(&service, spec, versions, world.now, &mut || [seed; 16]),
    );
}

#[test]
fn a_rejected_rotation_is_a_warning_that_its_advice_ends() {
    let mut world = World::with_nodes(1);
    let id = SecretId::from_random([7; 16]);
    let spec = PayloadSpec { name: "key".into(), data: vec![1].into(), ..PayloadSpec::default() };
    let secret = Secret {
        id,
        version: Version::default(),
        created_at: world.now,
        updated_at: world.now,
        spec,
    };
    world.commit(Actor::Operator, vec![Change::create(Object::Secret(Arc::new(secret)))]);
    world.deploy(
        "web",
        "app",
        json!({"TaskTemplate": {"ContainerSpec": {"Secrets": [{"SecretID": id}]}}}),
    );
    world.run(5);
    let warns = |world: &World| {
        world.problem_text("").contains("web stays on a replaced version of the secret key")
    };
    world.commit(Actor::Operator, replace_payload_data(&world.view.state, id.into(), None).1);
    assert!(!warns(&world), "the service is about to follow");
    set_pin(&mut world, None, 1);
    world.commit(
        Actor::Operator,
        rollback_service(world.view.state.service_named("web").unwrap(), world.now).unwrap(),
    );
    assert!(warns(&world));
    for (pin, seed) in [(Some("old"), 2), (None, 3)] {
        set_pin(&mut world, pin, seed);
        assert!(!warns(&world), "{pin:?}");
    }
}
