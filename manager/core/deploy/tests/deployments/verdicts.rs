use crate::world::World;
use swarm_types::{
    Availability, NodeState, TaskCause, TaskState, TaskStatus,
    deploy::{ProgressCause, RollbackScope::*, ServicePhase},
    readiness::PortRule,
};

#[test]
fn an_unchanged_stack_succeeds_at_once_and_then_writes_nothing() {
    let file = "db=1; migrate=1 job healthy:db; web=1 completed:migrate";
    let mut world = World::deployed(file);
    assert_eq!((&*world.deploy(file), world.seconds), ("succeeded", 0));
    assert!(
        world.deployment().services.iter().all(|service| service.phase == ServicePhase::Unchanged)
    );
    let applied = world.state.applied();
    world.run_for(20);
    assert_eq!(world.state.applied(), applied);
}

#[test]
fn a_failure_is_prompt_and_the_same_file_tries_again() {
    for (old, new, reason) in [
        ("db=1", "web=bad x3", "exit 1"),
        ("db=1", "web=bad x3 once", "exit 1"),
        ("web=1 x3", "web=bad x3 pauses", "update paused"),
        ("web=1 x3", "web=bad x3", "update rolled back"),
        ("web=1 x3", "web=bad x3 reverts", "update rolled back"),
    ] {
        let mut world = World::deployed(old);

        assert!(
            world.deploy(new).starts_with(&format!("failed service web: {reason}")),
            "{new}: {}",
            world.finish()
        );
        assert!(
            world.seconds < 30 && world.deployment().services[0].failed_task.is_some(),
            "{new}"
        );

        world.run_for(20);
        assert!(
            world.deploy(new).starts_with("failed service web") && world.seconds < 30,
            "{new}: {}",
            world.finish()
        );

        world.run_for(20);
        world.is_cured = true;
        assert_eq!(
            (&*world.deploy(new), world.running("web")),
            ("succeeded", vec!["bad"; 3]),
            "{new}"
        );
    }
}

#[test]
fn a_failed_update_returns_only_to_a_spec_that_has_not_failed() {
    for (old, expected) in [("web=1", "web=1"), ("web=unhealthy", "web=bad")] {
        let mut world = World::new();
        world.deploy(old);

        assert!(world.deploy("web=bad").starts_with("failed"), "{old}");

        assert_eq!(world.images(), expected);
    }
}

#[test]
fn a_deployment_whose_task_does_not_run_at_its_timeout_rolls_back() {
    let mut world = World::deployed("web=1");

    let outcome = world.deploy("web=stuck");

    assert!(outcome.starts_with("failed service web: update rolled back"), "{outcome}");
    assert!(outcome.contains("did not run within the deployment's timeout"), "{outcome}");
    assert_eq!(world.running("web"), ["1"]);
}

#[test]
fn the_timeout_of_a_deployment_pauses_no_update_whose_task_has_yet_to_run() {
    let mut world = World::deployed("web=1");

    let outcome = world.deploy("web=stuck pauses");

    assert!(outcome.starts_with("failed no progress within 600 s"), "{outcome}");
    assert!(world.state.service_named("web").expect("the service exists").is_updating());
}

#[test]
fn a_deployment_fails_if_a_route_leads_to_a_closed_port_of_another_stack() {
    let closed = "a route leads to a closed port of a service outside the stack";
    for (open, expected) in [(80, closed), (81, "succeeded")] {
        let mut world = World::with_proxy();
        world.update("api=1 outside routed port-label");
        world.run_until(|world| world.running("api") == ["1"]);
        report_port_of_api(&mut world, open);

        let outcome = world.deploy("front=1 routed traefik via:web");

        assert!(outcome.ends_with(expected), "{outcome}");
    }
}

/// The agent has judged the task by the routed port 81.
fn report_port_of_api(world: &mut World, open: u16) {
    let rule = PortRule { routed: [81].into(), ..PortRule::default() };
    world.report_with("api", |status| {
        let listening = rule.judge(&[([0; 4], open).into()].into());
        TaskStatus { listening: Some(Box::new(listening)), ..status }
    });
}

