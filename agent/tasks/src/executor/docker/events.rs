//! Requests and converts the events of a node's containers.

use crate::executor::{ContainerEvent, ContainerEventKind, ExecutorError};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream::BoxStream};
use std::future::ready;
use swarm_engine::{Engine, EventQuery, models::EventMessage};
use swarm_host::task_labels::{LABEL_NODE_ID, LABEL_TASK_ID};
use swarm_types::{NodeId, TaskId};

/// Filters on the server. Otherwise every health check would produce two events.
pub(super) fn follow_containers(
    engine: &Engine,
    node: NodeId,
) -> BoxStream<'static, Result<ContainerEvent, ExecutorError>> {
    let label = format!("{LABEL_NODE_ID}={node}");
    let filters = [
        ("type", "container"),
        ("event", "start"),
        ("event", "die"),
        ("event", "health_status"),
        ("event", "destroy"),
        ("label", label.as_str()),
    ];

    let messages = engine.events(EventQuery::upcoming(&filters)).into_future().try_flatten_stream();
    messages
        .map_err(ExecutorError::from)
        .try_filter_map(|message| ready(Ok(container_event(&message))))
        .boxed()
}

pub(super) fn container_event(message: &EventMessage) -> Option<ContainerEvent> {
    let attributes = message.actor.as_ref()?.attributes.as_ref()?;
    let task = TaskId::parse(attributes.get(LABEL_TASK_ID)?).ok()?;

    let kind = match message.action.as_deref()? {
        "start" => ContainerEventKind::Started,
        "die" => {
            let exit_code = attributes.get("exitCode").and_then(|code| code.parse().ok());
            ContainerEventKind::Died { exit_code: exit_code? }
        }
        "destroy" => ContainerEventKind::Removed,
        health if health.starts_with("health_status") => ContainerEventKind::Health,
        _ => return None,
    };
    Some(ContainerEvent { task, kind })
}
