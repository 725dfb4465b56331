//! Decides what the mounts of a Compose project become, and on which node their services start.
//!
//! Example: the operator deploys from a laptop, and no node has data of the project. The bind
//! `./nginx.conf:ro` becomes a config, and the empty `./data` becomes a volume. From a folder on
//! a node, both stay binds, and their services get a constraint for that node.
//!
//! `inventory` joins the records and the surveys of the nodes. `sources` chooses the path or the
//! volume of each mount, `files` turns project files into configs, and `homes` chooses the nodes.
//! `host_uses` lists what else means "this host". `writers` finds a container that still writes.
//! `containers` keeps the files and the anonymous volumes of the containers.
//! `differences` says what still differs from Compose.
//! `taken_volumes` keeps a second stack from writing what the first has taken from Compose.
//! `new_writers` applies `writers` to a rollback or an update.
//! Beforehand, `images` chooses the digests, and `route_ports` the ports of the routes.
//! The result is ordinary specs, which pass admission like all others.
//!
//! Invariants:
//! - No mount starts empty while the state or a node shows data for it, or while a node that may
//!   have some is silent.
//! - The spec holds the node of a bind, so no rollback, restore or move of a volume separates a
//!   task from its path.
//! - All services that mean "this host" get one node, or the plan names the exception.
//! - A deployer learns only of the paths and the volumes that its tasks may read.

mod addresses;
mod containers;
mod differences;
mod files;
mod homes;
mod host_uses;
mod images;
mod inventory;
mod mounts;
mod new_writers;
mod plan;
mod route_ports;
mod sources;
mod taken_volumes;
mod writers;

pub use images::plan_images;
pub use inventory::{Surveys, survey_request};
pub use new_writers::{NewWriters, concerns_project};
pub use plan::{ProjectPlan, replaces_task};
pub use route_ports::{
    ExposedPorts, InheritedPort, StalePort, add_route_ports, list_routed_images,
};
pub use taken_volumes::{VolumeTaken, check_volumes_not_taken, check_volumes_still_free};

use inventory::Inventory;
use mounts::{mounts_of, source_of};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_types::{
    ServiceSpec,
    autoscale::AUTOSCALE_LABEL,
    claims::DataClaim,
    deploy::{COMPOSE_LABEL, StackSpec},
    members::{MemberSettings, UNHEALTHY_LABEL},
    sidecar::primary_name,
    volumes::{STICKY_LABEL, VolumeWriters, WRITERS_LABEL, sticky_label, writers_label},
};

/// Adapts the services of `spec` to the data of its project. `surveys` respond to the
/// [`survey_request`].
pub fn plan_project(
    view: &View,
    stack: &str,
    spec: &mut StackSpec,
    surveys: &Surveys,
) -> ProjectPlan {
    let mut plan = ProjectPlan::default();
    let Some(project) = spec.project.take() else { return plan };
    let inventory = match Inventory::new(view, stack, &project, spec) {
        Ok(inventory) => inventory.with_surveys(surveys),
        Err(error) => return ProjectPlan { errors: vec![error.to_string()], ..plan },
    };

    sources::choose_sources(&inventory, spec, &mut plan);
    if !plan.errors.is_empty() {
        return plan;
    }

    keep_unhealthy_tasks(spec);
    make_sticky(spec);
    homes::choose_homes(&inventory, spec, &mut plan);
    plan.running_writer = writers::explain_other_writer(&inventory, spec);
    containers::add_labels(spec);
    containers::take_over_containers(&inventory, spec, &mut plan);

    for service in &spec.services {
        plan.warnings.extend(addresses::describe_addresses(&view.state, &service.spec));
    }
    differences::describe_differences(&inventory, spec, &mut plan);
    plan
}

/// Compose stops no container because of its health check. Any image may bring a check, but that
/// of a job's image does not apply.
fn keep_unhealthy_tasks(stack: &mut StackSpec) {
    for service in &mut stack.services {
        let spec = &mut service.spec;
        let container = spec.task_template.container_spec.as_ref();
        let has_own_check = container.is_some_and(|container| container.healthcheck.is_some());

        if has_own_check || !spec.mode.is_job() {
            spec.labels.entry(UNHEALTHY_LABEL.to_owned()).or_insert_with(|| "keep".to_owned());
        }
    }
}

/// The labels of the file win.
fn make_sticky(stack: &mut StackSpec) {
    let needs_labels =
        |spec: &ServiceSpec| !spec.mode.is_global() && sticky_label(&spec.labels) != Some(false);

    // A primary chooses the node for its sidecars, so it must stay with their data too.
    let mut names = BTreeSet::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        if needs_labels(spec) && DataClaim::of_spec(spec).any(DataClaim::has_home) {
            names.insert(spec.name.clone());
            names.extend(primary_name(&spec.labels));
        }
    }

    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        if !names.contains(&spec.name) || !needs_labels(spec) {
            continue;
        }

        spec.labels.entry(STICKY_LABEL.to_owned()).or_insert_with(|| true.to_string());

        // Either value would keep all slots on one copy, and each member needs its own.
        if MemberSettings::from_labels(&spec.labels).has_members() {
            continue;
        }

        let has_replicas =
            spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
        let writers = if has_replicas || spec.labels.contains_key(AUTOSCALE_LABEL) {
            VolumeWriters::Many
        } else {
            VolumeWriters::One
        };

        spec.labels.entry(WRITERS_LABEL.to_owned()).or_insert_with(|| writers.to_string());
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{service} has the label {WRITERS_LABEL}={writers} from --compose, which keeps all replicas on \
     one copy, and each member needs its own; add `--label-rm {WRITERS_LABEL}`, or write the \
     labels of the members into the file"
)]
pub struct MembersOnOneCopy {
    service: String,
    writers: VolumeWriters,
}

/// Refuses a `service update` that turns replicas into members and keeps the label for their
/// writers, which [`plan_project`] gives to no members.
pub fn check_members_get_copies(
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Result<(), MembersOnOneCopy> {
    let has_members = |spec: &ServiceSpec| MemberSettings::from_labels(&spec.labels).has_members();
    if !old.labels.contains_key(COMPOSE_LABEL) || has_members(old) || !has_members(new) {
        return Ok(());
    }

    match writers_label(&new.labels) {
        Some(writers) if writers_label(&old.labels) == Some(writers) => {
            Err(MembersOnOneCopy { service: new.name.clone(), writers })
        }
        // The operator has removed the label, or has chosen its value with this update.
        Some(_) | None => Ok(()),
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "without --compose, {target} would no longer have the data in {data}; name that source in \
     the file, or remove the service first to start without it"
)]
pub struct ProjectDataLeft {
    target: String,
    data: String,
}

/// Refuses a spec without `--compose` that would leave the data which [`plan_project`] has given to
/// its service.
pub fn check_project_data_kept(
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Result<(), ProjectDataLeft> {
    let ends_mode =
        old.labels.contains_key(COMPOSE_LABEL) && !new.labels.contains_key(COMPOSE_LABEL);
    if !ends_mode {
        return Ok(());
    }

    for claim in DataClaim::of_spec(old).filter(|claim| claim.has_home()) {
        let is_kept = mounts_of(new).any(|mount| source_of(mount) == claim.source());
        if !is_kept {
            return Err(ProjectDataLeft {
                target: claim.mount.target.clone(),
                data: claim.source().to_owned(),
            });
        }
    }

    Ok(())
}
