//! Says what a spec does to the data of its service, before it is stored.
//!
//! For example, an update replaces the mount `data` with `data2`. The client learns that the new
//! tasks no longer mount `data`, and on which node it stays.

use super::{
    departures::explain_departure,
    image_volumes::warn_of_image_volume,
    mount_plan::DataPlacement,
    mounts::{
        accepts_loss, group_claims, has_anonymous_data, is_sticky, own_data, owner_of, spec_claims,
    },
    records::VolumeRecords,
    writers::contested_data,
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_specs::{
    SpecConstraints, predicates::is_live, service_status::replicas, spec_diff::is_up_to_date,
};
use swarm_state::{Service, State};
use swarm_types::{
    ServiceSpec, UpdateOrder,
    autoscale::AutoscalePolicy,
    claims::{DataClaim, Storage, is_host_path},
    volumes::{STICKY_LABEL, resolve_name, sticky_label, writers_label},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the volume {0} cannot be sticky, because its name is unknown until the task has a node: \
     use only {{{{.Service.Name}}}}, {{{{.Service.ID}}}} and {{{{.Task.Slot}}}} in it"
)]
pub struct UnresolvedVolume(String);

/// Accepts every spec without the label.
pub fn check_sticky_spec(spec: &ServiceSpec) -> Result<(), UnresolvedVolume> {
    match unresolved_volume(spec) {
        Some(error) if sticky_label(&spec.labels) == Some(true) => Err(error),
        _ => Ok(()),
    }
}

fn unresolved_volume(spec: &ServiceSpec) -> Option<UnresolvedVolume> {
    if spec.mode.is_global() {
        return None;
    }

    let mut sources = DataClaim::of_spec(spec)
        .filter(|claim| claim.storage == Storage::Volume)
        .map(DataClaim::source);
    let source = sources.find(|source| resolve_name(source, None, &spec.name, 1).is_none())?;
    Some(UnresolvedVolume(source.to_owned()))
}

/// Warns if a task of the service can start without its data. The label `false` accepts that, and a
/// constraint to one node prevents it.
#[must_use]
pub fn volume_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
    if owner.mode.is_global() || sticky_label(&spec.labels).is_some() {
        return None;
    }
    if is_sticky(state, owner) {
        return unresolved_volume(spec).map(|error| error.to_string());
    }

    let records = VolumeRecords::new(state);
    let plans = Vec::from_iter(
        spec_claims(spec, None, 1)
            .map(|(name, claim)| records.plan_mount(name, claim, spec, owner)),
    );
    let may_wait = plans.iter().any(|plan| plan.placement != DataPlacement::AnyCopy);
    let mut sources = Vec::from_iter(plans.iter().map(|plan| plan.claim.source()));
    sources.retain(|source| !is_host_path(source));
    if sources.is_empty() || may_wait || is_constrained_to_one_node(state, owner) {
        return None;
    }

    Some(format!(
        "a task that changes its node starts without the data in {}: \
         set the label {STICKY_LABEL}=true, or false to accept that",
        sources.join(", ")
    ))
}

fn is_constrained_to_one_node(state: &State, spec: &ServiceSpec) -> bool {
    SpecConstraints::of(spec).resolve(state).is_ok_and(|all| {
        !all.is_empty()
            && state.nodes().filter(|node| all.iter().all(|c| c.matches(node))).count() <= 1
    })
}

/// Warns if the autoscaler can add replicas that get sticky data of their own.
#[must_use]
pub fn autoscale_warning(state: &State, service: &Service) -> Option<String> {
    let spec = &service.current.spec;
    AutoscalePolicy::of(spec)?;
    if !VolumeRecords::new(state).has_sticky_data(service) {
        return None;
    }

    // With that label, the replicas that mount one name join one copy.
    let joins_copy = writers_label(&spec.labels).is_some();
    let source = group_claims(state, service)
        .filter(|claim| claim.has_home() && claim.writes())
        .map(DataClaim::source)
        .find(|source| !joins_copy || source.contains(".Task.Slot"))?;

    Some(format!("a replica that the autoscaler adds may start with an empty copy of {source}"))
}

