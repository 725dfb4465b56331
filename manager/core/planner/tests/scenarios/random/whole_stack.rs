//! Draws all features together on one stack. A new feature gets a [`Command`] or a row in
//! [`add_feature`], and its rule in [`check_stack`].

use super::{
    Chaos, Event, cases, change_spec,
    database::{self, MEMBER_LABELS, MEMBER_SIDECAR, MEMBER_VOLUME, MEMBERS},
    event,
    members::list_named_members,
    operator::{Operator, Refusal, STACK},
};
use crate::{
    networks::{network, on},
    nodes::reboots::drain_for_reboot,
    sidecars::assert_paired,
    volumes::restores::back_up,
    world::{GIB, World, label},
};
use proptest::prelude::*;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_data::volumes::{record_search, volumes_to_search};
use swarm_planner::{
    autoscale::scaled_service,
    canary::CanaryJudge,
    commands::{rollback_service, update_service},
    cron::run_job,
    payloads::{plan_payloads, replace_payload_data},
    quorum::{UpdateScope, forecast_write, plan_overrides},
    rebalance::{cancel_rebalance, plan_rebalance, rebalance_status},
    volume_moves::{
        RestoreRequest, cancel_move, end_copy_pass, plan_node_restore, start_move, start_restore,
    },
};
use swarm_specs::{
    SpecConstraints, is_up_to_date,
    predicates::{is_desired, is_on_node, is_stop_final},
    service_status::{replicas, service_status},
};
use swarm_state::{Change, Object, Task};
use swarm_types::{
    access::{QuotaResource, StackPolicy},
    autoscale::{AUTOSCALE_LABEL, AutoscalePolicy, ScalingDecision},
    backups::policy::INCLUDE_LABEL,
    deploy::{COMPOSE_LABEL, RollbackScope},
    placement::{NEVER_WITH_LABEL, WITH_LABEL},
    volumes::{MovePhase, STICKY_LABEL, WRITERS_LABEL},
    *,
};

/// The commands change these services. `shop_db` has the volume and one replica, and `shop_log` is
/// the sidecar of `shop_web`.
const SERVICES: [&str; 7] =
    ["shop_web", "shop_api", "shop_db", "shop_agent", "shop_log", MEMBERS, MEMBER_SIDECAR];
/// Selects [`MEMBERS`].
const MEMBERS_INDEX: u8 = 5;
/// It has one replica and stops first. Only its image changes.
const SINGLETON: &str = "shop_lock";
const JOB: &str = "shop_report";
const VOLUME: &str = "data";
/// A Compose project that starts tied to n1. The first service binds [`PROJECT_BIND`].
const PROJECT: [&str; 2] = ["blog_db", "blog_port"];
const PROJECT_BIND: &str = "/srv/blog";
const REPLICAS_QUOTA: u64 = 26;

/// The first number selects a service or a node.
#[derive(Debug, Clone, Copy)]
enum Command {
    Cluster(Event),
    Change(u8, u8),
    AddFeature(u8, u8),
    Scale(u8, u8),
    Autoscale(u8, u8),
    Rollback(u8),
    Promote(u8),
    Deploy(u8, u8),
    UpdateSingleton(u8),
    RotateSecret,
    Rebalance,
    CancelRebalance,
    MoveVolume(u8),
    BackUp,
    RestoreVolume(u8),
    RestoreNode(u8),
    /// Takes the node of [`PROJECT`] down, and restores the bind on another one.
    RestoreProject,
    CancelMove,
    RunJob,
    EndTask(u8),
    RestartInPlace(u8),
    /// The task stays down until [`Command::HealCrashes`].
    Crash(u8),
    HealCrashes,
    /// Takes the next step of the reboot in progress, or drains this node for one.
    AdvanceReboot(u8),
    ScaleMembers(u8),
    /// Forces an update of the members with `--ignore-quorum`.
    IgnoreQuorum,
    MoveMember(u8),
    RestoreMembers,
    /// The member stays unhealthy until [`Command::PassChecks`].
    FailCheck(u8),
    PassChecks,
    SwitchOver(u8),
    /// Runs each controller of the leader once, and then the agents.
    Round,
    /// Repeats the passes until each operation has ended or waits.
    Settle,
}

