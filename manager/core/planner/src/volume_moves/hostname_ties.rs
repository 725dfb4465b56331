//! Lets the constraint of an adopted service follow its data from a lost node.
//!
//! For example, `web` binds `/srv/uploads` on n1 and n2. `swarm adopt` has given it the constraint
//! `node.hostname in (n1, n2)` and [`TIED_LABEL`]. The restore of n1's files on n4 changes the list
//! to `(n2, n4)`.
//!
//! Invariant: the name of a live node stays in the list, so no running task loses its node.

use super::{restore_group::RestoreGroup, tie_move::plan_tie_move};
use crate::{
    predicates::is_node_gone,
    specs::{Constraint, project_node::is_required},
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_state::{BackupSource, Change, State, VolumeMove};
use swarm_types::{Labels, ServiceSpec, SharedSpec, deploy::COMPOSE_LABEL, volumes::TIED_LABEL};

/// What one restore changes for one service. The host names are in lower case.
#[derive(Default)]
struct HostChanges {
    lost: BTreeSet<String>,
    targets: BTreeSet<String>,
}

/// Returns the template without its tie, under the same id, if that names a lost host.
pub(super) fn lift_hostname_tie(state: &State, template: &SharedSpec) -> Option<SharedSpec> {
    let spec = &state.service(template.service_id?)?.current.spec;
    if !is_tied(state, spec) {
        return None;
    }

    let mut lifted = template.clone();
    lifted.template.placement.as_mut()?.constraints.retain(|text| {
        let hosts = parse_tie(state, &spec.labels, text).unwrap_or_default();
        hosts.iter().all(|host| is_live(state, host))
    });
    Some(lifted)
}

/// Takes all parts of a completed restore, because one batch can write a service only once.
pub(super) fn plan_hostname_ties(state: &State, moving: &VolumeMove) -> Vec<Change> {
    let by_service = list_host_changes(state, moving);
    if by_service.is_empty() {
        return Vec::new();
    }

    plan_tie_move(state, &|service, labels, constraint| {
        let changes = by_service.get(service)?;

        let mut hosts = parse_tie(state, labels, constraint)?;
        hosts.retain(|host| !changes.lost.contains(host));
        hosts.extend(changes.targets.iter().cloned());

        let list = Vec::from_iter(hosts.iter().map(String::as_str)).join(", ");
        let edited = match hosts.len() {
            1 => format!("node.hostname=={list}"),
            _ => format!("node.hostname in ({list})"),
        };

        // A worker chooses its host name, which must not change the meaning of the text.
        (parse_tie(state, labels, &edited)? == hosts).then_some(edited)
    })
}

fn list_host_changes<'a>(state: &'a State, moving: &VolumeMove) -> BTreeMap<&'a str, HostChanges> {
    let mut by_service = BTreeMap::<_, HostChanges>::new();
    for part in moving.parts().iter().filter(|part| part.source != part.target) {
        let Some(restore) = &part.restore else { continue };
        let group = RestoreGroup { state, origin: restore.origin, home: part.source };

        for name in &part.volumes {
            let specs = group.users(name).into_iter().map(|user| &user.service.current.spec);
            for spec in specs.filter(|spec| is_tied(state, spec)) {
                let changes = by_service.entry(spec.name.as_str()).or_default();
                changes.lost.extend(find_lost_hostname(group, name));
                changes.targets.insert(state.hostname(part.target).to_lowercase());
            }
        }
    }

    by_service
}

/// The node may be removed, so the records of its data give the name.
fn find_lost_hostname(group: RestoreGroup<'_>, name: &str) -> Option<String> {
    let hostname = match group.copy(name) {
        Some(copy) => &copy.hostname,
        None => &group.backup(name).and_then(BackupSource::location)?.hostname,
    };
    if is_live(group.state, hostname) { None } else { Some(hostname.to_lowercase()) }
}

/// The data of a sidecar is recorded for its primary.
pub(super) fn is_tied(state: &State, spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(TIED_LABEL) && state.primary_of(spec).is_none()
}

/// Returns the host names. A Compose project has its own kind of tie.
pub(super) fn parse_tie(state: &State, labels: &Labels, text: &str) -> Option<BTreeSet<String>> {
    if labels.contains_key(COMPOSE_LABEL) || is_required(state, labels, text) {
        return None;
    }

    Some(Constraint::parse(text).ok()?.required_hostnames()?.iter().cloned().collect())
}

fn is_live(state: &State, hostname: &str) -> bool {
    state.nodes().any(|node| {
        node.api.description.hostname.eq_ignore_ascii_case(hostname)
            && !is_node_gone(state, node.id())
    })
}
