//! Finds objects of all kinds by a part of their name or a prefix of their id.

use crate::{
    ClusterVolumes, Kind, NaturalOrder, Parameters, Reference,
    lists::{visible_objects, visible_users},
    stacks::group_services,
    tasks::{group_slots, task_name},
};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_health::node_name;
use swarm_state::Task;
use swarm_types::routes::RouteList;

const MATCHES_MAX: usize = 10;
/// A shorter text begins some id by chance.
const ID_PREFIX_MIN: usize = 4;

/// Whole names come first, then prefixes, then other parts.
#[must_use]
pub fn find(
    view: &View,
    parameters: &Parameters,
    routes: &RouteList,
    volumes: &ClusterVolumes,
) -> Vec<Reference> {
    let text = parameters.search();
    let tasks: Vec<_> = candidate_tasks(view, text)
        .into_iter()
        .map(|task| (task.id.as_str(), task_name(&view.state, task)))
        .collect();

    let mut objects: Vec<_> =
        tasks.iter().map(|(id, name)| (Kind::Task, *id, name.as_str())).collect();
    objects.extend(group_services(view).into_keys().map(|name| (Kind::Stack, name, name)));
    objects.extend(
        view.services()
            .into_iter()
            .map(|service| (Kind::Service, service.id.as_str(), &*service.current.spec.name)),
    );
    objects.extend(volumes.visible_names(view).map(|name| (Kind::Volume, name, name)));
    objects
        .extend(view.state.nodes().map(|node| (Kind::Node, node.api.id.as_str(), node_name(node))));
    objects.extend(routes.routes.iter().map(|route| (Kind::Route, &*route.host, &*route.host)));
    objects.extend(visible_users(view).map(|user| (Kind::User, user.id.as_str(), &*user.name)));
    for kind in [Kind::Network, Kind::Secret, Kind::Config] {
        objects.extend(
            visible_objects(view, kind).into_iter().map(|object| (kind, object.id, object.name)),
        );
    }

    objects.retain(|(_, id, name)| {
        !name.is_empty()
            && parameters.matches(name, if text.len() < ID_PREFIX_MIN { "" } else { id })
    });

    let mut best = BTreeSet::new();
    for (kind, id, name) in objects {
        let is_prefix =
            name.get(..text.len()).is_some_and(|start| start.eq_ignore_ascii_case(text));
        best.insert((!name.eq_ignore_ascii_case(text), !is_prefix, kind, NaturalOrder(name), id));
        if best.len() > MATCHES_MAX {
            best.pop_last();
        }
    }

    best.into_iter().map(|(_, _, kind, name, id)| Reference::new(kind, id, name.0)).collect()
}

/// The name of a task counts only from its dot on, so that tasks do not displace services.
fn candidate_tasks<'a>(view: &'a View, text: &str) -> Vec<&'a Task> {
    if let Some((end, _)) = text.split_once('.').filter(|(end, _)| !end.is_empty()) {
        let services = view
            .services()
            .into_iter()
            .filter(|service| service.current.spec.name.to_ascii_lowercase().ends_with(end));
        return group_slots(services.flat_map(|service| view.state.tasks_of_service(service.id)))
            .iter()
            .map(|slot| slot.newest)
            .collect();
    }

    if text.len() < ID_PREFIX_MIN {
        return Vec::new();
    }

    let tasks = view.state.tasks().filter(|task| {
        task.id.as_str().starts_with(text) && task.service_id.is_some() && view.shows_task(task)
    });
    tasks.map(|task| &**task).collect()
}
