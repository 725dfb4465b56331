use crate::world::World;
use swarm_types::deploy::RollbackScope;

#[test]
fn a_new_leader_at_any_step_ends_in_the_old_or_the_new_revision() {
    let old =
        World::deployed("db=1; migrate=1 job once healthy:db; web=1 x3 completed:migrate; gone=1");
    for (migrate, web, outcome, images, serving) in [
        ("2", "2", "succeeded", "added=2 db=2 migrate=2 web=2", "2"),
        ("bad", "2", "rolled back", "db=1 gone=1 migrate=bad web=1", "1"),
        ("2", "unhealthy", "rolled back", "db=1 gone=1 migrate=2 web=1", "1"),
    ] {
        let mut undisturbed = old.clone();
        undisturbed
            .start(&format!("db=2; migrate={migrate} job once healthy:db; web={web} x3 completed:migrate; added=2"), RollbackScope::Stack);
        while !undisturbed.is_finished() {
            let case = format!("{images}, election after {} s", undisturbed.seconds);
            let mut world = undisturbed.clone();
            world.elect();
            world.run_until(|world| {
                assert!(world.running("web").len() >= 2, "{case}");
                world.is_finished()
            });
            assert!(world.finish().starts_with(outcome), "{case}: {}", world.finish());
            assert_eq!(
                (&*world.images(), world.running("web"), world.job_tasks.len()),
                (images, vec![serving; 3], 2),
                "{case}"
            );
            undisturbed.tick();
        }
    }
}

#[test]
fn the_timeout_begins_again_with_a_leader() {
    let mut world = World::new();
    world.start("web=stuck", RollbackScope::Service);
    world.run_for(100);
    world.elect();
    assert_eq!(
        world.finish(),
        "failed no progress within 600 s: service web: its tasks are not ready"
    );
    assert_eq!(world.seconds, 700);
}