fn command() -> impl Strategy<Value = Command> {
    use Command::*;
    use Event::{
        AddNode, Advance, AdvanceTasks, Availability, Label, LostPass, NewLeader, NodeState, Pass,
    };
    let is_of_cluster = |event: &Event| {
        matches!(
            event,
            AddNode
                | NodeState(..)
                | Availability(..)
                | Label(..)
                | AdvanceTasks(_)
                | Pass
                | LostPass
                | NewLeader
                | Advance(_)
        )
    };
    prop_oneof![
        30 => event().prop_filter("the commands change the services", is_of_cluster).prop_map(Cluster),
        4 => any::<(u8, u8)>().prop_map(|(a, b)| Change(a, b)),
        6 => any::<(u8, u8)>().prop_map(|(a, b)| AddFeature(a, b)),
        2 => any::<(u8, u8)>().prop_map(|(a, b)| Scale(a, b)),
        2 => any::<(u8, u8)>().prop_map(|(a, b)| Autoscale(a, b)),
        1 => any::<u8>().prop_map(Rollback),
        2 => any::<u8>().prop_map(Promote),
        2 => any::<(u8, u8)>().prop_map(|(a, b)| Deploy(a, b)),
        1 => any::<u8>().prop_map(UpdateSingleton),
        1 => Just(RotateSecret),
        3 => Just(Rebalance),
        1 => Just(CancelRebalance),
        2 => any::<u8>().prop_map(MoveVolume),
        1 => Just(BackUp),
        2 => any::<u8>().prop_map(RestoreVolume),
        1 => any::<u8>().prop_map(RestoreNode),
        1 => Just(RestoreProject),
        1 => Just(CancelMove),
        1 => Just(RunJob),
        3 => any::<u8>().prop_map(EndTask),
        4 => any::<u8>().prop_map(RestartInPlace),
        5 => any::<u8>().prop_map(Crash),
        3 => Just(HealCrashes),
        6 => any::<u8>().prop_map(AdvanceReboot),
        3 => any::<u8>().prop_map(|kind| Change(MEMBERS_INDEX, kind)),
        1 => any::<u8>().prop_map(ScaleMembers),
        1 => Just(IgnoreQuorum),
        2 => any::<u8>().prop_map(MoveMember),
        1 => Just(RestoreMembers),
        3 => any::<u8>().prop_map(FailCheck),
        3 => Just(PassChecks),
        3 => any::<u8>().prop_map(SwitchOver),
        25 => Just(Round),
        3 => Just(Settle),
    ]
}

fn add_feature(spec: &mut ServiceSpec, kind: u8) {
    let other = ["web", "api", "db", "agent", "pg"][usize::from(kind / 8 % 5)];
    match kind % 8 {
        0 => label("swarm.canary", "1")(spec),
        1 => label("swarm.canary.auto", "5s")(spec),
        2 => label(WITH_LABEL, other)(spec),
        3 => label(NEVER_WITH_LABEL, other)(spec),
        4 => label(AUTOSCALE_LABEL, "min=1,max=6,cpu=1")(spec),
        5 => label("swarm.reload", "SIGHUP")(spec),
        6 => spec.task_template.force_update += 1,
        _ => remove_features(spec),
    }
}

fn remove_features(spec: &mut ServiceSpec) {
    spec.labels.retain(|name, _| {
        [STACK_LABEL, sidecar::SIDECAR_LABEL].contains(&name.as_str())
            || MEMBER_LABELS.iter().any(|(kept, _)| kept == name)
    });
}

fn secret() -> PayloadId {
    PayloadId::from_random([7; 16])
}

