//! Decides what the mounts of a Compose project become, and on which node their services start.
//!
//! `inventory` joins the records and the surveys of the nodes. `sources` chooses the path or the
//! volume of each mount, `files` turns project files into configs, and `homes` chooses the nodes.
//! The result is ordinary specs, which pass admission like all others.
//!
//! Invariants:
//! - No mount starts empty while the state or a node shows data for it, or while a node that may
//!   have some is silent.
//! - The spec holds the node of a bind, so no rollback, restore or move of a volume separates a
//!   task from its path.
//! - A deployer learns only of the paths and the volumes that its tasks may read.

mod files;
mod homes;
mod inventory;
mod mounts;
mod sources;

pub use inventory::{Surveys, survey_request};

use inventory::Inventory;
use mounts::{creates_source, mounts_of, source_of, stack_mounts};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_state::Change;
use swarm_types::{
    Mount, ServiceSpec,
    autoscale::AUTOSCALE_LABEL,
    claims::{DataClaim, Storage},
    deploy::{COMPOSE_LABEL, ComposeProject, StackSpec},
    sidecar::primary_name,
    volumes::{STICKY_LABEL, VolumeWriters, WRITERS_LABEL, sticky_label},
};

#[derive(Debug, Default)]
pub struct ProjectPlan {
    /// Records the volumes that the nodes have reported, because a later search skips a node that
    /// has failed meanwhile.
    pub changes: Vec<Change>,
    /// Says what each bind becomes.
    pub notes: Vec<String>,
    pub errors: Vec<String>,
    /// An error that leaves the rest of the plan valid, so the operator can read that before the
    /// downtime.
    pub running_writer: Option<String>,
}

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
        Err(error) => return ProjectPlan { errors: vec![error], ..plan },
    };
    sources::choose_sources(&inventory, spec, &mut plan);
    if plan.errors.is_empty() {
        make_sticky(spec);
        homes::choose_homes(&inventory, spec, &mut plan);
        plan.notes.extend(
            stack_mounts(spec).filter_map(|(service, mount)| describe_difference(service, mount)),
        );
        plan.notes.extend(describe_restarts(&project, spec));
    }
    plan
}

fn describe_restarts(project: &ComposeProject, stack: &StackSpec) -> Option<String> {
    let specs = stack
        .services
        .iter()
        .map(|it| &it.spec)
        .filter(|it| !it.mode.is_job() && project.without_restart.contains(&it.name));
    let names = Vec::from_iter(specs.map(|spec| spec.name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "{names}: unlike in Compose, a failed task is replaced; `restart: \"no\"` prevents that"
        )
    })
}

/// Says how a mount still differs from that of Compose.
fn describe_difference(service: &ServiceSpec, mount: &Mount) -> Option<String> {
    let Mount { source, target, .. } = mount;
    let may_be_runtime_folder = (source.starts_with("/run/") || source.starts_with("/var/run/"))
        && !source.ends_with(".sock");
    let difference = match Storage::of(mount) {
        Some(Storage::Anonymous) => format!(
            "the anonymous volume at {target} ends with its task; give it a name to keep its data"
        ),
        None if may_be_runtime_folder && creates_source(mount) => {
            format!("the bind {source} chooses no node, and is created on the node of each task")
        }
        None if may_be_runtime_folder => {
            format!(
                "the bind {source} chooses no node, and is created only with `create_host_path: true`"
            )
        }
        _ => return None,
    };
    Some(format!("service {}: {difference}", service.name))
}

/// The labels of the file win.
fn make_sticky(stack: &mut StackSpec) {
    let needs_labels =
        |spec: &ServiceSpec| !spec.mode.is_global() && sticky_label(&spec.labels) != Some(false);
    let users = stack
        .services
        .iter()
        .map(|it| &it.spec)
        .filter(|it| needs_labels(it) && DataClaim::of_spec(it).any(DataClaim::has_home));
    let names = BTreeSet::from_iter(
        users.flat_map(|spec| primary_name(&spec.labels).into_iter().chain([spec.name.clone()])),
    );
    for spec in stack
        .services
        .iter_mut()
        .map(|it| &mut it.spec)
        .filter(|spec| names.contains(&spec.name) && needs_labels(spec))
    {
        let has_replicas =
            spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
        let writers = if has_replicas || spec.labels.contains_key(AUTOSCALE_LABEL) {
            VolumeWriters::Many
        } else {
            VolumeWriters::One
        };
        spec.labels.entry(STICKY_LABEL.to_owned()).or_insert_with(|| true.to_string());
        spec.labels.entry(WRITERS_LABEL.to_owned()).or_insert_with(|| writers.to_string());
    }
}

/// Refuses a spec without `--compose` that would leave the data which [`plan_project`] has given to
/// its service.
pub fn check_project_data_kept(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), String> {
    let ends_mode =
        old.labels.contains_key(COMPOSE_LABEL) && !new.labels.contains_key(COMPOSE_LABEL);
    let mut claims = DataClaim::of_spec(old).filter(|claim| ends_mode && claim.has_home());
    claims.find(|claim| mounts_of(new).all(|mount| source_of(mount) != claim.source())).map_or(Ok(()), |claim| {
        Err(format!(
            "without --compose, {} would no longer have the data in {}; name that source in the file, \
             or remove the service first to start without it",
            claim.mount.target,
            claim.source()
        ))
    })
}