/// `front` has no router yet, and `api` lacks the port of its load balancer `web`.
fn with_closed_backend() -> World {
    let mut world = World::with_proxy();
    world.update("api=1 outside routed port-label");
    assert_eq!(world.deploy("front=1 routed"), "succeeded");
    world.run_for(30);
    report_port_of_api(&mut world, 80);
    world
}

fn has_router(world: &World) -> bool {
    let front = world.state.service_named("front").expect("the service exists");
    front.current.spec.labels.contains_key("traefik.http.routers.a.service")
}

#[test]
fn the_timeout_of_a_deployment_rolls_back_a_router_to_a_closed_port() {
    let mut world = with_closed_backend();

    let outcome = world.deploy("front=1 routed traefik via:web");

    assert_eq!(
        outcome,
        "failed service front: update rolled back because a route leads to a closed port of \
         another service"
    );
    assert!(!has_router(&world));
    assert!(world.seconds < 610, "the update's own deadline has ended it");
}

#[test]
fn a_command_names_the_closed_backend_until_its_router_rolls_back() {
    let mut world = with_closed_backend();
    let since = world.now();

    world.update("front=1 routed traefik via:web");
    world.run_for(20);

    let message = world.progress("front", since).message;
    assert_eq!(message, "a route leads to api, and the task listens on 80, not on 81");
    assert_eq!(world.await_verdict("front").phase, ServicePhase::RolledBack);
    assert!(!has_router(&world));
}

#[test]
fn retries_of_a_paused_update_take_no_further_replica() {
    let mut world = World::deployed("web=1 x3");
    for _ in 0..3 {
        assert!(world.deploy("web=unhealthy x3 pauses").starts_with("failed"));
        assert_eq!(world.running("web"), ["1", "1"]);
    }
}

#[test]
fn a_crash_loop_counts_only_when_the_other_services_have_started() {
    let mut world = World::new();
    world.start("db=slow; web=bad", Service);
    world.run_for(80);
    assert_eq!(world.clone().finish(), "failed service web: exit 1");
    world.is_cured = true;
    assert_eq!(world.finish(), "succeeded");
}

#[test]
fn the_changes_of_other_clients_are_not_undone() {
    let mut started = World::deployed("db=1; web=1; gone=1");
    started.start("db=2; web=2 healthy:db", Stack);
    for name in ["db", "web", "gone"] {
        let mut world = started.clone();
        world.update(&format!("{name}=fix"));
        assert_eq!(
            world.finish(),
            format!(
                "failed service {name} was changed by another client (bob) during the deployment"
            )
        );
        assert!(world.images().contains(&format!("{name}=fix")));
    }
    let mut world = started.clone();
    world.remove("web");
    assert_eq!(
        (&*world.finish(), &*world.images()),
        ("failed service web was removed during the deployment", "db=2 gone=1")
    );
    started.update("web=1 x3");
    assert_eq!((&*started.finish(), started.running("web")), ("succeeded", vec!["2"; 3]));
}

#[test]
fn a_periodic_service_is_ready_between_its_runs() {
    let mut world = World::deployed("backup=brief hourly continues; web=1");
    for file in ["backup=brief hourly continues; web=2", "backup=brief2 hourly continues; web=2"] {
        assert_eq!(world.deploy(file), "succeeded");
        assert!(world.seconds < 30, "{file}");
    }
    for file in ["backup=bad hourly", "web=brief"] {
        assert!(World::new().deploy(file).starts_with("failed"), "{file}");
    }
}

#[test]
fn the_client_of_a_removed_stack_does_not_get_the_verdict_of_its_successor() {
    let mut world = World::new();
    world.start("web=stuck", Service);
    let number = world.deployment().number;
    world.remove("web");
    world.remove_stack();
    assert_eq!(world.deploy("web=1"), "succeeded");
    assert!(
        swarm_deploy::stack_deployment(&world.view(), "shop", Some(number), world.now()).is_none()
    );
}