/// The services start on two nodes, so that a rebalance has work.
fn start_stack() -> Chaos {
    let mut world = World::with_nodes(2);
    world.history_limit(3);
    let backend = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let labels = Labels::from([(STACK_LABEL.into(), STACK.into())]);
    let spec = PayloadSpec {
        name: "key".into(),
        labels: labels.clone(),
        data: vec![1].into(),
        ..PayloadSpec::default()
    };
    let stored = Secret {
        id: secret().into(),
        version: Version::default(),
        created_at: world.now,
        updated_at: world.now,
        spec,
    };
    let quota = [(QuotaResource::Replicas, REPLICAS_QUOTA)].into();
    let policy =
        StackPolicy { quota, ..StackPolicy::new(StackPolicyId::from_random([1; 16]), STACK) };
    world.commit(
        Actor::Operator,
        [Object::Secret(Arc::new(stored)), Object::StackPolicy(Arc::new(policy))]
            .map(Change::create)
            .into(),
    );
    for name in SERVICES.into_iter().chain([SINGLETON, JOB]) {
        let secrets = vec![SecretReference {
            secret_id: secret().to_string(),
            secret_name: "key".into(),
            file: None,
        }];
        let container =
            ContainerSpec { image: "image:1".into(), secrets, ..ContainerSpec::default() };
        let mut spec =
            ServiceSpec { name: name.into(), labels: labels.clone(), ..ServiceSpec::default() };
        spec.task_template.container_spec = Some(container);
        let replicas = match name {
            MEMBERS => 3,
            "shop_web" | "shop_api" => 2,
            _ => 1,
        };
        match name {
            "shop_agent" => spec.mode.global = Some(GlobalService {}),
            JOB => {
                spec.mode.replicated_job =
                    Some(ReplicatedJob { max_concurrent: Some(1), total_completions: Some(1) })
            }
            _ => spec.mode.replicated = Some(ReplicatedService { replicas: Some(replicas) }),
        }
        match name {
            "shop_web" => label("traefik.http.routers.web.rule", "Host(`shop.test`)")(&mut spec),
            "shop_api" => label(AUTOSCALE_LABEL, "min=1,max=6,cpu=1")(&mut spec),
            "shop_db" => {
                spec.task_template.container_spec.get_or_insert_default().mounts.push(Mount {
                    source: VOLUME.into(),
                    target: "/data".into(),
                    ..Mount::default()
                });
                label(STICKY_LABEL, "true")(&mut spec);
                label(WRITERS_LABEL, "one")(&mut spec);
            }
            "shop_log" => label(sidecar::SIDECAR_LABEL, "web")(&mut spec),
            MEMBERS => {
                database::make_members(&mut spec);
                on(backend)(&mut spec);
            }
            MEMBER_SIDECAR => label(sidecar::SIDECAR_LABEL, "pg")(&mut spec),
            SINGLETON => {
                spec.update_config =
                    Some(UpdateConfig { parallelism: 1, ..UpdateConfig::default() })
            }
            JOB => label(schedule::SCHEDULE_LABEL, "* * * * *")(&mut spec),
            _ => {}
        }
        Operator(&mut world).put(spec).expect("the stack is valid");
    }
    let mut world = add_project(world);
    (0..5).for_each(|_| run_round(&mut world));
    back_up(&mut world);
    world.add_node("n3");
    world.add_node("n4");
    for (name, zone) in [("n1", "a"), ("n2", "b"), ("n3", "a")] {
        world.label(name, "zone", zone);
    }
    settle(&mut world);
    Chaos { world, shrunk: Default::default(), nodes: 4, services: 0 }
}

fn add_project(mut world: World) -> World {
    let tie = format!("node.id=={}", world.node_id("n1"));
    for name in PROJECT {
        world = world.service_with(name, 1, |spec| {
            label(STACK_LABEL, "blog")(spec);
            label(COMPOSE_LABEL, "true")(spec);
            spec.task_template.placement.get_or_insert_default().constraints.push(tie.clone());

            if name == PROJECT[0] {
                label(STICKY_LABEL, "true")(spec);
                label(INCLUDE_LABEL, "/data")(spec);
                spec.task_template.container_spec.get_or_insert_default().mounts.push(Mount {
                    kind: MountType::Bind,
                    source: PROJECT_BIND.into(),
                    target: "/data".into(),
                    ..Mount::default()
                });
            }
        });
    }
    world
}

