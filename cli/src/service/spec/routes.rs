//! Edits the label with a service's routes. The host and the path identify a route.

use crate::error::{CliError, CliResult};
use swarm_routing::RouteSpec;
use swarm_types::{Labels, ROUTE_LABEL};

/// Returns the text of each route in the label.
pub(crate) fn route_entries(labels: &Labels) -> impl Iterator<Item = &str> {
    labels
        .get(ROUTE_LABEL)
        .into_iter()
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

/// The other entries keep their text, because a newer manager may accept routes that this CLI
/// cannot parse.
pub(super) fn merge_routes(
    labels: &mut Labels,
    removed: &[RouteSpec],
    added: &[RouteSpec],
) -> CliResult {
    if removed.is_empty() && added.is_empty() {
        return Ok(());
    }

    let mut entries: Vec<String> = route_entries(labels).map(str::to_owned).collect();
    if let Some(missing) =
        removed.iter().find(|route| !entries.iter().any(|entry| is_same_route(entry, route)))
    {
        let existing = if entries.is_empty() { "no route".to_owned() } else { entries.join(", ") };
        return Err(CliError::new(format!(
            "cannot remove the route {missing}: the label {ROUTE_LABEL} of the service has \
             {existing}"
        )));
    }

    entries.retain(|entry| !removed.iter().any(|route| is_same_route(entry, route)));
    for route in added {
        match entries.iter_mut().find(|entry| is_same_route(entry, route)) {
            Some(entry) => *entry = route.to_string(),
            None => entries.push(route.to_string()),
        }
    }

    if entries.is_empty() {
        labels.remove(ROUTE_LABEL);
    } else {
        labels.insert(ROUTE_LABEL.to_owned(), entries.join(","));
    }
    Ok(())
}

fn is_same_route(entry: &str, route: &RouteSpec) -> bool {
    entry
        .parse::<RouteSpec>()
        .is_ok_and(|entry| entry.host == route.host && entry.path == route.path)
}
