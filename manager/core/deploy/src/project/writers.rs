//! Finds a container that would write the data of a project beside its new tasks. Two databases on
//! one folder destroy it.
//!
//! Example: `docker compose stop` has left the container of `docker compose run -d db` running. The
//! plan refuses to start `shop_db` on the same volume.

use super::{
    inventory::Inventory,
    mounts::bound_path,
    taken_volumes::{list_other_writers, may_share_node},
};
use std::collections::BTreeSet;
use swarm_specs::SpecConstraints;
use swarm_types::{
    NodeId, ServiceSpec,
    autoscale::AUTOSCALE_LABEL,
    claims::{DataClaim, SHARED_LABEL, Storage},
    deploy::StackSpec,
    sidecar::primary_name,
    volumes::WRITERS_LABEL,
};

/// Covers only the data that the stack begins to write. `stack` has its labels and its ties.
pub(super) fn explain_other_writer(inventory: &Inventory<'_>, stack: &StackSpec) -> Option<String> {
    explain_compose_writer(inventory, stack)
        .or_else(|| explain_standalone_writer(inventory, stack))
        .or_else(|| explain_stack_writer(inventory, stack))
}

/// Lists the volumes and the paths that the stack begins to write, with the folder behind each
/// volume with `o: bind`.
pub(super) fn list_new_sources<'a>(
    inventory: &Inventory<'_>,
    stack: &'a StackSpec,
) -> BTreeSet<&'a str> {
    let mut new_sources = BTreeSet::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        let sources = written_sources(spec);
        new_sources
            .extend(sources.filter(|source| begins_to_write(inventory, stack, spec, source)));
    }
    new_sources
}

/// Whether the deployed stack does not write `source`, and would with `spec` of the changed
/// `stack`. That spec mounts it without `:ro`.
fn begins_to_write(
    inventory: &Inventory<'_>,
    stack: &StackSpec,
    spec: &ServiceSpec,
    source: &str,
) -> bool {
    let users = inventory.deployed_users(source);

    // The takeover makes the data the stack's, also without a replica.
    if users.is_empty() {
        return true;
    }

    // Compose may run again while the stack has paused, only reads, or has only a job there.
    let is_written = users.into_iter().any(|user| {
        let is_running = !user.mode.is_job() && may_have_tasks(deployed_owner(inventory, user));
        is_running && written_sources(user).any(|own| own == source)
    });

    let primary = primary_name(&spec.labels);
    let mut changed = stack.services.iter().map(|service| &service.spec);
    let owner = changed
        .find(|other| Some(&other.name) == primary.as_ref())
        .unwrap_or_else(|| deployed_owner(inventory, spec));

    !is_written && may_have_tasks(owner)
}

/// Returns the spec that has the count of the service. For a sidecar that is its primary's.
fn deployed_owner<'a>(inventory: &Inventory<'a>, spec: &'a ServiceSpec) -> &'a ServiceSpec {
    inventory.state.primary_of(spec).map_or(spec, |primary| &primary.current.spec)
}

fn may_have_tasks(spec: &ServiceSpec) -> bool {
    let replicas = spec.mode.replicated.as_ref().and_then(|mode| mode.replicas);
    let completions = spec.mode.replicated_job.as_ref().and_then(|job| job.total_completions);

    replicas.or(completions) != Some(0) || spec.labels.contains_key(AUTOSCALE_LABEL)
}

/// The tasks take the place of these containers, so no label allows both.
fn explain_compose_writer(inventory: &Inventory<'_>, stack: &StackSpec) -> Option<String> {
    let new_sources = list_new_sources(inventory, stack);
    let mut taken_over =
        inventory.compose_mounts.iter().filter(|(_, mount)| new_sources.contains(&*mount.source));

    if let Some((node, mount)) = taken_over.clone().find(|(_, mount)| mount.has_running_writer) {
        return Some(format!(
            "a container of Compose still writes {} on node {}; \
             run `docker compose stop` there first",
            mount.source,
            inventory.state.hostname(*node)
        ));
    }

    let (node, mount) =
        taken_over.find(|(_, mount)| mount.is_writable && mount.returns_with_engine)?;
    Some(format!(
        "a stopped container of Compose would write {} on node {} again after a reboot; \
         run `docker update --restart=no $(docker compose ps --all --quiet)` there first",
        mount.source,
        inventory.state.hostname(*node)
    ))
}