fn tie_of(world: &World, name: &str) -> NodeId {
    let constraints = SpecConstraints::of(&world.get(name).current.spec);
    constraints.tied_node(&world.state).expect("no command removes a tie")
}

fn run_command(chaos: &mut Chaos, command: Command) -> Result<(), Refusal> {
    let name = |which: u8| SERVICES[usize::from(which) % SERVICES.len()];
    let state = chaos.world.state.clone();
    let now = chaos.world.now;
    let service = |name: &str| state.service_named(name).expect("no command removes a service");
    let edited = |name: &str, edit: &dyn Fn(&mut ServiceSpec)| {
        let mut spec = ServiceSpec::clone(&service(name).current.spec);
        edit(&mut spec);
        spec
    };
    let set_count = |spec: &mut ServiceSpec, count: u8| {
        spec.mode.replicated.iter_mut().for_each(|mode| mode.replicas = Some(count.into()))
    };
    let mut operator = Operator(&mut chaos.world);
    match command {
        Command::Cluster(event) => chaos.apply(event),
        Command::Change(which, kind) => {
            operator.put(edited(name(which), &|spec| change_spec(spec, kind)))?
        }
        Command::AddFeature(which, kind) => {
            operator.put(edited(name(which), &|spec| add_feature(spec, kind)))?
        }
        Command::Scale(which, count) => {
            operator.put(edited(name(which % 2), &|spec| set_count(spec, count % 7)))?
        }
        Command::Autoscale(which, count) => {
            let service = service(name(which % 2));
            AutoscalePolicy::of(&service.current.spec)
                .filter(|_| replicas(service) > 0)
                .ok_or("the service is not autoscaled")?;
            let decision = ScalingDecision {
                from: replicas(service),
                to: u64::from(count % 6) + 1,
                ..ScalingDecision::default()
            };
            operator.commit_within_quota(vec![Change::update(Object::Service(Arc::new(
                scaled_service(service, decision),
            )))])?;
        }
        Command::Rollback(which) => {
            operator.commit_within_quota(rollback_service(service(name(which)), now)?)?
        }
        Command::Promote(which) => chaos.world.promote(name(which))?,
        Command::Deploy(which, kind) => {
            let specs = [which, which.wrapping_add(1)]
                .map(|which| edited(name(which), &|spec| change_spec(spec, kind)));
            operator.deploy(
                specs.into(),
                [RollbackScope::Service, RollbackScope::Stack][usize::from(kind / 16 % 2)],
            )?;
        }
        Command::UpdateSingleton(kind) => {
            operator.put(edited(SINGLETON, &|spec| change_spec(spec, kind % 3)))?
        }
        Command::RotateSecret => {
            chaos.world.commit(Actor::Operator, replace_payload_data(&state, secret(), None).1)
        }
        Command::Rebalance => {
            chaos.world.commit(Actor::Operator, plan_rebalance(&state).start(&state, now)?)
        }
        Command::CancelRebalance => {
            chaos.world.commit(Actor::Operator, cancel_rebalance(&state, now))
        }
        Command::MoveVolume(which) => {
            let target = state.nodes().nth(usize::from(which % 4)).map(|node| &**node);
            let (_, changes) = start_move(&state, VOLUME, "", target, now, &mut chaos.world.ids)?;
            chaos.world.commit(Actor::Operator, changes);
        }
        Command::BackUp => back_up(&mut chaos.world),
        Command::RestoreVolume(which) => {
            let target = state.nodes().nth(usize::from(which % 8)).map(|node| &**node);
            let request = RestoreRequest { volume: VOLUME, target, ..RestoreRequest::default() };
            let started = start_restore(&state, request, now, &mut chaos.world.ids)?;
            chaos.world.commit(Actor::Operator, started.changes);
        }
        Command::RestoreNode(which) => {
            let node = format!("n{}", which % 4 + 1);
            for planned in plan_node_restore(&state, &node)?.restores {
                let from = planned.from.as_str();
                let request =
                    RestoreRequest { volume: &planned.volume, from, ..RestoreRequest::default() };
                let started =
                    start_restore(&chaos.world.state, request, now, &mut chaos.world.ids)?;
                chaos.world.commit(Actor::Operator, started.changes);
            }
        }
        Command::RestoreProject => {
            let host = state.hostname(tie_of(&chaos.world, PROJECT[0]));
            chaos.world.down(&host);

            let request = RestoreRequest { volume: PROJECT_BIND, ..RestoreRequest::default() };
            let started = start_restore(&chaos.world.state, request, now, &mut chaos.world.ids)?;
            chaos.world.commit(Actor::Operator, started.changes);
        }
        Command::CancelMove => {
            chaos.world.commit(Actor::Operator, cancel_move(&state, VOLUME, now)?.1)
        }
        Command::RunJob => chaos.world.commit(Actor::Operator, vec![run_job(service(JOB), now)?.1]),
        Command::EndTask(which) => {
            let task = super::pick(&chaos.on_nodes(), which).ok_or("no task has a node")?;
            let is_complete =
                task.job_iteration.is_some() && task.status.state == TaskState::Running;
            chaos.report_state(
                &task,
                if is_complete { TaskState::Complete } else { TaskState::Failed },
            );
        }
        Command::RestartInPlace(which) => operator
            .put(edited(name(which), &|spec| label(restart::RESTART_LABEL, "in-place")(spec)))?,
        Command::Crash(which) => {
            // Without a manager, a node also restarts a task that lacks the label.
            let mut tasks = chaos.on_nodes();
            tasks.retain(|task| task.is_running() && task.job_iteration.is_none());
            let task = super::pick(&tasks, which).ok_or("no task runs")?;
            chaos.world.report_change(&task, swarm_fixtures::crashed);
        }
        Command::HealCrashes => heal_crashes(chaos),
        Command::AdvanceReboot(which) => advance_reboot(chaos, which),
        Command::ScaleMembers(count) => {
            operator.put(edited(MEMBERS, &|spec| set_count(spec, count % 5)))?
        }
        Command::IgnoreQuorum => force_update_of_members(&mut chaos.world),
        Command::MoveMember(which) => {
            let from = format!("n{}", which % 4 + 1);
            let ids = &mut chaos.world.ids;
            let (_, changes) = start_move(&state, MEMBER_VOLUME, &from, None, now, ids)?;
            chaos.world.commit(Actor::Operator, changes);
        }
        Command::RestoreMembers => {
            let request = RestoreRequest { volume: MEMBER_VOLUME, ..RestoreRequest::default() };
            let started = start_restore(&state, request, now, &mut chaos.world.ids)?;
            chaos.world.commit(Actor::Operator, started.changes);
        }
        Command::FailCheck(which) => database::fail_check(&mut chaos.world, which)?,
        Command::PassChecks => database::pass_checks(&mut chaos.world),
        Command::SwitchOver(which) => database::switch_over(&mut chaos.world, which)?,
        Command::Round => run_round(&mut chaos.world),
        Command::Settle => settle(&mut chaos.world),
    }
    Ok(())
}

