//! Requests and converts the events of a node's containers.

use crate::{
    executor::{ContainerEvent, ContainerEventKind},
    task_labels::{LABEL_NODE_ID, LABEL_TASK_ID},
};
use bollard::{models::EventMessage, query_parameters::EventsOptionsBuilder};
use std::collections::HashMap;
use swarm_types::{NodeId, TaskId};

/// A new event stream starts this far in the past, which covers the time to subscribe.
pub(super) const EVENTS_OVERLAP_S: u64 = 2;

/// Filters on the server. Otherwise every health check would produce two events.
pub(super) fn events_options(node: NodeId) -> bollard::query_parameters::EventsOptions {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |now| now.as_secs().saturating_sub(EVENTS_OVERLAP_S));

    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    let filters: HashMap<String, Vec<String>> = HashMap::from([
        ("type".to_owned(), words(&["container"])),
        ("event".to_owned(), words(&["start", "die", "health_status", "destroy"])),
        ("label".to_owned(), vec![format!("{LABEL_NODE_ID}={node}")]),
    ]);
    EventsOptionsBuilder::new().since(&since.to_string()).filters(&filters).build()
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