#[test]
fn the_same_file_starts_a_server_that_has_exited_with_0() {
    for (file, uptime) in [
        ("db=1 on-failure; web=1 healthy:db", 0),
        ("db=1 once port", 0),
        ("db=1 once traefik", 0),
        ("db=1 on-failure; web=1 started:db", 10),
        ("db=1 on-failure", 600),
    ] {
        let mut world = World::deployed(file);
        world.run_for(uptime);
        world.report("db", TaskState::Complete, "");
        world.run_for(10);
        assert!(world.running("db").is_empty(), "{file}");
        assert_eq!((&*world.deploy(file), world.running("db")), ("succeeded", vec!["1"]), "{file}");
    }
}

#[test]
fn the_same_file_starts_any_program_that_a_client_has_stopped() {
    let file = "db=1 on-failure";
    let mut world = World::deployed(file);
    let cause = TaskCause { client_stopped: true, ..TaskCause::default() }.into_field();
    world.report_with("db", |status| TaskStatus {
        state: TaskState::Complete,
        cause: cause.clone(),
        ..status
    });
    world.run_for(2);
    assert_eq!((&*world.deploy(file), world.running("db")), ("succeeded", vec!["1"]));
}

#[test]
fn an_exit_with_0_is_a_success_only_for_a_program_that_need_not_run() {
    assert!(
        World::new()
            .deploy("db=brief on-failure; web=1 healthy:db")
            .starts_with("failed service db: the container exited with code 0")
    );
    let file = "seed=brief on-failure; web=1 started:seed";
    let mut world = World::deployed(file);
    assert_eq!((&*world.deploy(file), world.seconds), ("succeeded", 0));
    assert_eq!(world.deployment().services[0].message, "has exited with code 0, and does not run");
}

#[test]
fn a_waiting_command_gets_the_rule_of_the_verdict_for_an_exit_with_0() {
    for (file, may_exit) in [
        ("db=brief on-failure; web=1 started:db", true),
        ("db=brief on-failure; web=1 healthy:db", false),
    ] {
        let mut world = World::new();

        let verdict = world.deploy(file);

        assert_eq!(verdict == "succeeded", may_exit, "{file}");
        let expected = if may_exit { ServicePhase::Done } else { ServicePhase::Failed };
        assert_eq!(world.progress("db", world.now()).phase, expected, "{file}");
    }
}

#[test]
fn the_verdict_checks_a_finished_step_again() {
    let mut world = World::deployed("db=1; web=1");
    world.start("db=1; web=2 healthy:db", Service);
    world.run_until(|world| world.running("web") == ["2"]);
    world.run_for(3);
    world.report("db", TaskState::Failed, "exit 1");
    assert_eq!((&*world.finish(), world.running("db")), ("succeeded", vec!["1"]));
}

#[test]
fn a_reload_is_monitored() {
    let mut reloading = World::new();
    reloading.is_cured = true;
    assert_eq!(reloading.deploy("web=bad x3"), "succeeded");
    reloading.run_for(60);
    reloading.start("web=bad x3 reloads", Service);
    assert!(!reloading.is_finished());
    assert_eq!(reloading.clone().finish(), "succeeded");
    let mut world = reloading.clone();
    world.is_cured = false;
    assert_eq!(world.finish(), "failed service web: exit 1");
    reloading.report_with("web", |mut status| {
        status.set_error(swarm_types::CauseKind::ReloadFailed, "reload failed: no such secret");
        status
    });
    assert_eq!(reloading.finish(), "failed service web: reload failed: no such secret");
}

#[test]
fn a_migration_outlasts_a_short_absence_of_its_node() {
    for mode in ["job", "job once", "job once global-job"] {
        let mut away = World::new();
        away.start(&format!("migrate=slow {mode}; web=1 completed:migrate"), Service);
        away.run_until(|world| !world.running("migrate").is_empty());
        let tasks = away.state.task_count();
        away.edit_nodes(|node| node.status.state = NodeState::Down);
        away.run_for(5);
        away.edit_nodes(|node| node.status.state = NodeState::Ready);
        assert_eq!((&*away.finish(), away.job_tasks.len()), ("succeeded", tasks), "{mode}");
    }
    let mut lost = World::new();
    lost.start("migrate=stuck job once; web=1 completed:migrate", Service);
    lost.run_for(5);
    lost.edit_nodes(|node| node.status.state = NodeState::Down);
    assert!(
        lost.finish().starts_with("failed service migrate") && lost.seconds < 130,
        "{}",
        lost.finish()
    );
}