fn force_update_of_members(world: &mut World) {
    let service = Arc::clone(world.get(MEMBERS));
    let mut spec = ServiceSpec::clone(&service.current.spec);
    spec.task_template.force_update += 1;

    let World { state, now, ids, .. } = &mut *world;
    let mut changes = update_service(&service, spec, *now, ids);
    let forecast = forecast_write(state, &changes, UpdateScope::All, |_| true, *now, ids);
    changes.extend(plan_overrides(state, &forecast, true));
    world.commit(Actor::Operator, changes);
}

fn heal_crashes(chaos: &mut Chaos) {
    for task in chaos.on_nodes().iter().filter(|task| task.status.is_restarting()) {
        chaos.world.report_change(task, swarm_fixtures::healed);
    }
}

fn advance_reboot(chaos: &mut Chaos, which: u8) {
    let names = chaos.node_names();
    let world = &mut chaos.world;

    match names.iter().find(|name| world.node(name).api.spec.is_rebooting()) {
        None => drain_for_reboot(world, &names[usize::from(which) % names.len()]),
        Some(name) if world.node(name).api.status.state != NodeState::Down => world.down(name),
        Some(name) => {
            world.node_state(name, NodeState::Ready);
            run_round(world);
            world.edit_node(name, |node| {
                node.api.spec.labels.remove(REBOOT_LABEL);
                node.api.spec.availability = Availability::Active;
            });
        }
    }
}

