//! Raises and lowers the load of an autoscaled service while leaders and agents crash.
//!
//! The count must move only towards the load, decrease only after its window, and leave the spec's
//! version alone.

use super::{HEAL_TIMEOUT, NODES, World, deployments::find_leader};
use crate::{
    client, intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::json;
use std::{sync::atomic::Ordering, time::Duration};
use swarm_state::Service;

const SERVICE: &str = "elastic";
const WINDOW: Duration = Duration::from_secs(8);

pub(super) fn check_autoscaling(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    world.clients.spawn(create_service(client::connector(&world.net, "operator")));
    world.until(HEAL_TIMEOUT, "the autoscaled service was not created", |world| {
        world.newest.service_named(SERVICE).is_some()
    })?;
    follow_load(world, 2_000_000_000, 6)?;
    follow_load(world, 10_000_000, 2)?;
    world.converge()
}

fn follow_load(world: &mut World, nano_cpus: u64, goal: u64) -> Result<(), String> {
    world.record_event(format!("each task uses {nano_cpus} nano CPUs"));
    world
        .hosts
        .iter()
        .for_each(|host| host.agent_setup.task_nano_cpus.store(nano_cpus, Ordering::Relaxed));
    let read = |world: &World| {
        world.newest.service_named(SERVICE).cloned().ok_or("the autoscaled service is gone")
    };
    let count = |service: &Service| {
        service
            .current
            .spec
            .mode
            .replicated
            .as_ref()
            .and_then(|mode| mode.replicas)
            .unwrap_or_default()
    };
    let started = world.now;
    let mut crashes = 2;
    let mut old = read(world)?;
    while count(&old) != goal {
        world.step()?;
        let new = read(world)?;
        // The world may see an increase later than the leader that decided it.
        let is_early = count(&new) < count(&old) && world.now - started < WINDOW / 2;
        let is_reversed = count(&new).abs_diff(goal) > count(&old).abs_diff(goal);
        if is_early
            || is_reversed
            || new.spec_version != old.spec_version
            || world.now - started > HEAL_TIMEOUT
        {
            return Err(format!(
                "the autoscaler does not follow the load to {goal} replicas: {new:?}"
            ));
        }
        old = new;
        if crashes > 0 && world.rng.below(400) == 0 {
            crashes -= 1;
            let host_index = world.rng.below(NODES);
            match find_leader(world) {
                Some(leader) if world.rng.percent(60) => world.kill_manager(leader),
                _ => world.kill_agent(host_index),
            }
        }
    }
    Ok(())
}

async fn create_service(connector: Connector) {
    let spec = json!({
        "Name": SERVICE,
        "Labels": { "swarm.autoscale": format!("min=2,max=6,cpu=1,warmup=0s,down-after={WINDOW:?}") },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "x:1" },
            // The intruder's node may be ready, but it has no agent.
            "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
        },
    });
    for to in (0..NODES).cycle().map(addr) {
        if let Some((201 | 409, _)) =
            client::call(&connector, &to, "POST", "/services/create", Some(spec.clone())).await
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
