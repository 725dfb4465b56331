//! Tests the checks `grants`, `budget`, `names` and `deployment`.

use crate::world::{START, World, container_of};
use swarm_state::{Object, Stack, StackDeployment};
use swarm_types::{STACK_LABEL, StackId, StackRevisionId, Version, deploy::Outcome};

#[test]
fn only_the_service_of_a_deployer_is_held_back_by_the_grants() {
    let mut world = World::new();
    world.add_policy("shop", |policy| policy.restricted = true);
    let mut web = world
        .add_service("shop_web", |spec| container_of(spec).capability_add.push("SYS_ADMIN".into()));
    assert_eq!(world.report(0), "");

    web.current.limited_author = Some("ci".into());
    world.put(Object::Service(web.into()));

    assert_eq!(world.report(0), "Warning grants: shop_web is held back by the policy of its stack");
    world.assert_cause(0, "--capability SYS_ADMIN");
}

#[test]
fn only_a_restricted_stack_exceeds_a_budget() {
    let excess = "Warning budget: The stack shop exceeds a budget, so its users can only shrink it";

    for (restricted, report) in [(false, ""), (true, excess)] {
        let mut world = World::new();
        world.add_policy("shop", |policy| policy.restricted = restricted);
        world.add_service("shop_web", |spec| {
            spec.mode.replicated.get_or_insert_default().replicas = Some(100_000)
        });

        assert_eq!(world.report(0), report);
    }
}

#[test]
fn a_nested_stack_is_a_problem_while_its_names_are_unreserved_or_taken() {
    let mut world = World::new();
    world.add_policy("shop", |policy| policy.restricted = true);

    world.add_service("shop_eu_web", |spec| {
        spec.labels.insert(STACK_LABEL.into(), "shop_eu".into());
    });
    assert!(world.report(0).starts_with("Warning names: The names of stack shop_eu overlap"));
    assert!(world.problems(&world.viewer("shop"), 0).is_empty());

    world.add_policy("shop_eu", |_| {});
    assert_eq!(world.report(0), "");

    world.add_service("shop_eu_db", |_| {});
    world.assert_cause(0, "has the service shop_eu_db");
}

#[test]
fn only_a_failed_deployment_is_a_problem() {
    for (outcome, report) in [
        (Outcome::Succeeded, ""),
        (Outcome::RolledBack, ""),
        (Outcome::Failed, "Warning deployment: The last deployment of shop failed"),
    ] {
        let mut world = World::new();
        let deployment = StackDeployment {
            number: 1,
            author: Default::default(),
            target: StackRevisionId::from_random(world.next_id()),
            fallback: None,
            is_rollback: false,
            outcome,
            message: String::new(),
            timeout_seconds: 0,
            progressed_at: START,
            steps: Vec::new(),
            failed_steps: Vec::new(),
            prune: [].into(),
            payload_baseline: Default::default(),
            displaced: Vec::new(),
        };
        let stack = Stack {
            id: StackId::from_random(world.next_id()),
            version: Version::default(),
            name: "shop".into(),
            revisions: Vec::new(),
            deployment,
            former_deployments: Vec::new(),
            offered_images: [].into(),
            file_note: String::new(),
        };

        world.put(Object::Stack(stack.into()));

        assert_eq!(world.report(0), report);
    }
}