fn run_round(world: &mut World) {
    for batch in plan_payloads(&world.state, world.now, &mut world.ids).batches {
        world.commit(batch.by, batch.changes);
    }
    let mut judge = CanaryJudge::default();
    for elapsed in [Duration::ZERO, Duration::from_secs(60)] {
        for batch in judge.plan(&world.state, world.now, elapsed, |_| None) {
            world.commit(batch.by, batch.changes);
        }
    }
    world.commit(
        Actor::Planner,
        record_search(&world.state, &volumes_to_search(&world.state), &BTreeMap::new()),
    );
    let copies = world
        .state
        .volumes()
        .active_moves()
        .flat_map(|moving| end_copy_pass(&world.state, moving, Ok(()), world.now));
    world.commit(Actor::Planner, copies.collect());
    Operator(world).advance_deployment();
    run_planner_and_nodes(world);
    world.advance(1);
}

fn run_planner_and_nodes(world: &mut World) {
    super::stops::run_checked_pass(world);
    database::run_database(world);
    world.run_agents();
}

/// Like [`World::settle`], with the database and the checks of each pass.
fn settle(world: &mut World) {
    for _ in 0..100 {
        let applied = world.state.applied();
        run_planner_and_nodes(world);
        if world.state.applied() == applied {
            return;
        }
    }
    panic!("the stack does not settle:\n{}", world.step());
}

fn check_stack(chaos: &Chaos) {
    chaos.check();
    let world = &chaos.world;
    let state = &world.state;
    let tasks_of = |name| state.tasks_of_service(world.get(name).id);
    let started = tasks_of(SINGLETON)
        .filter(|task| task.desired_state == TaskState::Running && is_on_node(task));
    assert!(started.count() <= 1, "the singleton runs twice:\n{}", world.tasks(SINGLETON));

    let bind = state.volumes().named(PROJECT_BIND).expect("the bind has a record");
    let homes = Vec::from_iter(bind.current_copies().map(|(node, _)| node));
    for name in PROJECT {
        assert_eq!(homes, [tie_of(world, name)], "{name} is not tied to the node of the data");
    }

    let named = list_named_members(state, world.get(MEMBERS));
    assert!(named.len() <= 1, "the name leads to several members: {named:?}");

    for copy in state.volumes().iter().flat_map(|volume| volume.copies.values()) {
        let is_kept = copy.state == swarm_state::CopyState::Kept;
        assert!(!is_kept || copy.replacement.is_some(), "a kept copy has no age: {copy:?}");
    }

    let copies = Vec::from_iter(
        state
            .volumes()
            .named(VOLUME)
            .expect("the volume has a record")
            .current_copies()
            .map(|(node, _)| Some(node)),
    );
    let moves = || state.volumes().moves().filter(|moving| moving.volumes.contains(VOLUME));
    let is_copying = moves().any(|moving| moving.phase == MovePhase::Finishing);
    // A restore does not wait for a node that is down. Its task stops when it returns.
    let is_abandoned = |task: &Task| {
        let mut restores =
            moves().filter(|it| it.restore.is_some() && it.phase >= MovePhase::Finishing);
        is_stop_final(task)
            && restores.any(|it| {
                Some(it.source) == task.node_id
                    && it.source != it.target
                    && task.created_at <= it.phase_since
            })
    };
    for task in tasks_of("shop_db")
        .filter(|task| task.status.state == TaskState::Running && !is_abandoned(task))
    {
        assert!(
            copies == [task.node_id] && !is_copying,
            "a task writes to another copy:\n{}",
            world.tasks("shop_db")
        );
    }

    for task in state.tasks().filter(|task| !is_stop_final(task)) {
        let spec = state.spec(task.spec).expect("a task has its template");
        let has_data = |version: PayloadVersionId| {
            state.payload_data(version.payload, version.number).is_some()
        };
        assert!(
            has_data(PayloadVersionId::selected(secret(), &spec.payload_versions)),
            "{} has lost its secret",
            world.task_name(task)
        );
    }
}

