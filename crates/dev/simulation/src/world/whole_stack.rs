//! Uses all features together on one stack, while random faults strike and the operator drains nodes and changes their roles.
//!
//! The volume has one writer that finds all its writes, the singleton never runs twice, and the stack stays within its quota. After the
//! faults, everything that has begun must end. A new feature gets a row in [`send_command`], and its rule in [`run_containers`].

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    client::{self, call},
    intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use swarm_planner::{is_desired, is_up_to_date, rebalance_status, replicas};
use swarm_state::{State, Task};
use swarm_types::{Payload, STACK_LABEL, TaskState};

pub(super) const SEEDS: Range<u64> = 6_000_000..7_000_000;
const WEB: &str = "shop_web";
const API: &str = "shop_api";
const DATABASE: &str = "shop_db";
const SINGLETON: &str = "shop_lock";
const SIDECAR: &str = "shop_log";
const JOB: &str = "shop_report";
/// The stack starts with 9 replicas, and its scaling asks for up to 17.
const REPLICAS_QUOTA: u64 = 13;
const FAULT_PHASES: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn check_all_features(world: &mut World) -> Result<(), String> {
    let connector = client::connector(&world.net, "deployer");
    let has_ended = Arc::clone(&world.operator.heal);
    world.clients.spawn(async move {
        let to = || addr(rand::random_range(0..NODES));
        while tokio::time::timeout(REQUEST_TIMEOUT, create_stack(&connector, &to())).await.ok().flatten().is_none() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        while !has_ended.load(Ordering::Relaxed) {
            // Each command reads the state again, so a failure or a refusal needs no handling.
            drop(tokio::time::timeout(REQUEST_TIMEOUT, send_command(&connector, &to())).await);
            tokio::time::sleep(Duration::from_millis(rand::random_range(20..400))).await;
        }
    });
    world.until(HEAL_TIMEOUT, "the stack was not created", |world| world.newest.service_named(JOB).is_some())?;
    for _ in 0..FAULT_PHASES {
        let nano_cpus = [10_000_000, 2_000_000_000][world.rng.below(2)];
        world.hosts.iter().for_each(|host| host.agent_setup.task_nano_cpus.store(nano_cpus, Ordering::Relaxed));
        // The features make progress between the faults.
        let end = world.now + Duration::from_secs(8);
        world.until(HEAL_TIMEOUT, "the time does not pass", |world| world.now >= end)?;
        world.inject_faults()?;
        world.end_faults();
    }
    world.heal()?;
    let rests = world.until(HEAL_TIMEOUT, "the stack does not come to rest", |world| describe_open_work(&world.newest).is_none());
    rests.map_err(|what| format!("{what}: {}", describe_open_work(&world.newest).unwrap_or_default()))
}

/// Lets the containers of the stack work for one tick, and checks its rules. Other worlds have no such stack.
pub(super) fn run_containers(world: &World) -> Result<(), String> {
    let state = &world.newest;
    let Some(job) = state.service_named(JOB) else { return Ok(()) };
    for (index, host) in world.hosts.iter().enumerate() {
        for task in host.agent_setup.engine.running().into_iter().filter_map(|id| state.task(id)) {
            if task.service_id == Some(job.id) && world.now.subsec_millis() == 0 {
                host.agent_setup.engine.die(task.id, 0, String::new());
            } else if tasks_of(state, DATABASE).any(|writer| writer.id == task.id) {
                world.volumes.write("data", node_id(index), task.id)?;
            }
        }
    }
    let started = tasks_of(state, SINGLETON).filter(|task| task.desired_state == TaskState::Running && !task.status.state.is_terminal());
    // The sidecar has the count of its primary.
    let services = [WEB, WEB, API, DATABASE, SINGLETON].into_iter().filter_map(|name| state.service_named(name));
    match services.map(|service| replicas(service)).sum::<u64>() {
        _ if started.count() > 1 => Err("the singleton runs twice".to_owned()),
        count @ REPLICAS_QUOTA.. => Err(format!("the stack has {count} replicas beside its job")),
        _ => Ok(()),
    }
}

fn describe_open_work(state: &State) -> Option<String> {
    let deployment = state.stacks().named("shop").map(|stack| &stack.deployment).filter(|deployment| !deployment.outcome.is_final());
    if deployment.is_some() || rebalance_status(state).is_running() || state.volumes().active_moves().count() > 0 {
        return Some(format!("{deployment:?} {:?} {:?}", rebalance_status(state), state.volumes()));
    }
    [WEB, API, DATABASE, SINGLETON, SIDECAR].into_iter().find_map(|name| {
        let service = state.service_named(name)?;
        let count = replicas(state.primary_of(&service.current.spec).unwrap_or(service));
        let desired = Vec::from_iter(tasks_of(state, name).filter(|task| is_desired(task)));
        let is_settled = service.rollout.is_none()
            && service.canary.is_none()
            && desired.len() as u64 == count
            && desired.iter().all(|task| task.status.state == TaskState::Running && is_up_to_date(state, task));
        (!is_settled).then(|| format!("{name} needs {count} tasks, {:?}: {desired:?}", service.update))
    })
}