/// Returns the data that `spec` begins to write beside `other`, if a slot of either waits for it.
#[must_use]
pub fn contested_sticky_data(state: &State, spec: &ServiceSpec, other: &Service) -> Option<String> {
    if replicas(other) == 0 || other.job.is_some() {
        return None;
    }
    let name = contested_data(state, spec, &other.current.spec)?;

    let records = VolumeRecords::new(state);
    let is_awaited = |spec: &ServiceSpec| {
        let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
        spec_claims(spec, None, 1).any(|(own, claim)| {
            own == name
                && records.plan_mount(own, claim, spec, owner).placement != DataPlacement::AnyCopy
        })
    };

    let is_contested = is_awaited(spec) || is_awaited(&other.current.spec);
    is_contested.then_some(name)
}

/// Names the copies that the placements in `records` leave behind.
pub fn departure_warnings(records: &VolumeRecords<'_>, service: &Service) -> Vec<String> {
    let copies = records
        .drafts
        .values()
        .flat_map(|volume| volume.homes().map(move |(node, copy)| (volume, node, copy)));

    let warnings = copies.filter_map(|(volume, node, copy)| {
        let stored = records.state.volumes().named(&volume.name)?.copies.get(&node)?;
        let left = copy.left_by.as_ref().filter(|left| {
            left.service == service.current.spec.name && copy.left_by != stored.left_by
        })?;
        if copy.has_no_files() {
            return None;
        }

        let (cause, advice) = explain_departure(records, volume, node, left);
        Some(format!("{cause}: afterwards {advice}"))
    });
    warnings.collect()
}

/// Warns of what the replacement of the outdated tasks does to their data. An anonymous volume in
/// the spec is scratch space.
pub fn replacement_warnings(records: &VolumeRecords<'_>, service: &Service) -> Vec<String> {
    let state = records.state;
    let spec = &service.current.spec;
    if accepts_loss(spec) || service.job.is_some() || owner_of(state, service.id).is_none() {
        return Vec::new();
    }

    let outdated = || {
        state
            .tasks_of_service(service.id)
            .filter(|task| is_live(task) && !is_up_to_date(state, task))
    };

    let mut dropped = BTreeSet::new();
    for task in outdated() {
        let Some(node) = task.node_id else { continue };
        let kept: BTreeSet<_> = own_data(state, service.current.template, task.slot).collect();
        for name in own_data(state, task.spec, task.slot) {
            if !kept.contains(&name) && records.users.of(&name).is_empty() {
                dropped.insert((name, state.hostname(node)));
            }
        }
    }

    let describe = |(name, host)| {
        format!("the new tasks no longer mount {name}, whose data stays on node {host}")
    };
    let one_host_per_name = BTreeMap::from_iter(dropped);
    let mut warnings = Vec::from_iter(one_host_per_name.into_iter().map(describe));

    if DataClaim::of_spec(spec).all(|claim| claim.storage != Storage::Anonymous)
        && outdated().any(|task| has_anonymous_data(state, task))
    {
        warnings.extend(warn_of_image_volume(state, service));
    }

    let configs = [("an update", &spec.update_config), ("a rollback", &spec.rollback_config)];
    let starts_first = configs.into_iter().find(|(_, config)| {
        config.as_ref().is_some_and(|config| config.order == Some(UpdateOrder::StartFirst))
    });
    if let Some((operation, _)) = starts_first
        && let Some(claim) =
            group_claims(state, service).find(|claim| claim.has_home() && claim.writes())
        && (claim.has_single_writer(replicas(service)) || records.has_sticky_data(service))
    {
        warnings.push(format!(
            "the order start-first lets two tasks write {} during {operation}: \
             a database needs stop-first",
            claim.source()
        ));
    }

    warnings
}
