//! Pages the recent events of this manager.

use serde::Serialize;
use swarm_access::View;
use swarm_nodes::events::{ClusterEvent, EventLog};
use swarm_summary::{Kind, Page, Parameters, Reference};
use swarm_types::Timestamp;

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EventRow {
    time: Timestamp,
    object: Reference,
    action: &'static str,
    /// For example "replicas 2 → 3". May be empty.
    detail: String,
}

pub(super) fn list(log: &EventLog, view: &View, parameters: &Parameters) -> Page<EventRow> {
    let mut reader = log.reader();
    let events: Vec<_> = std::iter::from_fn(|| reader.try_next()).collect();

    let is_match = |event: &ClusterEvent| {
        view.principal.rights.covers(event.stack.as_deref())
            && parameters.matches(&event.actor.name, &event.actor.id)
    };
    let shown = events
        .iter()
        .rev()
        .filter(|event| is_match(event))
        .filter_map(|event| Some((event, listed_kind(event)?)));

    parameters.page(shown).map(|(event, kind)| {
        let ClusterEvent { actor, action, time_nano, .. } = &**event;
        // A node has no name yet when it joins.
        let node = actor.id.parse().ok().and_then(|id| view.state.node(id));
        let name = if actor.name.is_empty() { &actor.id } else { &actor.name };
        let object = match node {
            Some(node) => Reference::node(node),
            None => Reference::new(kind, &actor.id, name),
        };

        EventRow {
            time: Timestamp::from_nanos(*time_nano),
            object,
            action,
            detail: describe_changes(&actor.changed),
        }
    })
}

/// Leaves out the bookkeeping of the managers, and remote access, which the audit log shows.
fn listed_kind(event: &ClusterEvent) -> Option<Kind> {
    let has_change = event.actor.changed.iter().any(|(key, _)| key.ends_with(".new"));
    match (event.kind, event.action) {
        (_, "remote_access") => None,
        ("node" | "service", "update") if !has_change => None,
        ("node", _) => Some(Kind::Node),
        ("service", _) => Some(Kind::Service),
        ("network", _) => Some(Kind::Network),
        ("secret", _) => Some(Kind::Secret),
        ("config", _) => Some(Kind::Config),
        _ => None,
    }
}

fn describe_changes(changed: &[(String, String)]) -> String {
    let without_digest = |value: &str| value.split('@').next().unwrap_or_default().to_owned();
    let changes = changed.iter().filter_map(|(key, new)| {
        let name = key.strip_suffix(".new")?;
        let old = changed
            .iter()
            .find(|(key, _)| key.strip_suffix(".old") == Some(name))
            .map(|(_, old)| without_digest(old));

        Some(match (name, old, without_digest(new)) {
            ("updatestate", _, new) if new.starts_with("rollback") => new.replace('_', " "),
            ("updatestate", _, new) => format!("update {}", new.replace("updating", "started")),
            (_, Some(old), new) if old != new => format!("{name} {old} → {new}"),
            (_, _, new) => format!("{name} {new}"),
        })
    });
    changes.collect::<Vec<_>>().join(", ")
}
