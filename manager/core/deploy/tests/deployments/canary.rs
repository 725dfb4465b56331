use crate::world::World;
use swarm_deploy::{RevisionError, plan_rollback, restored_spec, stack_history};
use swarm_types::deploy::{Outcome, RollbackScope};

/// Returns the number and the image that a plain rollback restores.
fn default_target(world: &World) -> String {
    let (number, revision) = plan_rollback(&world.view(), "shop", None).expect("a good revision");
    format!(
        "{number} {}",
        revision.services[0].spec.task_template.container_spec.as_ref().expect("a container").image
    )
}

#[test]
fn the_waiting_canary_of_another_client_is_no_good_revision() {
    for mut world in [World::new(), World::deployed("web=old")] {
        for file in ["web=old", "web=new canary"] {
            world.update(file);
            world.run_for(10);
        }
        world.start("web=new canary", RollbackScope::Service);
        let outcomes = Vec::from_iter(
            stack_history(&world.view(), "shop").iter().map(|revision| revision.outcome),
        );
        assert_eq!(
            (&*default_target(&world), outcomes),
            ("1 old", vec![Outcome::Deploying, Outcome::Succeeded])
        );
    }
}

#[test]
fn a_rollback_ends_a_canary_and_cannot_promote_it() {
    let mut world = World::deployed("web=old");
    world.update("web=new canary");
    assert_eq!(default_target(&world), "1 old");
    let restore = |number| {
        restored_spec(&world.state, world.state.service_named("web").unwrap(), Some(number)).err()
    };
    assert_eq!(
        [restore(1), restore(2)],
        [None, Some(RevisionError::Newest { service: "web".into(), number: 2 })]
    );
}

#[test]
fn the_progress_shows_the_tasks_of_a_canary() {
    for (image, expected) in
        [("2", "1/1 waits for the promotion of its canary"), ("unhealthy", "0/1 exit 1")]
    {
        let mut world = World::deployed("web=1 x3");
        world.start(&format!("web={image} x3 canary"), RollbackScope::Service);
        world.run_for(20);
        let web = &world.deployment().services[0];
        assert_eq!(format!("{}/{} {}", web.ready, web.desired, web.message), expected);
    }
}