#[test]
fn the_doctor_advises_a_rollback_only_after_a_success() {
    for (mut world, has_succeeded) in [(World::new(), false), (World::deployed("web=1"), true)] {
        assert!(world.deploy("web=unhealthy pauses").starts_with("failed"));
        let view = &world.view();
        let now = world.state.stacks().named("shop").unwrap().deployment.progressed_at;
        let problems = swarm_health::find_problems(&swarm_health::Observations {
            view,
            now,
            tally: &swarm_health::Tally::new(view, now),
            routes: &swarm_types::routes::RouteList::default(),
            findings: &[],
            autoscale_obstacles: &Default::default(),
            slow_backups: &[],
            login_failures: &[],
            rollbacks: &swarm_deploy::DefaultRollbacks,
        });
        let problem = problems.iter().find(|problem| problem.check == "deployment").unwrap();
        assert_eq!(problem.advice.contains("stack rollback"), has_succeeded);
    }
}

#[test]
fn the_return_to_an_earlier_spec_awaits_its_new_run() {
    let mut world = World::deployed("seed=brief1 once");
    assert_eq!(world.deploy("seed=brief2 once"), "succeeded");
    assert_eq!(world.deploy("seed=brief1 once"), "succeeded");
    assert_eq!(
        world
            .state
            .tasks()
            .filter(|task| task.status.state == swarm_types::TaskState::Complete)
            .count(),
        3
    );
}

#[test]
fn a_crash_loop_in_place_fails_a_deployment() {
    let mut world = World::new();
    world.start("web=1", Service);
    world.run_until(|world| !world.running("web").is_empty());

    for _ in 0..5 {
        world.report_with("web", swarm_fixtures::crashed);
        world.report_with("web", swarm_fixtures::healed);
        world.run_for(4);
    }
    world.report_with("web", swarm_fixtures::crashed);

    assert_eq!(world.finish(), "failed service web: the container exited with code 3");
}

#[test]
fn quick_crashes_in_place_get_the_time_of_three_tasks() {
    let mut world = World::new();
    world.start("web=1", Service);
    world.run_until(|world| !world.running("web").is_empty());

    for _ in 0..10 {
        world.report_with("web", swarm_fixtures::crashed);
        world.run_for(1);
        world.report_with("web", swarm_fixtures::healed);
    }

    assert_eq!(world.finish(), "succeeded");
}

#[test]
fn a_slot_that_has_failed_must_outlast_the_monitor_period() {
    let mut world = World::new();
    world.start("db=1", Service);

    for run_seconds in [3, 14, 27] {
        world.run_until(|world| !world.running("db").is_empty());
        world.run_for(run_seconds);
        assert!(!world.is_finished(), "after {run_seconds} s");
        world.report("db", TaskState::Failed, "exit 1");
    }

    assert_eq!(world.finish(), "failed service db: exit 1");
}

#[test]
fn a_deployment_does_not_succeed_between_two_crashes_of_an_earlier_loop() {
    let mut world = World::deployed("db=1");
    for _ in 0..3 {
        world.run_for(20);
        world.report("db", TaskState::Failed, "exit 1");
        world.run_until(|world| !world.running("db").is_empty());
    }
    world.run_for(10);
    let mut recovered = world.clone();
    recovered.run_for(60);

    world.start("db=1", Service);
    world.run_for(10);

    assert!(!world.is_finished());
    assert_eq!(world.finish(), "succeeded");
    assert_eq!((&*recovered.deploy("db=1"), recovered.seconds), ("succeeded", 0));
}

#[test]
fn the_failure_that_has_paused_an_update_counts_for_the_next_deployment() {
    let mut world = World::deployed("db=1");
    world.start("db=2 pauses", Service);
    world.run_until(|world| world.running("db") == ["2"]);
    world.report("db", TaskState::Failed, "exit 1");
    assert!(world.finish().starts_with("failed service db: update paused"));
    world.run_until(|world| world.running("db") == ["2"]);

    world.start("db=2 pauses", Service);
    world.run_for(12);

    assert!(!world.is_finished());
    assert_eq!(world.finish(), "succeeded");
}

