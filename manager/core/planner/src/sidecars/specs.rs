//! Completes the spec of a sidecar, and rejects the settings and the pairs that cannot work.

use swarm_state::State;
use swarm_types::{
    ReplicatedService, ServiceSpec,
    access::stack_of,
    autoscale::AutoscalePolicy,
    host_access::HostOption,
    is_default, is_request_label,
    members::MemberSettings,
    sidecar::{
        SIDECAR_LABEL, SIDECAR_NAMESPACES_LABEL, SIDECAR_VOLUMES_LABEL, SidecarSharing, is_sidecar,
        primary_name,
    },
};

/// A task and its sidecars are created in one batch.
const SIDECARS_MAX: usize = 8;
/// The starts of the labels that decide on the count or the node of a task.
const PRIMARY_LABELS: [&str; 3] = ["swarm.canary", "swarm.autoscale", "swarm.placement."];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SidecarError {
    #[error("a sidecar cannot have {setting}; set that on its primary {primary}")]
    PrimarySetting { setting: String, primary: String },
    #[error("the label {0} needs the label {SIDECAR_LABEL}")]
    NoSidecar(&'static str),
    #[error(
        "the label {SIDECAR_LABEL} cannot be added, changed or removed; remove the service and \
         create it again"
    )]
    PrimaryChange,
    #[error("service {0} is a job, which can neither be a sidecar nor have one")]
    Job(String),
    #[error("service {0} cannot both be a sidecar and have one")]
    Chain(String),
    #[error("service {0} cannot have more than {SIDECARS_MAX} sidecars")]
    TooMany(String),
    #[error(
        "a sidecar shares the IPC namespace of service {0}, which therefore needs the IPC mode \
         shareable"
    )]
    PrivateIpc(String),
    #[error("a sidecar cannot both set swarm.{0} and share that namespace with its primary")]
    OwnNamespace(&'static str),
    #[error(
        "a sidecar must be in the stack of its primary {primary}; add the label \
         com.docker.stack.namespace={stack}"
    )]
    OtherStack { primary: String, stack: String },
    #[error(
        "service {primary} cannot be autoscaled while its sidecar {sidecar} has swarm.primary or \
         swarm.quorum, because each replica must join and leave its cluster"
    )]
    AutoscaledMembers { primary: String, sidecar: String },
}

/// Drops what clients add by themselves: the primary's mode, which the API shows, and the default
/// network of a stack.
pub fn complete_sidecar(spec: &mut ServiceSpec) {
    if !is_sidecar(&spec.labels) || spec.mode.is_job() {
        return;
    }

    spec.mode.global = None;
    spec.mode.replicated = Some(ReplicatedService { replicas: Some(1) });

    let default = stack_of(&spec.labels).map(|stack| format!("{stack}_default"));
    spec.task_template.networks.retain(|network| Some(&network.target) != default.as_ref());
}

/// Checks a completed spec by itself.
pub fn check_sidecar_spec(spec: &ServiceSpec) -> Result<(), SidecarError> {
    let Some(primary) = primary_name(&spec.labels) else {
        let stray = [SIDECAR_VOLUMES_LABEL, SIDECAR_NAMESPACES_LABEL]
            .into_iter()
            .find(|label| spec.labels.contains_key(*label));
        return stray.map_or(Ok(()), |label| Err(SidecarError::NoSidecar(label)));
    };

    if spec.mode.is_job() {
        return Err(SidecarError::Job(spec.name.clone()));
    }
    if primary == spec.name {
        return Err(SidecarError::Chain(primary));
    }

    let sharing = SidecarSharing::of(&spec.labels);
    if sharing.pid && spec.labels.contains_key(HostOption::Pid.label()) {
        return Err(SidecarError::OwnNamespace("pid"));
    }
    if sharing.ipc && spec.labels.contains_key(HostOption::Ipc.label()) {
        return Err(SidecarError::OwnNamespace("ipc"));
    }

    match find_primary_setting(spec) {
        Some(setting) => Err(SidecarError::PrimarySetting { setting, primary }),
        None => Ok(()),
    }
}

fn find_primary_setting(spec: &ServiceSpec) -> Option<String> {
    let template = &spec.task_template;
    let container = template.container_spec.as_ref()?;
    let placement = template.placement.clone().unwrap_or_default();
    let settings = [
        ("a published port", spec.claimed_ports().next().is_some()),
        ("a network", !template.networks.is_empty()),
        ("a hostname", !container.hostname.is_empty()),
        ("a DNS setting", !container.dns_config.iter().all(is_default)),
        ("an extra host", !container.hosts.is_empty()),
        ("a sysctl of the network", container.sysctls.keys().any(|name| name.starts_with("net"))),
        ("a placement preference", !placement.preferences.is_empty()),
        ("a limit of replicas per node", placement.max_replicas > 0),
    ];
    if let Some((name, _)) = settings.into_iter().find(|(_, is_set)| *is_set) {
        return Some(name.to_owned());
    }

    let label = spec.labels.keys().find(|name| {
        is_request_label(name) || PRIMARY_LABELS.iter().any(|start| name.starts_with(start))
    });
    label.map(|name| format!("the label {name}"))
}

/// Checks a spec against its primary and its sidecars, which may be created in any order. The
/// result for a service of a stack depends on no other stack.
pub fn check_sidecar_pairs(state: &State, spec: &ServiceSpec) -> Result<(), SidecarError> {
    let stack = stack_of(&spec.labels);
    let is_neighbour =
        |other: &&ServiceSpec| other.name != spec.name && stack_of(&other.labels) == stack;
    let sidecars_of = |name| {
        state.sidecars_naming(name).map(|sidecar| &*sidecar.current.spec).filter(is_neighbour)
    };

    // The sidecars may exist before their primary.
    sidecars_of(&spec.name).try_for_each(|sidecar| check_pair(spec, sidecar))?;

    let Some(name) = primary_name(&spec.labels) else { return Ok(()) };
    if sidecars_of(&name).count() >= SIDECARS_MAX {
        return Err(SidecarError::TooMany(name));
    }

    let Some(primary) = state.service_named(&name).map(|primary| &*primary.current.spec) else {
        return Ok(());
    };
    match (stack, stack_of(&primary.labels)) {
        (None, Some(stack)) => {
            Err(SidecarError::OtherStack { primary: name, stack: stack.to_owned() })
        }
        _ if is_neighbour(&primary) => check_pair(primary, spec),
        _ => Ok(()),
    }
}

fn check_pair(primary: &ServiceSpec, sidecar: &ServiceSpec) -> Result<(), SidecarError> {
    let name = primary.name.clone();
    let is_shareable =
        primary.labels.get(HostOption::Ipc.label()).is_some_and(|mode| mode == "shareable");
    let has_members = MemberSettings::from_labels(&sidecar.labels).has_members();

    if primary.mode.is_job() {
        Err(SidecarError::Job(name))
    } else if is_sidecar(&primary.labels) {
        Err(SidecarError::Chain(name))
    } else if SidecarSharing::of(&sidecar.labels).ipc && !is_shareable {
        Err(SidecarError::PrivateIpc(name))
    } else if has_members && AutoscalePolicy::of(primary).is_some() {
        Err(SidecarError::AutoscaledMembers { primary: name, sidecar: sidecar.name.clone() })
    } else {
        Ok(())
    }
}