fn tasks_of<'a>(state: &'a State, service: &str) -> impl Iterator<Item = &'a Task> {
    state.service_named(service).into_iter().flat_map(|service| state.tasks_of_service(service.id)).map(|task| &**task)
}

/// Returns `None` if a request has failed. A repetition skips what is stored.
async fn create_stack(connector: &Connector, to: &str) -> Option<()> {
    let post = async |path: &str, body: Value| {
        let (status, response) = call(connector, to, "POST", path, Some(body)).await?;
        assert!(status != 400, "{path} was refused: {response}");
        matches!(status, 200 | 201 | 409).then_some(())
    };
    post("/swarm/stacks/shop/update", json!({ "Quota": { "replicas": REPLICAS_QUOTA } })).await?;
    post("/secrets/create", json!({ "Name": "shop_key", "Labels": { STACK_LABEL: "shop" }, "Data": "AAAA" })).await?;
    let (200, secret) = call(connector, to, "GET", "/secrets/shop_key", None).await? else { return None };
    for (name, count, mut labels) in [
        (WEB, 2, json!({ "swarm.canary": "1", "swarm.canary.auto": "2s" })),
        (SIDECAR, 1, json!({ "swarm.sidecar-of": WEB })),
        (API, 2, json!({ "swarm.autoscale": "min=2,max=6,cpu=1,warmup=0s,down-after=4s", "swarm.placement.never-with": DATABASE })),
        (DATABASE, 1, json!({ "swarm.volume.sticky": "true" })),
        (SINGLETON, 1, json!({})),
        (JOB, 1, json!({ "swarm.schedule": "*/5 * * * * *" })),
    ] {
        labels[STACK_LABEL] = json!("shop");
        let template = json!({
            "ContainerSpec": { "Image": "x" },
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
        let container = &mut spec["TaskTemplate"]["ContainerSpec"];
        match name {
            DATABASE => container["Mounts"] = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]),
            API | SINGLETON => {
                container["Secrets"] = json!([{ "SecretID": secret["ID"], "SecretName": "shop_key", "File": { "Name": "key" } }])
            }
            _ => {}
        }
        post("/services/create", spec).await?;
    }
    Some(())
}

/// Sends one random command. Returns `None` if a response is missing.
async fn send_command(connector: &Connector, to: &str) -> Option<()> {
    let get = async |path: String| call(connector, to, "GET", &path, None).await.filter(|(status, _)| *status == 200).map(|(_, body)| body);
    let name = [WEB, API, DATABASE, SINGLETON][rand::random_range(0..4)];
    let service = get(format!("/services/{name}")).await?;
    let update = format!("/services/{name}/update?version={}", service["Version"]["Index"]);
    let mut spec = service["Spec"].clone();
    let mut changed = spec.clone();
    changed["TaskTemplate"]["ContainerSpec"]["Image"] = json!(format!("x:{}", rand::random::<u32>()));
    let (path, body) = match rand::random_range(0..16) {
        0 => (update, changed),
        1 => (update + "&rollback=previous", spec),
        2..=4 if name == WEB => {
            spec["Mode"]["Replicated"]["Replicas"] = json!(rand::random_range(1..5));
            (update, spec)
        }
        5 => (format!("/swarm/services/{WEB}/promote"), json!({})),
        6 => ("/swarm/stacks/shop/deploy".to_owned(), json!({ "Stack": { "Services": [{ "Spec": changed }] }, "Rollback": "stack" })),
        7 => ("/swarm/stacks/shop/rollback".to_owned(), json!({})),
        8 if name == API => {
            let mut secret = get("/secrets/shop_key".to_owned()).await?;
            secret["Spec"]["Data"] = json!(Payload::from(rand::random::<[u8; 4]>().to_vec()));
            (format!("/secrets/shop_key/update?version={}", secret["Version"]["Index"]), secret["Spec"].take())
        }
        9 => ("/swarm/volumes/data/move".to_owned(), json!({})),
        10 if name == DATABASE => ("/swarm/volumes/data/cancel-move".to_owned(), json!({})),
        11 => (format!("/swarm/services/{JOB}/run"), json!({})),
        _ => ("/swarm/rebalance".to_owned(), json!({})),
    };
    let (status, response) = call(connector, to, "POST", &path, Some(body)).await?;
    tracing::debug!(path, status, %response, "the deployer has sent a command");
    Some(())
}