#[test]
fn a_healed_crash_reopens_a_finished_step() {
    let mut world = World::deployed("db=1; web=1");
    world.start("db=1; web=2 healthy:db", Service);
    world.run_until(|world| world.running("web") == ["2"]);

    world.report_with("db", swarm_fixtures::crashed);
    world.report_with("db", swarm_fixtures::healed);
    world.run_for(14);

    assert!(!world.is_finished());
    assert_eq!(world.finish(), "succeeded");
}

#[test]
fn a_failing_check_gates_the_dependents_and_the_verdict_and_stops_nothing() {
    let mut world = World::deployed("db=1");
    world.report_with("db", swarm_fixtures::check_failing);

    world.start("db=1; log=1 started:db; web=1 healthy:db", Service);
    world.run_for(50);

    assert_eq!(world.images(), "db=1 log=1");
    let mut recovered = world.clone();
    recovered.report_with("db", swarm_fixtures::check_passing);
    assert_eq!(recovered.finish(), "succeeded");

    assert_eq!(world.finish(), "failed service db: the container runs, but fails its health check");
    assert_eq!(world.progress("db", world.now()).cause, Some(ProgressCause::Unhealthy));
    assert_eq!(world.progress("log", world.now()).phase, ServicePhase::Done);
}

#[test]
fn the_verdict_waits_for_a_primary_and_the_dependents_do_not() {
    let mut world = World::new();
    let claim = |status| swarm_fixtures::passing_probe("http:8008/primary", status);

    world
        .start("db=1 probed; cache=1 probed; init=1 job healthy:db; web=1 completed:init", Service);
    world.run_for(50);
    world.report_with("cache", claim);

    assert_eq!(world.images(), "cache=1 db=1 init=1 web=1");
    let mut elected = world.clone();
    elected.report_with("db", claim);
    assert_eq!(elected.finish(), "succeeded");

    let verdict = world.finish();
    assert!(verdict.ends_with("db: no task passes the probe of swarm.primary"), "{verdict}");
}

#[test]
fn a_claim_under_the_former_probe_lets_no_deployment_succeed() {
    let mut world = World::new();
    world.start("db=1 probed", Service);
    world.run_for(5);

    world.report_with("db", |status| swarm_fixtures::passing_probe("cmd:former", status));

    let verdict = world.finish();
    assert!(verdict.ends_with("db: no task passes the probe of swarm.primary"), "{verdict}");
}

#[test]
fn a_global_service_whose_nodes_are_all_unavailable_fails_each_attempt() {
    let outages: [fn(&mut swarm_types::Node); 3] = [
        |node| node.status.state = NodeState::Down,
        |node| node.spec.availability = Availability::Drain,
        |node| node.description.engine.unresponsive = true,
    ];
    for outage in outages {
        let mut world = World::deployed("db=1 global");
        world.edit_nodes(outage);

        let verdicts = [world.deploy("db=bad global"), world.deploy("db=bad global")];

        for verdict in verdicts {
            assert!(verdict.ends_with("db: none of its nodes is available"), "{verdict}");
        }
    }
}

#[test]
fn a_global_service_is_judged_when_its_node_returns() {
    for (image, outcome, images) in
        [("2", "succeeded", "db=2 web=2"), ("unhealthy", "rolled", "db=1 web=1")]
    {
        let mut world = World::deployed("db=1 global; web=1 x0");
        world.edit_nodes(|node| node.spec.availability = Availability::Drain);
        world.start(&format!("db={image} global; web=2 x0 healthy:db"), Stack);
        world.run_for(60);
        assert_eq!(world.images(), format!("db={image} web=1"));

        world.edit_nodes(|node| node.spec.availability = Availability::Active);

        let verdict = world.finish();
        assert!(verdict.starts_with(outcome), "{verdict}");
        assert_eq!(world.images(), images);
    }
}

#[test]
fn a_global_service_is_ready_on_paused_nodes_and_without_a_matching_node() {
    let file = "db=1 global; gpu=1 global paused";
    let mut world = World::deployed(file);

    world.edit_nodes(|node| node.spec.availability = Availability::Pause);

    assert_eq!(world.deploy(file), "succeeded");
}
