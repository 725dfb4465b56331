//! Uses all features together on one stack, while random faults strike and the operator drains
//! nodes and changes their roles.
//!
//! The volumes follow the rules in `data.rs`, the singleton never runs twice, and the stack stays
//! within its quota. After the faults, everything that has begun must end. A new feature gets a row
//! in [`send_command`], and its rule in [`run_containers`] or [`check_state`].
//!
//! `members/` adds a replicated database to the stack. The copy of a worker, the services of
//! `steady_services.rs` and the project of `compose_project.rs` run beside it. The world ends with
//! one of the incidents of `incidents.rs`, with `lost_host.rs` or with `second_site.rs`.

use super::{
    HEAL_TIMEOUT, NODES, World, compose_project, deployer_backups,
    members::{self, MEMBER_COUNT, MEMBER_NETWORK, MEMBER_SIDECAR, MEMBER_VOLUME, MEMBERS},
    requests::post,
};
use crate::{
    client::{self, call},
    data::{
        DataWorld, STICKY_VOLUME, UNLABELLED, UNLABELLED_VOLUME, check_data, has_reported_files,
    },
    intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_planner::rebalance::rebalance_status;
use swarm_specs::{is_up_to_date, predicates::is_desired, service_status::replicas};
use swarm_state::{State, Task};
use swarm_types::{
    Availability, Payload, STACK_LABEL, TaskState,
    causes::Filter,
    restart::RESTART_LABEL,
    volumes::{STICKY_LABEL, WRITERS_LABEL},
};

pub(super) const SEEDS: Range<u64> = 6_000_000..7_000_000;
const WEB: &str = "shop_web";
const API: &str = "shop_api";
const DATABASE: &str = "shop_db";
const RENAMED_DATABASE: &str = "shop_store";
const SINGLETON: &str = "shop_lock";
const SIDECAR: &str = "shop_log";
const JOB: &str = "shop_report";
/// The stack starts with 16 replicas, and its scaling asks for up to 24.
const REPLICAS_QUOTA: u64 = 20;
const FAULT_PHASES: usize = 3;
/// Gives the deployer of the blog about 150 commands.
const CALM_PHASE: Duration = Duration::from_secs(60);
/// A deployment watches a task that has crashed for up to five minutes.
const REST_TIMEOUT: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn check_all_features(
    world: &mut World,
    before_faults: fn(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let connector = client::connector(&world.net, "deployer");
    let has_ended = Arc::clone(&world.operator.heal);
    let (start_tx, start_rx) = tokio::sync::oneshot::channel::<()>();
    world.clients.spawn(async move {
        let to = || addr(rand::random_range(0..NODES));
        while tokio::time::timeout(REQUEST_TIMEOUT, create_stack(&connector, &to()))
            .await
            .ok()
            .flatten()
            .is_none()
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        start_rx.await.expect("a failed world runs no client");
        while !has_ended.load(Ordering::Relaxed) {
            // Each command reads the state again, so a failure or a refusal needs no handling.
            drop(tokio::time::timeout(REQUEST_TIMEOUT, send_command(&connector, &to())).await);
            tokio::time::sleep(Duration::from_millis(rand::random_range(20..400))).await;
        }
    });

    world.until(HEAL_TIMEOUT, "the stack has written no data", has_data)?;
    before_faults(world)?;
    start_tx.send(()).expect("the deployer waits");

    world.clients.spawn(super::deployer::run_clients(
        client::connector(&world.net, "wiki"),
        Arc::clone(&world.operator.heal),
    ));
    world.clients.spawn(deployer_backups::run_clients(
        client::connector(&world.net, "blog"),
        Arc::clone(&world.operator.heal),
    ));

    for _ in 0..FAULT_PHASES {
        let nano_cpus = [10_000_000, 2_000_000_000][world.rng.below(2)];
        world
            .hosts
            .iter()
            .for_each(|host| host.agent_setup.task_nano_cpus.store(nano_cpus, Ordering::Relaxed));
        // The features make progress between the faults.
        let end = world.now + Duration::from_secs(8);
        world.until(HEAL_TIMEOUT, "the time does not pass", |world| world.now >= end)?;
        world.inject_faults()?;
        world.end_faults();
    }

    world.heal()?;
    wait_for_rest(world)
}

fn wait_for_rest(world: &mut World) -> Result<(), String> {
    loop {
        let rests = world.until(REST_TIMEOUT, "the stack does not come to rest", |world| {
            describe_open_work(&world.newest).is_none() || is_database_locked_out(&world.newest)
        });
        rests.map_err(|what| {
            format!("{what}: {}", describe_open_work(&world.newest).unwrap_or_default())
        })?;
        if !is_database_locked_out(&world.newest) {
            return Ok(());
        }

        world.record_event("the operator lets the API leave the node of the database".to_owned());
        let api = world.newest.service_named(API).expect("it locks the database out").clone();
        let mut spec = (*api.current.spec).clone();
        spec.labels.remove(RESTART_LABEL);
        post(
            world,
            &format!("/services/{API}/update?version={}", api.version.index),
            &json!(spec),
        )?;
    }
}

/// Whether a task of the API has taken the node of the data while the database had neither name. It
/// restarts in place, so it gives up its container only on the word of the operator.
fn is_database_locked_out(state: &State) -> bool {
    let restarts_in_place = state
        .service_named(API)
        .is_some_and(|api| api.current.spec.labels.contains_key(RESTART_LABEL));

    restarts_in_place
        && [DATABASE, RENAMED_DATABASE].into_iter().any(|name| {
            tasks_of(state, name).all(|task| task.node_id.is_none())
                && tasks_of(state, name).any(|task| task.status.is_rejected_by(Filter::NeverWith))
        })
}

/// Runs the clients of `deployer_backups.rs` again in the healed cluster. During the faults few of
/// their restores find a snapshot. The operator maintains the members meanwhile.
pub(super) fn check_backups_of_deployer(world: &mut World) -> Result<(), String> {
    let has_no_services = |world: &World| !deployer_backups::has_services(&world.newest);
    world.until(
        HEAL_TIMEOUT,
        "the admin has not removed the services of the blog",
        has_no_services,
    )?;

    world.record_event("a deployer uses backups and restores".to_owned());
    let has_ended = Arc::new(AtomicBool::new(false));
    world.clients.spawn(deployer_backups::run_clients(
        client::connector(&world.net, "blog"),
        Arc::clone(&has_ended),
    ));
    let end = world.now + CALM_PHASE;
    members::check_maintenance(world, end)?;
    world.until(HEAL_TIMEOUT, "the time does not pass", |world| world.now >= end)?;

    has_ended.store(true, Ordering::Relaxed);
    let is_idle = |world: &World| {
        has_no_services(world) && world.newest.volumes().active_moves().count() == 0
    };
    world.until(HEAL_TIMEOUT, "the restores of the blog do not end", is_idle)
}

/// Lets the containers of the stack work for one tick, and checks its rules. Other worlds have no
/// such stack.
pub(super) fn run_containers(world: &mut World) -> Result<(), String> {
    let Some(job) = world.newest.service_named(JOB).map(|job| job.id) else { return Ok(()) };
    check_data(
        &DataWorld { newest: &world.newest, volumes: &world.volumes },
        &mut world.placements,
    )?;
    if world.second_site.is_none() {
        world.volumes.bucket.check(&world.newest)?;
    }
    compose_project::run_containers(&world.volumes, world.now)?;
    deployer_backups::run_containers(&world.newest, &world.volumes)?;
    // A volume is rarely without a container, so only frequent prunes find a gap.
    let index = world.rng.below(NODES);
    let host = &world.hosts[index];
    // A simulated agent stores no claims, so it needs an assignment first.
    if host.agent.is_up() && host.stalled_until <= world.now && host.generation.index > 0 {
        world.volumes.prune(node_id(index), &world.newest)?;
    }
    let state = &world.newest;
    for host in world.hosts.iter().filter(|_| world.now.subsec_millis() == 0) {
        for task in host.agent_setup.engine.running().into_iter().filter_map(|id| state.task(id)) {
            if task.service_id == Some(job) {
                host.agent_setup.engine.die(task.id, 0, String::new());
            }
        }
    }
    Ok(())
}

/// Checks the rules of the stack that depend on a committed state alone.
pub(super) fn check_state(state: &State) -> Result<(), String> {
    if state.service_named(JOB).is_none() {
        return Ok(());
    }

    // The task of a node that is down stays desired until its successor has a node.
    let started = tasks_of(state, SINGLETON).filter(|task| {
        task.desired_state == TaskState::Running
            && (TaskState::Assigned..=TaskState::Running).contains(&task.status.state)
    });
    // A sidecar has the count of its primary.
    let services =
        [WEB, WEB, MEMBERS, MEMBERS, API, DATABASE, RENAMED_DATABASE, UNLABELLED, SINGLETON]
            .into_iter()
            .filter_map(|name| state.service_named(name));
    match services.map(|service| replicas(service)).sum::<u64>() {
        _ if started.count() > 1 => Err("the singleton runs twice".to_owned()),
        _ if state.service_named(DATABASE).or(state.service_named(RENAMED_DATABASE)).is_none() => {
            Err("the database is gone".to_owned())
        }
        count @ REPLICAS_QUOTA.. => Err(format!("the stack has {count} replicas beside its job")),
        _ => Ok(()),
    }
}

/// Whether the sticky volume may lose its label, and both volumes have data to lose.
fn has_data(world: &World) -> bool {
    let state = &world.newest;
    let sticky = state.volumes().named(STICKY_VOLUME);
    let is_label_recorded = sticky.is_some_and(|volume| volume.sticky_service.is_some());
    let has_sticky_files = world.volumes.last_written_node(STICKY_VOLUME).is_some();
    let has_unlabelled_files =
        has_reported_files(&DataWorld { newest: state, volumes: &world.volumes });

    is_label_recorded
        && (has_sticky_files || has_inactive_home(state, STICKY_VOLUME))
        && (has_unlabelled_files || has_inactive_home(state, UNLABELLED_VOLUME))
}

/// The operator may drain the node of a volume before its first write, and leave it so until the
/// faults end.
fn has_inactive_home(state: &State, name: &str) -> bool {
    let Some(volume) = state.volumes().named(name) else { return false };

    let mut homes = volume.homes().filter_map(|(id, _)| state.node(id));
    homes.any(|node| node.api.spec.availability != Availability::Active)
}

fn describe_open_work(state: &State) -> Option<String> {
    let deployment = state
        .stacks()
        .named("shop")
        .map(|stack| &stack.deployment)
        .filter(|deployment| !deployment.outcome.is_final());
    if deployment.is_some()
        || rebalance_status(state).is_running()
        || state.volumes().active_moves().count() > 0
    {
        return Some(format!("{deployment:?} {:?} {:?}", rebalance_status(state), state.volumes()));
    }
    [WEB, API, DATABASE, RENAMED_DATABASE, UNLABELLED, SINGLETON, SIDECAR, MEMBERS, MEMBER_SIDECAR]
        .into_iter()
        .find_map(|name| {
            let service = state.service_named(name)?;
            let count = replicas(state.primary_of(&service.current.spec).unwrap_or(service));
            let desired = Vec::from_iter(tasks_of(state, name).filter(|task| is_desired(task)));
            let is_settled = service.rollout.is_none()
                && service.canary.is_none()
                && desired.len() as u64 == count
                && desired.iter().all(|task| {
                    task.status.state == TaskState::Running && is_up_to_date(state, task)
                });
            (!is_settled)
                .then(|| format!("{name} needs {count} tasks, {:?}: {desired:?}", service.update))
        })
}

pub(super) fn tasks_of<'a>(state: &'a State, service: &str) -> impl Iterator<Item = &'a Task> {
    state
        .service_named(service)
        .into_iter()
        .flat_map(|service| state.tasks_of_service(service.id))
        .map(|task| &**task)
}

