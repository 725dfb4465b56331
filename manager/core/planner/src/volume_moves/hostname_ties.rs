//! Lets the home of an adopted service follow its data from a lost node.
//!
//! For example, `web` binds `/srv/uploads` on n1 and n2. `swarm adopt` has given it the constraint
//! `node.hostname in (n1, n2)` and `swarm.volume.tied`. The restore of n1's files on n4 stores the home
//! `(n2, n4)` for it.
//!
//! Invariant: the name of a live node stays in the home, so no running task loses its node.

use super::{
    home_records::{HomeRecords, list_revisions},
    restore_group::RestoreGroup,
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_specs::{SpecConstraints, predicates::is_node_gone};
use swarm_state::{BackupSource, State, VolumeMove};
use swarm_types::{ServiceSpec, SharedSpec, deploy::COMPOSE_LABEL, volumes::has_tied_label};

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

    let own = SpecConstraints::of_template(template);
    let mut lifted = template.clone();
    lifted.template.placement.as_mut()?.constraints.retain(|text| {
        let hosts = resolve_tie(state, own, text).unwrap_or_default();
        hosts.iter().all(|host| is_live(state, host))
    });
    Some(lifted)
}

/// Takes all parts of a restore, because several may change one home.
pub(super) fn move_hostname_homes<'a>(
    state: &'a State,
    moving: &VolumeMove,
    homes: &mut HomeRecords<'a>,
) {
    let by_service = list_host_changes(state, moving);
    if by_service.is_empty() {
        return;
    }

    for own in list_revisions(state) {
        let Some(changes) = by_service.get(own.service) else { continue };
        for text in own.texts {
            let Some(mut hosts) = resolve_tie(state, own, text) else { continue };
            hosts.retain(|host| !changes.lost.contains(host));
            hosts.extend(changes.targets.iter().cloned());
            homes.set(own, text, hosts);
        }
    }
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
    has_tied_label(&spec.labels) && state.primary_of(spec).is_none()
}

/// Returns the host names of the home. A Compose project has its own kind of tie.
pub(super) fn resolve_tie(
    state: &State,
    own: SpecConstraints<'_>,
    text: &str,
) -> Option<BTreeSet<String>> {
    if own.labels.contains_key(COMPOSE_LABEL) || own.is_required(state, text) {
        return None;
    }

    Some(own.resolve_one(state, text).ok()?.required_hostnames()?.iter().cloned().collect())
}

fn is_live(state: &State, hostname: &str) -> bool {
    state.nodes().any(|node| {
        node.api.description.hostname.eq_ignore_ascii_case(hostname)
            && !is_node_gone(state, node.id())
    })
}