/// Ends all faults, waits for the work in progress, and then gives each service a spec that fits
/// everywhere.
fn heal_stack(chaos: &mut Chaos) {
    for name in chaos.node_names() {
        chaos.world.edit_node(&name, |node| {
            node.api.status.state = NodeState::Ready;
            node.api.spec.availability = Availability::Active;
            node.api.description.resources.memory_bytes = 1000 * GIB;
            node.api.description.engine.disk_full = false;
        });
    }
    heal_crashes(chaos);
    database::pass_checks(&mut chaos.world);
    wait_until_idle(chaos);
    let policy = StackPolicy::clone(
        chaos.world.state.access().policy(STACK).expect("the stack has a quota"),
    );
    let unlimited = StackPolicy { quota: Default::default(), ..policy };
    chaos
        .world
        .commit(Actor::Operator, vec![Change::update(Object::StackPolicy(Arc::new(unlimited)))]);
    for name in SERVICES.into_iter().chain([SINGLETON]) {
        let mut spec = ServiceSpec::clone(&chaos.world.get(name).current.spec);
        remove_features(&mut spec);
        spec.endpoint_spec = None;
        spec.task_template.placement = None;
        spec.task_template.force_update += 1;
        if name == MEMBERS {
            // Fewer members have none to spare for an update.
            spec.mode.replicated = Some(ReplicatedService { replicas: Some(3) });
        }
        Operator(&mut chaos.world).put(spec).expect("a plain spec is valid");
    }
    chaos.world.commit(Actor::Operator, replace_payload_data(&chaos.world.state, secret(), None).1);
    wait_until_idle(chaos);
}

/// Everything that has begun must end. A manual canary and its deployment wait for the operator.
fn wait_until_idle(chaos: &mut Chaos) {
    for round in 0..200 {
        run_round(&mut chaos.world);
        settle(&mut chaos.world);
        check_stack(chaos);
        let state = &chaos.world.state;
        let is_deploying =
            state.stacks().named(STACK).is_some_and(|stack| !stack.deployment.outcome.is_final());
        let is_busy = is_deploying
            || rebalance_status(state).is_running()
            || state.volumes().active_moves().count() > 0
            || state
                .services()
                .any(|service| service.rollout.is_some() || service.canary.is_some());
        if !is_busy && round > 1 {
            return;
        }
        for name in SERVICES {
            if chaos.world.get(name).canary.is_some() && chaos.world.promote(name).is_err() {
                chaos.world.rollback(name);
            }
        }
        chaos.world.advance(if round < 20 { 10 } else { 300 });
    }
    panic!("the stack never comes to rest:\n{}", describe(&chaos.world));
}

/// The name leads to the one member that passes the probe, and time alone changes no member.
fn check_settled_members(world: &mut World) {
    let service = Arc::clone(world.get(MEMBERS));
    let tasks = world.state.tasks_of_service(service.id);
    let claimants = Vec::from_iter(tasks.filter(|task| task.claims_primary()));
    assert_eq!(claimants.len(), 1, "{}", world.tasks(MEMBERS));
    assert_eq!(list_named_members(&world.state, &service), claimants);

    for seconds in [1, 60, 3600] {
        world.advance(seconds);
        let plan = world.step();
        let writes_members = plan.contains(MEMBERS) || plan.contains(MEMBER_SIDECAR);
        assert!(!writes_members, "a settled service writes after {seconds} s:\n{plan}");
    }
}

