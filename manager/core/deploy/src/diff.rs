//! Compares two specs of a service as an operator reads them.

use std::collections::BTreeMap;
use swarm_access::View;
use swarm_planner::revisions::canonical_spec;
use swarm_state::State;
use swarm_types::{
    Labels, NetworkId, STACK_LABEL, ServiceSpec,
    access::Right,
    deploy::{FieldChange, PayloadVersions, diff_fields},
    private_values::hide_field_values,
};

/// A spec, and the versions of its secrets and configs.
type VersionedSpec<'a> = (&'a ServiceSpec, &'a PayloadVersions);

/// Ignores how a client writes the same settings, and shows names instead of ids. A client without
/// the right `env` gets no value that may be a password, even on request.
#[must_use]
pub fn diff_services(
    view: &View,
    old: VersionedSpec<'_>,
    new: VersionedSpec<'_>,
) -> Vec<FieldChange> {
    let specs = [old.0, new.0].map(|spec| without_ids(&view.state, spec));
    let mut changes = diff_fields(&specs[0], &specs[1]);
    changes.iter_mut().for_each(add_units);

    if !view.principal.rights.has(Right::Env) {
        changes.iter_mut().for_each(hide_field_values);
    }

    // This label only repeats the tag.
    if changes.iter().any(|change| change.path == "TaskTemplate.ContainerSpec.Image") {
        changes.retain(|change| change.path != "Labels.com.docker.stack.image");
    }

    let versions = diff_fields(&versions_by_path(old), &versions_by_path(new));
    changes
        .extend(versions.into_iter().filter(|change| change.old.is_some() && change.new.is_some()));
    changes
}

/// The fields that give a task no access. A field that this list lacks is shown, so a new one
/// cannot hide.
const ROUTINE_FIELDS: [&str; 8] = [
    "Mode",
    "UpdateConfig",
    "RollbackConfig",
    "TaskTemplate.RestartPolicy",
    "TaskTemplate.Runtime",
    "TaskTemplate.ContainerSpec.Isolation",
    "TaskTemplate.Resources.Limits",
    "TaskTemplate.Placement.Platforms",
];

/// Lists what a new service runs and reaches.
pub(crate) fn list_new_fields(view: &View, spec: &ServiceSpec) -> Vec<FieldChange> {
    let labels = Labels::from_iter(
        spec.labels.get(STACK_LABEL).map(|stack| (STACK_LABEL.to_owned(), stack.clone())),
    );
    let mut empty = ServiceSpec::default();
    empty.task_template.container_spec.get_or_insert_default().labels = labels;

    let mut fields =
        diff_services(view, (&empty, &PayloadVersions::new()), (spec, &PayloadVersions::new()));
    fields.retain(|field| !ROUTINE_FIELDS.iter().any(|routine| field.path.starts_with(routine)));
    as_added(fields)
}

/// Turns the differences from an empty spec into the fields of a new object.
#[must_use]
pub fn as_added(fields: Vec<FieldChange>) -> Vec<FieldChange> {
    let is_shown = |field: &FieldChange| {
        field.new.is_some()
            && field.path != "Name"
            && field.path.strip_prefix("Labels.") != Some(STACK_LABEL)
    };

    fields.into_iter().filter(is_shown).map(|field| FieldChange { old: None, ..field }).collect()
}

/// Writes sizes, durations and cores as a stack file does. It never rounds, so different values
/// stay different.
fn add_units(FieldChange { path, old, new }: &mut FieldChange) {
    let mut keys =
        path.trim_start_matches("TaskTemplate.").trim_start_matches("ContainerSpec.").split('.');
    let (base, units): (i64, _) = match (keys.next(), keys.next_back()) {
        (Some("Resources"), Some("MemoryBytes")) => (1024, ["B", "KiB", "MiB", "GiB"]),
        (Some("Resources"), Some("NanoCPUs")) => {
            (1000, [" nanocores", " microcores", " millicores", " cores"])
        }
        (Some("StopGracePeriod"), None)
        | (Some("Healthcheck"), Some("Interval" | "Timeout" | "StartPeriod" | "StartInterval"))
        | (
            Some("RestartPolicy" | "UpdateConfig" | "RollbackConfig"),
            Some("Delay" | "Monitor" | "Window"),
        ) => (1000, ["ns", "us", "ms", "s"]),
        _ => return,
    };

    for text in old.iter_mut().chain(new) {
        let Ok(value) = text.parse::<i64>() else { continue };
        let power = (1..4).rfind(|power| value % base.pow(*power) == 0).unwrap_or(0);
        *text = format!("{}{}", value / base.pow(power), units[power as usize]);
    }
}

/// A network that no longer exists keeps its id.
#[must_use]
pub fn with_network_names(state: &State, mut spec: ServiceSpec) -> ServiceSpec {
    for config in &mut spec.task_template.networks {
        if let Some(network) =
            NetworkId::parse(&config.target).ok().and_then(|id| state.network(id))
        {
            config.target.clone_from(&network.spec.name);
        }
    }
    spec
}

fn without_ids(state: &State, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = with_network_names(state, canonical_spec(spec));
    if let Some(container) = &mut spec.task_template.container_spec {
        container.secrets.iter_mut().for_each(|secret| secret.secret_id.clear());
        container.configs.iter_mut().for_each(|config| config.config_id.clear());
    }
    spec
}

fn versions_by_path((spec, versions): VersionedSpec<'_>) -> BTreeMap<String, u64> {
    let Some(container) = &spec.task_template.container_spec else { return BTreeMap::new() };
    let secrets =
        container.secrets.iter().map(|secret| ("Secret", &secret.secret_name, &secret.secret_id));
    let configs =
        container.configs.iter().map(|config| ("Config", &config.config_name, &config.config_id));

    secrets
        .chain(configs)
        .map(|(kind, name, id)| {
            (format!("{kind}Versions.{name}"), versions.get(id).copied().unwrap_or(1))
        })
        .collect()
}
