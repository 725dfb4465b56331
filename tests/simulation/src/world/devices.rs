//! Updates services that need all GPUs of the cluster, while leaders, agents and links fail.
//!
//! No GPU may have two tasks in the state, and the start-first updates must end although no GPU is
//! spare. The engine checks the containers.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{client, net::Connector, topology::addr};
use serde_json::json;
use std::{collections::BTreeSet, time::Duration};
use swarm_state::State;
use swarm_types::{TaskState, host_access::held_devices};

/// The name, the replicas, and a label. Each node has one GPU, and each label names it in another
/// way.
const SERVICES: [(&str, usize, &str, &str); 3] = [
    ("gpu-count", NODES - 2, "swarm.gpus", "1"),
    ("gpu-all", 1, "swarm.gpus", "all"),
    ("gpu-index", 1, "swarm.device", "sim/gpu=0"),
];
const FAULTS_PER_UPDATE: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) fn check_devices(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    for round in 0..3 {
        world.record_event(format!("the services with GPUs get version {round}"));
        let connector = client::connector(&world.net, "operator");
        world.clients.spawn(async move {
            while submit(&connector, round).await.is_none() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
        for _ in 0..FAULTS_PER_UPDATE {
            let host_index = world.rng.below(NODES);
            match world.rng.below(3) {
                0 => world.kill_agent(host_index),
                1 => world.kill_manager(host_index),
                _ => world.cut_links(),
            }
            let end = world.now + Duration::from_millis(world.rng.below(4000) as u64);
            run_until(world, |world| world.now >= end)?;
        }
        world.net.heal_cuts();
        run_until(world, |world| {
            SERVICES
                .iter()
                .all(|(name, replicas, ..)| count_updated(&world.newest, name, round) == *replicas)
        })?;
    }
    world.converge()
}

fn run_until(world: &mut World, holds: impl Fn(&World) -> bool) -> Result<(), String> {
    world.until(HEAL_TIMEOUT, "the services with GPUs are not updated", |world| {
        shares_device(&world.newest) || holds(world)
    })?;
    if shares_device(&world.newest) {
        Err("a device is assigned to two tasks".to_owned())
    } else {
        Ok(())
    }
}

fn shares_device(state: &State) -> bool {
    let mut held = BTreeSet::new();
    state
        .tasks()
        .filter(|task| !task.status.state.is_terminal())
        .any(|task| held_devices(&task.generic_resources).any(|_| !held.insert(task.node_id)))
}

fn count_updated(state: &State, name: &str, round: u64) -> usize {
    let service = state
        .service_named(name)
        .filter(|service| service.current.spec.task_template.force_update == round);
    let tasks = service.into_iter().flat_map(|service| {
        state.tasks_of_service(service.id).filter(|task| task.spec == service.current.template)
    });
    let running = tasks.filter(|task| {
        task.status.state == TaskState::Running && task.desired_state == TaskState::Running
    });
    running.flat_map(|task| held_devices(&task.generic_resources)).count()
}

/// Returns `None` if a request has failed. A repetition skips what is stored.
async fn submit(connector: &Connector, round: u64) -> Option<()> {
    let to = addr(rand::random_range(0..NODES));
    for (name, replicas, label, value) in SERVICES {
        let spec = json!({
            "Name": name,
            "Labels": { label: value },
            "TaskTemplate": { "ContainerSpec": { "Image": "x" }, "ForceUpdate": round },
            "Mode": { "Replicated": { "Replicas": replicas } },
            "UpdateConfig": { "Parallelism": 1, "Order": "start-first", "FailureAction": "continue" },
        });
        let path = match client::call(connector, &to, "GET", &format!("/services/{name}"), None)
            .await?
        {
            (200, stored)
                if stored["Spec"]["TaskTemplate"]["ForceUpdate"].as_u64().unwrap_or_default()
                    >= round =>
            {
                continue;
            }
            (200, stored) => {
                format!("/services/{name}/update?version={}", stored["Version"]["Index"])
            }
            _ => "/services/create".to_owned(),
        };
        let (200 | 201, _) = client::call(connector, &to, "POST", &path, Some(spec)).await? else {
            return None;
        };
    }
    Some(())
}
