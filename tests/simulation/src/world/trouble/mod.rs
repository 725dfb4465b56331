//! Adds alerts, logins to registries, rotations and verdicts to the world of `whole_stack.rs`.
//!
//! The rules of `rules.rs` hold during the faults. Afterwards one incident goes from its failed
//! deployment to its all-clear.

mod rules;

pub(super) use rules::check_change;

use super::{HEAL_TIMEOUT, NODES, World, deployments::find_leader};
use crate::{
    client::{self, call},
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use swarm_types::{Payload, STACK_LABEL, TaskState, deploy::Outcome};
use tokio::time::{sleep, timeout};

/// The stack and the only service of the incident.
const OUTAGE: &str = "outage";
/// Short enough that the faults cause alerts.
const ALERT_WAIT_NANOS: u64 = 3_000_000_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Adds a channel, and then changes logins and rotates a secret until the faults end.
pub(super) fn start_admin(world: &World) {
    let connector = client::connector(&world.net, "admin");
    let has_ended = Arc::clone(&world.operator.heal);
    world.clients.spawn(async move {
        post_until_stored(
            &connector,
            "/swarm/alerts/ops",
            json!({ "URL": "http://webhook.test", "After": ALERT_WAIT_NANOS }),
        )
        .await;
        while !has_ended.load(Ordering::Relaxed) {
            send_command(&connector).await;
            sleep(Duration::from_millis(rand::random_range(500..4000))).await;
        }
    });
}

/// No later command depends on the response.
async fn send_command(connector: &Connector) -> Option<(u16, Value)> {
    let stack = ["shop", OUTAGE][rand::random_range(0..2)];
    match rand::random_range(0..5) {
        0 => {
            let (200, mut secret) = send(connector, "GET", "/secrets/shop_key", None).await? else {
                return None;
            };
            secret["Spec"]["Data"] = json!(Payload::from(rand::random::<[u8; 4]>().to_vec()));
            let path = format!(
                "/secrets/shop_key/update?follow=true&version={}",
                secret["Version"]["Index"]
            );
            send(connector, "POST", &path, Some(secret["Spec"].take())).await
        }
        1 => {
            send(connector, "DELETE", &format!("/swarm/registries/docker.io?stack={stack}"), None)
                .await
        }
        _ => {
            let (path, login) = login_request(stack, "earlier");
            send(connector, "POST", &path, Some(login)).await
        }
    }
}

/// The name of the user begins with its stack.
fn login_request(stack: &str, suffix: &str) -> (String, Value) {
    (
        format!("/swarm/registries/docker.io/login?stack={stack}"),
        json!({ "Username": format!("{stack}-{suffix}"), "Password": "x" }),
    )
}

/// A service without a node fails its deployment and causes an alert. The leader dies, and a
/// corrected file ends the incident.
pub(super) fn check_incident(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    let webhook = world.hosts[0].manager_setup.webhook.clone();
    deploy(world, "node.hostname==missing", Outcome::Failed)?;
    let key = format!(
        "tasks/{}",
        world.newest.service_named(OUTAGE).ok_or("the failed deployment has no service")?.id
    );
    world.until(HEAL_TIMEOUT, "the service without a task causes no alert", |_| {
        webhook.count(&key, "firing") > 0
    })?;
    let has_notice = |world: &World| {
        world
            .newest
            .alerts()
            .log()
            .and_then(|log| log.open.get(&key))
            .is_some_and(|it| !it.notices.is_empty())
    };
    world.until(HEAL_TIMEOUT, "the delivery is not recorded", has_notice)?;
    if let Some(leader) = find_leader(world) {
        world.kill_manager(leader);
    }
    deploy(world, &format!("node.id=={}", node_id(0)), Outcome::Succeeded)?;
    let state = world.newest.clone();
    let mut tasks = state
        .service_named(OUTAGE)
        .into_iter()
        .flat_map(|service| state.tasks_of_service(service.id));
    let task = tasks
        .find(|task| task.status.state == TaskState::Running)
        .ok_or("a deployment has succeeded without a task")?;
    let user = world.hosts[0].agent_setup.engine.registry_user(task.id);
    if user != Some(format!("{OUTAGE}-{}", Outcome::Succeeded)) {
        return Err(format!("the pull has used the login of {user:?}, and not the current one"));
    }
    world.until(HEAL_TIMEOUT, "the alert has no all-clear", |_| webhook.count(&key, "resolved") > 0)
}

/// Stores a new login first.
fn deploy(world: &mut World, constraint: &str, expected: Outcome) -> Result<(), String> {
    world.record_event(format!("the admin deploys a service with {constraint}"));
    let template = json!({ "ContainerSpec": { "Image": "x:0" }, "Placement": { "Constraints": [constraint] } });
    let spec = json!({ "Name": OUTAGE, "Labels": { STACK_LABEL: OUTAGE }, "TaskTemplate": template, "UpdateConfig": { "Monitor": 500_000_000 } });
    let request = json!({ "Stack": { "Services": [{ "Spec": spec }] }, "TimeoutSeconds": if expected == Outcome::Failed { 2 } else { 600 } });
    let connector = client::connector(&world.net, "admin");
    let (stored_tx, mut stored_rx) = tokio::sync::oneshot::channel();
    world.clients.spawn(async move {
        let (path, login) = login_request(OUTAGE, expected.as_str());
        post_until_stored(&connector, &path, login).await;
        post_until_stored(&connector, &format!("/swarm/stacks/{OUTAGE}/deploy"), request).await;
        stored_tx.send(()).expect("the world waits");
    });
    world.until(HEAL_TIMEOUT, "the deployment is not stored", |_| stored_rx.try_recv().is_ok())?;
    let has_verdict = |world: &World| {
        world
            .newest
            .stacks()
            .named(OUTAGE)
            .is_some_and(|stack| stack.deployment.outcome == expected)
    };
    world.until(HEAL_TIMEOUT, &format!("the deployment has not {expected}"), has_verdict)
}

async fn post_until_stored(connector: &Connector, path: &str, body: Value) {
    loop {
        match send(connector, "POST", path, Some(body.clone())).await {
            Some((200..300, _)) => return,
            Some((409, refusal)) if refusal.to_string().contains("already exists") => return,
            response => tracing::debug!(path, ?response, "the admin repeats a request"),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn send(
    connector: &Connector,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Option<(u16, Value)> {
    timeout(
        REQUEST_TIMEOUT,
        call(connector, &addr(rand::random_range(0..NODES)), method, path, body),
    )
    .await
    .ok()?
}
