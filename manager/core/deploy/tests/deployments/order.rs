use crate::world::{World, parse};
use swarm_deploy::{awaits_healthy_primary, deploy_order, stack_deployment};
use swarm_types::deploy::{
    Outcome,
    RollbackScope::{Service, Stack},
};

#[test]
fn migrations_go_first_and_impossible_orders_are_refused() {
    assert_eq!(
        deploy_order(&parse(
            "cache=1 optional:x; web=1 completed:migrate; migrate=1 job healthy:db; db=1"
        )),
        Ok(vec![3, 2, 0, 1])
    );
    for (file, error) in [
        ("a=1 started:b; b=1 started:c; c=1 healthy:b", "depends_on has a cycle: b -> c -> b"),
        ("a=1 started:a", "depends_on has a cycle: a -> a"),
        ("a=1 started:b", "service a depends on b, which the stack does not define"),
        (
            "a=1 completed:b; b=1",
            "service a waits for b to complete, which needs the mode replicated-job or global-job, and no schedule",
        ),
    ] {
        assert_eq!(deploy_order(&parse(file)).unwrap_err().to_string(), error);
    }
}

#[test]
fn a_sidecar_is_deployed_with_its_primary() {
    let mut world = World::new();
    world.start("db=slow; log=1 beside:web healthy:shop_web; shop_web=slow x3 healthy:db", Service);
    assert_eq!(world.images(), "db=slow");
    world.run_until(|world| world.images() != "db=slow");
    assert_eq!(world.images(), "db=slow log=1 shop_web=slow");
    assert_eq!(world.finish(), "succeeded");
    let awaits_health = |world: &World| {
        world.state.tasks().filter(|task| awaits_healthy_primary(&world.state, task)).count()
    };
    assert_eq!(awaits_health(&world), 3);
    assert_eq!(awaits_health(&World::deployed("log=1 beside:web started:shop_web; shop_web=1")), 0);
    let cycle = deploy_order(&parse("log=1 beside:web; shop_web=1 started:log")).unwrap_err();
    assert_eq!(cycle.to_string(), "depends_on has a cycle: log -> shop_web -> log");
}

#[test]
fn conditions_hold_at_the_first_deployment_and_at_updates() {
    for (mut world, at_first, when_started) in [
        (World::new(), "db=slow", "db=slow eager=2"),
        (
            World::deployed("db=1 global; eager=1; web=1"),
            "db=slow eager=1 web=1",
            "db=slow eager=2 web=1",
        ),
    ] {
        world.start("db=slow global; eager=2 started:db; web=2 healthy:db", Service);
        assert_eq!(world.images(), at_first);
        world.run_until(|world| world.images() != at_first);
        world.run_for(50);
        assert_eq!(world.images(), when_started);
        assert_eq!(world.deployment().services[2].message, "waits for db to be healthy");
        assert_eq!(world.finish(), "succeeded");
    }
}

#[test]
fn a_failed_migration_changes_nothing_else_and_runs_again_only_on_request() {
    for (policy, attempts) in [("once", 1), ("", 3)] {
        let file = format!("migrate=bad job {policy}; web=2 completed:migrate; other=2");
        let mut world = World::deployed("web=1; other=1; gone=1");
        assert_eq!(world.deploy(&file), "failed service migrate: exit 1");
        assert!(world.deployment().services[0].failed_task.is_some());
        world.is_cured = true;
        world.run_for(30);
        assert_eq!(
            (&*world.images(), world.job_tasks.len()),
            ("gone=1 migrate=bad other=1 web=1", attempts)
        );
        for _ in 0..2 {
            assert_eq!(world.deploy(&file), "succeeded");
            assert_eq!(
                (&*world.images(), world.job_tasks.len()),
                ("migrate=bad other=2 web=2", attempts + 1)
            );
        }
    }
}

#[test]
fn an_optional_dependency_may_fail() {
    assert_eq!(World::deployed("seed=bad job once; web=1 optional:seed").running("web"), ["1"]);
}

#[test]
fn a_newer_deployment_waits_for_a_running_migration() {
    for (next, runs) in [
        ("migrate=2 job; web=2 completed:migrate", 2),
        ("migrate=slow job; web=2 completed:migrate", 1),
        ("web=2", 1),
    ] {
        let mut world = World::new();
        world.start("migrate=slow job; web=1 completed:migrate", Service);
        let number = world.deployment().number;
        world.start(next, Service);
        assert_eq!(
            stack_deployment(&world.view(), "shop", Some(number), world.now()).unwrap().outcome,
            Outcome::Superseded
        );
        world.run_for(60);
        assert_eq!((&*world.images(), world.running("migrate")), ("migrate=slow", vec!["slow"]));
        assert_eq!((&*world.finish(), world.job_tasks.len()), ("succeeded", runs));
    }
}

#[test]
fn a_migration_has_no_timeout() {
    let mut world = World::new();
    world.start("migrate=stuck job; web=1 completed:migrate", Service);
    world.run_for(700);
    world.remove("migrate");
    assert_eq!(world.finish(), "failed service migrate was removed during the deployment");
}

#[test]
fn a_new_service_waits_for_the_tasks_of_removed_ones() {
    let mut world = World::deployed("web=1");
    world.remove("web");
    world.start("web=2", Service);
    world.run_until(|world| !world.images().is_empty());
    assert!(world.running("web").is_empty());
    assert_eq!((&*world.finish(), world.deployment().revision), ("succeeded", 1));
}

#[test]
fn a_pruned_holder_of_data_or_a_port_stops_first_and_returns_in_a_rollback() {
    for held in ["data", "port"] {
        for (image, expected) in [("1", "new=1"), ("bad", "old=1 other=1")] {
            let mut world = World::deployed(&format!("old=1 {held}; other=1"));
            world.start(&format!("new={image} {held}"), Stack);
            assert_eq!(world.images(), format!("new={image} other=1"));
            world.finish();
            assert_eq!(world.images(), expected);
        }
    }
}

#[test]
fn a_service_does_not_start_on_data_that_a_later_step_gives_up() {
    let mut world = World::deployed("app=1 data");
    let verdict = world.deploy("db=1 data; app=2 healthy:db");
    assert!(verdict.contains("its former writer has yet to stop"), "{verdict}");
    world.run_for(5);
    assert_eq!(world.running("db"), [""; 0]);
    assert_eq!(world.deploy("db=1 data; app=2"), "succeeded");
}

#[test]
fn a_service_that_rolls_back_does_not_join_the_next_writer_of_its_data() {
    let mut world = World::deployed("app=1 data");
    world.deploy("db=1 data; app=bad reverts");
    world.run_for(30);
    assert_eq!([world.running("db"), world.running("app")].concat(), ["1"]);
}