fn describe(world: &World) -> String {
    let services = SERVICES.map(|name| {
        format!(
            "{:?} {}\n{}",
            world.get(name).current.spec.labels,
            world.update_status(name),
            world.tasks(name)
        )
    });
    format!(
        "{}{:?}\n{:?}",
        services.concat(),
        rebalance_status(&world.state),
        world.state.stacks().named(STACK).map(|stack| &stack.deployment)
    )
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 300, ..cases(24) })]

    #[test]
    fn all_features_together_keep_their_rules_and_come_to_rest(commands in prop::collection::vec(command(), 1..120)) {
        let mut chaos = start_stack();
        for command in commands {
            // A refusal changes nothing.
            drop(run_command(&mut chaos, command));
            check_stack(&chaos);
            // A sidecar has the count of its primary.
            let count = |name| replicas(chaos.world.get(name));
            prop_assert!(["shop_web", "shop_web", "shop_api", "shop_db", MEMBERS, MEMBERS, SINGLETON].into_iter().map(count).sum::<u64>() <= REPLICAS_QUOTA);
        }
        heal_stack(&mut chaos);
        let world = &chaos.world;
        assert_paired(world, "shop_log");
        assert_paired(world, MEMBER_SIDECAR);
        for name in ["shop_web", "shop_api", "shop_db", "shop_agent", MEMBERS, SINGLETON].into_iter().chain(PROJECT) {
            let service = world.get(name);
            let is_current = |task: &&Arc<Task>| is_desired(task) && task.status.state == TaskState::Running && is_up_to_date(&world.state, task);
            let current = world.state.tasks_of_service(service.id).filter(is_current).count();
            prop_assert_eq!(current as u64, service_status(&world.state, service).desired_tasks, "{}\n{}", name, describe(world));
            prop_assert_eq!(world.running(name), current, "{}\n{}", name, describe(world));
        }
        check_settled_members(&mut chaos.world);
    }
}

/// A command that is always refused would test nothing.
#[test]
fn the_stack_accepts_each_command() {
    use Command::*;
    let mut chaos = start_stack();
    assert_eq!(chaos.world.running("shop_log"), 2);
    let commands = [
        RunJob,
        RestartInPlace(2),
        Crash(0),
        HealCrashes,
        Rebalance,
        MoveVolume(3),
        RestoreVolume(7),
        RotateSecret,
        Autoscale(1, 2),
        Deploy(0, 1),
        AddFeature(0, 0),
        Change(0, 2),
        Promote(0),
        Rollback(0),
        SwitchOver(0),
        FailCheck(0),
        PassChecks,
        IgnoreQuorum,
        RestoreMembers,
        MoveMember(0),
        ScaleMembers(3),
    ];
    for command in commands
        .into_iter()
        .chain((2..6).map(|kind| AddFeature(1, kind + if kind == 3 { 16 } else { 0 })))
    {
        run_command(&mut chaos, command).unwrap_or_else(|refusal| panic!("{command:?}: {refusal}"));
        (0..20).for_each(|_| run_round(&mut chaos.world));
    }
    run_command(&mut chaos, Scale(0, 5)).expect("the quota allows the count");
    let refusal = run_command(&mut chaos, Autoscale(1, 5)).expect_err("the quota is used up");
    assert!(refusal.to_string().contains("quota"), "{refusal}");
    assert!(chaos.world.state.volumes().moves().all(|moving| moving.phase == MovePhase::Completed));
}

#[test]
fn the_project_follows_its_data() {
    let mut chaos = start_stack();

    run_command(&mut chaos, Command::RestoreProject).expect("the bind has a backup");
    (0..20).for_each(|_| run_round(&mut chaos.world));

    check_stack(&chaos);
    assert_ne!(tie_of(&chaos.world, PROJECT[1]), chaos.world.node_id("n1"));
}
