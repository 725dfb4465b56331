//! Updates, scales, promotes and rolls back a service with an automatic canary, and checks its
//! tasks.

use crate::{client::call, net::Connector};
use serde_json::json;
use std::collections::BTreeSet;
use swarm_state::State;
use swarm_types::TaskState;

/// It has no register, because an automatic rollback is the write of no client.
pub(crate) const SERVICE: &str = "canary";

/// Sends one random command. Returns `None` if no response arrives.
pub(crate) async fn change_service(connector: &Connector, to: &str) -> Option<()> {
    let (status, service) =
        call(connector, to, "GET", &format!("/services/{SERVICE}"), None).await?;
    // No image repeats, so a task with the canary's template cannot stem from an earlier update.
    let image = format!("x:{}", rand::random::<u64>());
    let policy = json!({ "Parallelism": 1, "FailureAction": "continue", "Monitor": 300_000_000 });
    let mut spec = json!({
        "Name": SERVICE,
        "Labels": { "swarm.canary": rand::random_range(1..3).to_string(), "swarm.canary.auto": "3s" },
        "TaskTemplate": {
            "ContainerSpec": { "Image": image, "StopGracePeriod": 1_000_000_000_u64 },
            // This keeps the tasks off the intruder's node, which has no CPU and no agent.
            "Resources": { "Reservations": { "NanoCPUs": 1_000_000 } },
            "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
        },
        "Mode": { "Replicated": { "Replicas": rand::random_range(1..3) } },
        "UpdateConfig": policy,
        "RollbackConfig": policy,
    });
    let update = format!("/services/{SERVICE}/update?version={}", service["Version"]["Index"]);
    let path = match rand::random_range(0..6) {
        _ if status != 200 => "/services/create".to_owned(),
        0 => format!("/swarm/services/{SERVICE}/promote"),
        1 => update + "&rollback=previous",
        2 => {
            spec["TaskTemplate"] = service["Spec"]["TaskTemplate"].clone();
            update
        }
        _ => update,
    };
    call(connector, to, "POST", &path, Some(spec)).await.map(drop)
}

/// No replica gets the spec of a waiting canary, and the extra tasks stay within the largest count.
pub(crate) fn check_tasks(state: &State) -> Result<(), String> {
    let Some(service) = state.service_named(SERVICE) else { return Ok(()) };
    let desired = || {
        state
            .tasks_of_service(service.id)
            .filter(|task| task.effective_desired_state() <= TaskState::Running)
    };
    if let Some(task) = desired().find(|task| {
        service.canary.is_some() && !task.is_canary() && task.spec == service.current.template
    }) {
        return Err(format!("replica {} has the spec of a canary that is not promoted", task.id));
    }
    let slots: BTreeSet<_> =
        desired().filter(|task| task.is_canary()).map(|task| task.slot).collect();
    if slots.len() > 2 { Err(format!("the canary has the slots {slots:?}")) } else { Ok(()) }
}