/// The message does not name the container, because a deployer may not see it.
fn explain_standalone_writer(inventory: &Inventory<'_>, stack: &StackSpec) -> Option<String> {
    for &(node, mount) in &inventory.standalone_mounts {
        let source = mount.source.as_str();
        let mut specs = stack.services.iter().map(|service| &service.spec);
        let contested = specs.find_map(|spec| {
            let claim = find_exclusive_claim(spec, source)?;
            let is_new = begins_to_write(inventory, stack, spec, source);
            (is_new && may_use_copy(inventory, spec, source, node)).then_some((spec, claim))
        });
        let Some((spec, claim)) = contested else { continue };

        let host = inventory.state.hostname(node);
        let conflict = if mount.has_running_writer {
            format!("a container that is no task writes {source} on node {host}; stop it")
        } else {
            format!(
                "a stopped container would write {source} on node {host} again after a reboot; \
                 run `docker update --restart=no` on it"
            )
        };
        return Some(format!(
            "service {}: {conflict} (`docker ps --all --filter volume={source}` lists it there, \
             unless it mounts that data under another name), or {}",
            spec.name,
            advise_sharing(claim, &host)
        ));
    }

    None
}

/// A volume with `o: bind` looks like the stack's own. But one file, deployed as `test` and as
/// `prod`, gives both of them the same `device`.
fn explain_stack_writer(inventory: &Inventory<'_>, stack: &StackSpec) -> Option<String> {
    for spec in stack.services.iter().map(|service| &service.spec) {
        for path in written_claims(spec).filter_map(|claim| bound_path(claim.mount)) {
            let Some(claim) = find_exclusive_claim(spec, path) else { continue };
            if !begins_to_write(inventory, stack, spec, path) || !inventory.may_read(path) {
                continue;
            }

            let mut others = list_other_writers(inventory.state, inventory.stack, path);
            if others.any(|other| may_share_node(inventory.state, spec, other)) {
                return Some(format!(
                    "service {}: another stack writes {path}, which is the `device` of {}; choose \
                     another `device`, or add `:ro` to the mount at {}; if both must write, the \
                     label {WRITERS_LABEL}=many allows that for all mounts of the service",
                    spec.name,
                    claim.source(),
                    claim.mount.target
                ));
            }
        }
    }

    None
}

/// A shared mount has no home. A constraint keeps the tasks with a bind, but a volume would also
/// lose its backups and its moves.
fn advise_sharing(claim: DataClaim<'_>, host: &str) -> String {
    let target = &claim.mount.target;
    let consent = if claim.storage == Storage::Bind {
        format!(
            "set `{SHARED_LABEL}: {target}` under `deploy.labels`, and keep the service with its \
             files by the constraint node.hostname=={host}"
        )
    } else {
        format!("the label {WRITERS_LABEL}=many allows that for all mounts of the service")
    };

    format!("add `:ro` to the mount at {target}; if both must write, {consent}")
}

/// Returns the claim by which the service writes `source`, unless its spec says that others do so
/// too.
fn find_exclusive_claim<'a>(spec: &'a ServiceSpec, source: &str) -> Option<DataClaim<'a>> {
    written_claims(spec).find(|claim| {
        let is_same_data = claim.source() == source || bound_path(claim.mount) == Some(source);
        is_same_data && claim.is_exclusive(spec)
    })
}

/// Another node may have other files under the same name.
fn may_use_copy(inventory: &Inventory<'_>, spec: &ServiceSpec, source: &str, node: NodeId) -> bool {
    let homes = inventory.recorded_homes(source);

    inventory.allows(spec, node)
        && SpecConstraints::of(spec)
            .tied_node(inventory.state)
            .is_none_or(|tied_to| tied_to == node)
        && (homes.is_empty() || homes.contains(&node))
}

fn written_sources(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    written_claims(spec)
        .flat_map(|claim| bound_path(claim.mount).into_iter().chain([claim.source()]))
}

fn written_claims(spec: &ServiceSpec) -> impl Iterator<Item = DataClaim<'_>> {
    DataClaim::of_spec(spec).filter(|claim| claim.writes() && claim.storage != Storage::Device)
}