/// Returns `None` if a request has failed. A repetition skips what is stored.
async fn create_stack(connector: &Connector, to: &str) -> Option<()> {
    let post = async |path: &str, body: Value| {
        let (status, response) = call(connector, to, "POST", path, Some(body)).await?;
        assert!(status != 400, "{path} was refused: {response}");
        // The version gate refuses some labels while a manager is silent.
        let is_stored = status < 300 || response.to_string().contains("already exists");
        is_stored.then_some(())
    };
    post("/swarm/stacks/shop/update", json!({ "Quota": { "replicas": REPLICAS_QUOTA } })).await?;
    post(
        "/secrets/create",
        json!({ "Name": "shop_key", "Labels": { STACK_LABEL: "shop" }, "Data": "AAAA" }),
    )
    .await?;
    let (200, secret) = call(connector, to, "GET", "/secrets/shop_key", None).await? else {
        return None;
    };
    post("/networks/create", json!({ "Name": MEMBER_NETWORK, "Driver": "overlay" })).await?;

    let databases = format!("{DATABASE},{RENAMED_DATABASE}");
    for (name, count, mut labels) in [
        (WEB, 2, json!({ "swarm.canary": "1", "swarm.canary.auto": "2s" })),
        (SIDECAR, 1, json!({ "swarm.sidecar-of": WEB })),
        (DATABASE, 1, json!({ STICKY_LABEL: "true" })),
        (UNLABELLED, 1, json!({})),
        (MEMBERS, MEMBER_COUNT, json!({})),
        (MEMBER_SIDECAR, 1, json!({ "swarm.sidecar-of": MEMBERS })),
        (SINGLETON, 1, json!({})),
        (JOB, 1, json!({ "swarm.schedule": "*/5 * * * * *" })),
        // It comes last, because its scaling may use up the quota.
        (
            API,
            2,
            json!({ "swarm.autoscale": "min=2,max=6,cpu=1,warmup=0s,down-after=4s", "swarm.placement.never-with": databases }),
        ),
    ] {
        labels[STACK_LABEL] = json!("shop");
        let template = json!({
            // A deployment would add a missing tag, and so update the sidecar.
            "ContainerSpec": { "Image": "x:0" },
            "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
            // The intruder's node may be ready, but it has no agent.
            "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
        });
        let mut spec = json!({ "Name": name, "Labels": labels, "TaskTemplate": template, "Mode": { "ReplicatedJob": {} } });

        if name != JOB {
            let policy = json!({ "Parallelism": 1, "FailureAction": "continue", "Monitor": 500_000_000, "Delay": 200_000_000 });
            spec["Mode"] = json!({ "Replicated": { "Replicas": count } });
            spec["UpdateConfig"] = policy.clone();
            spec["RollbackConfig"] = policy;
        }
        if name == MEMBERS {
            members::make_members(&mut spec);
        }

        let container = &mut spec["TaskTemplate"]["ContainerSpec"];
        if matches!(name, DATABASE | UNLABELLED) {
            let volume = if name == DATABASE { STICKY_VOLUME } else { UNLABELLED_VOLUME };
            container["Mounts"] =
                json!([{ "Type": "volume", "Source": volume, "Target": "/data" }]);
        }
        if matches!(name, API | SINGLETON | UNLABELLED | MEMBERS) {
            container["Secrets"] = json!([{ "SecretID": secret["ID"], "SecretName": "shop_key", "File": { "Name": "key" } }]);
        }
        post("/services/create", spec).await?;
    }
    Some(())
}

/// Returns a deployment of the whole stack in which the database has its other name.
fn plan_rename(services: &[Value]) -> Value {
    let specs = services
        .iter()
        .map(|service| service["Spec"].clone())
        .filter(|spec| spec["Labels"][STACK_LABEL] == "shop");
    let renamed = specs.map(|mut spec| {
        match spec["Name"].as_str() {
            Some(DATABASE) => spec["Name"] = json!(RENAMED_DATABASE),
            Some(RENAMED_DATABASE) => spec["Name"] = json!(DATABASE),
            _ => {}
        }
        json!({ "Spec": spec })
    });
    json!({ "Stack": { "Services": Vec::from_iter(renamed) }, "Prune": true, "Rollback": "stack" })
}

/// Sends one random command. Returns `None` if a response is missing.
async fn send_command(connector: &Connector, to: &str) -> Option<()> {
    let get = async |path: String| {
        call(connector, to, "GET", &path, None)
            .await
            .filter(|(status, _)| *status == 200)
            .map(|(_, body)| body)
    };

    let name = [WEB, API, DATABASE, UNLABELLED, SINGLETON, MEMBERS][rand::random_range(0..6)];
    let service = match get(format!("/services/{name}")).await {
        None if name == DATABASE => get(format!("/services/{RENAMED_DATABASE}")).await?,
        service => service?,
    };

    let update = format!(
        "/services/{}/update?version={}",
        service["ID"].as_str()?,
        service["Version"]["Index"]
    );
    let mut spec = service["Spec"].clone();
    let mut changed = spec.clone();
    changed["TaskTemplate"]["ContainerSpec"]["Image"] =
        json!(format!("x:{}", rand::random::<u32>()));

    let (path, body) = match rand::random_range(0..17) {
        0 => (update, changed),
        1 => (update + "&rollback=previous", spec),
        2..=4 if name == WEB => {
            spec["Mode"]["Replicated"]["Replicas"] = json!(rand::random_range(1..5));
            (update, spec)
        }
        // The planner holds what the API would refuse.
        2 if name == MEMBERS => (update + "&quorum=wait", changed),
        3 if name == MEMBERS => {
            let from = node_id(rand::random_range(0..NODES));
            (format!("/swarm/volumes/{MEMBER_VOLUME}/move?from={from}&quorum=wait"), json!({}))
        }
        4 if name == MEMBERS => (format!("/swarm/volumes/{MEMBER_VOLUME}/restore"), json!({})),
        2 | 3 if name == UNLABELLED => (update, changed),
        2..=4 if name == DATABASE => (
            "/swarm/stacks/shop/deploy".to_owned(),
            plan_rename(get("/services".to_owned()).await?.as_array()?),
        ),
        5 => (format!("/swarm/services/{WEB}/promote"), json!({})),
        6 => (
            "/swarm/stacks/shop/deploy".to_owned(),
            json!({ "Stack": { "Services": [{ "Spec": changed }] }, "Rollback": "stack" }),
        ),
        7 => ("/swarm/stacks/shop/rollback".to_owned(), json!({})),
        8 if name == API => {
            let mut secret = get("/secrets/shop_key".to_owned()).await?;
            secret["Spec"]["Data"] = json!(Payload::from(rand::random::<[u8; 4]>().to_vec()));
            (
                format!("/secrets/shop_key/update?version={}", secret["Version"]["Index"]),
                secret["Spec"].take(),
            )
        }
        8 if name == DATABASE => {
            if spec["Labels"].as_object_mut()?.remove(STICKY_LABEL).is_none() {
                spec["Labels"][STICKY_LABEL] = json!("true");
            } else if spec["Labels"].as_object_mut()?.remove(WRITERS_LABEL).is_none() {
                spec["Labels"][WRITERS_LABEL] = json!("one");
            }
            (update, spec)
        }
        9 => (format!("/swarm/volumes/{STICKY_VOLUME}/move"), json!({})),
        10 if name == DATABASE => {
            (format!("/swarm/volumes/{STICKY_VOLUME}/cancel-move"), json!({}))
        }
        11 => (format!("/swarm/services/{JOB}/run"), json!({})),
        12 => {
            // A restore on another node would let a task behind a partition run beside its
            // successor.
            let uses = get("/swarm/volume-uses".to_owned()).await?;
            let node =
                uses.as_array()?.iter().find(|used| used["Volume"] == STICKY_VOLUME)?["Node"]
                    .as_str()?;
            (format!("/swarm/volumes/{STICKY_VOLUME}/restore?node={node}"), json!({}))
        }
        13 => {
            if spec["Labels"].as_object_mut()?.remove(RESTART_LABEL).is_none() {
                spec["Labels"][RESTART_LABEL] = json!("in-place");
            }
            (update, spec)
        }
        _ => ("/swarm/rebalance".to_owned(), json!({})),
    };

    let (status, response) = call(connector, to, "POST", &path, Some(body)).await?;
    tracing::debug!(path, status, %response, "the deployer has sent a command");
    Some(())
}
