//! Summarizes services.

use crate::{
    Inputs, Kind, NaturalOrder, Page, Parameters, Reference, SummaryError, Usage,
    lists::{dependencies, find_object},
};
use serde::Serialize;
use swarm_access::{View, resolve};
use swarm_data::volumes::volume_uses;
use swarm_deploy::choose_service_rollback;
use swarm_health::{Health, image_name, limits, reservations};
use swarm_planner::cron::schedule_status;
use swarm_specs::SpecConstraints;
use swarm_state::Service;
use swarm_types::{
    Labels, MountType, PortConfig, PublishMode, ServiceId, ServiceMode, ServiceSpec, Timestamp,
    UpdateState, access::stack_of, autoscale::AutoscalePolicy, bound_ports::BoundPort,
    deploy::RollbackMethod, host_access::HostOption, schedule::ScheduleStatus, sidecar::is_sidecar,
    volumes::VolumeUse,
};

/// A run of a job on 1,000 nodes would otherwise fill the page.
const TASKS_PER_RUN_MAX: usize = 5;

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceRow {
    #[serde(rename = "ID")]
    id: ServiceId,
    name: String,
    /// Empty outside of a stack.
    stack: String,
    /// Without its digest.
    image: String,
    #[schemars(extend("enum" = ["replicated", "global", "replicated-job", "global-job"]))]
    mode: &'static str,
    /// What decides the tasks, if the spec does not.
    #[schemars(extend("enum" = ["scheduled", "autoscaled", "sidecar", null]))]
    controller: Option<&'static str>,
    health: Health,
    /// A job counts its completed and its total tasks.
    running: u64,
    desired: u64,
    /// `Done` counts the running tasks with the current spec.
    update: Option<UpdateProgress>,
    usage: Option<Usage>,
    updated_at: Timestamp,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct UpdateProgress {
    state: UpdateState,
    message: String,
    done: u64,
    has_canary: bool,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceDetail {
    #[serde(flatten)]
    row: ServiceRow,
    updated_by: String,
    /// Whether a rollback that names no revision has something to do.
    can_roll_back: bool,
    canary: Option<swarm_types::deploy::CanaryStatus>,
    /// Each run has at most five tasks.
    schedule: Option<ScheduleStatus>,
    primary: Option<Reference>,
    sidecars: Vec<Reference>,
    volumes: Page<VolumeUse>,
    /// For example `privileged=true`.
    host_options: Vec<String>,
    command: Vec<String>,
    /// Values are redacted without the right `env`.
    env: Vec<String>,
    labels: Labels,
    constraints: Vec<String>,
    /// As in `service ls`.
    ports: Vec<String>,
    mounts: Vec<MountRow>,
    /// Per task. Zero stands for none.
    limits: Usage,
    reservations: Usage,
    networks: Vec<Reference>,
    secrets: Vec<Reference>,
    configs: Vec<Reference>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct MountRow {
    r#type: MountType,
    source: String,
    target: String,
    read_only: bool,
}

pub fn list(
    inputs: &Inputs<'_>,
    parameters: &Parameters,
) -> Result<Page<ServiceRow>, SummaryError> {
    let view = inputs.view;
    let key = parameters.sort_key(&["name", "health", "tasks", "cpu", "memory", "updated"])?;

    let mut services = view.services();
    services.retain(|service| {
        let spec = &service.current.spec;
        parameters.matches_stack(stack_of(&spec.labels))
            && parameters.matches(&spec.name, service.id.as_str())
    });
    for (noun, kind) in
        [("network", Kind::Network), ("secret", Kind::Secret), ("config", Kind::Config)]
    {
        if let Some(input) = parameters.get(noun) {
            let used = find_object(view, kind, noun, input)?;
            services.retain(|service| {
                dependencies(view, service, kind).iter().any(|(id, _)| *id == used)
            });
        }
    }

    let page = parameters.sorted_page(services, |&service| {
        let rank = match key {
            "health" => inputs.tally.services[&service.id].health as u64,
            "tasks" => inputs.tally.services[&service.id].desired,
            "updated" => service.updated_at.as_nanos().unsigned_abs(),
            _ => Usage::rank(inputs.usage.services.get(&service.id).copied(), key),
        };
        (rank, NaturalOrder(&service.current.spec.name))
    });
    Ok(page.map(|service| ServiceRow::new(inputs, service)))
}

/// `traffic` is what the proxies report about the canary of the service.
pub fn detail(
    inputs: &Inputs<'_>,
    parameters: &Parameters,
    traffic: Option<&[swarm_planner::canary::ProxyReport]>,
) -> Result<ServiceDetail, SummaryError> {
    let view = inputs.view;
    let service = resolve::service(view, parameters.require("service")?)?;
    let spec = &service.current.spec;

    let mut template = spec.task_template.clone();
    view.redact(&mut template);
    let container = template.container_spec.take().unwrap_or_default();

    let references = |kind| {
        dependencies(view, service, kind)
            .into_iter()
            .map(|(id, name)| Reference::new(kind, id, name))
            .collect()
    };
    let mounts = container.mounts.into_iter();

    Ok(ServiceDetail {
        row: ServiceRow::new(inputs, service),
        updated_by: service.updated_by.clone(),
        can_roll_back: choose_service_rollback(&view.state, service)
            .is_ok_and(|(rollback, _)| rollback.method != RollbackMethod::Stay),
        canary: swarm_planner::canary::canary_status(&view.state, service, inputs.now, traffic),
        schedule: describe_schedule(view, service),
        primary: view.state.primary_of(spec).map(|primary| Reference::service(primary)),
        sidecars: view.state.sidecars_of(spec).map(|sidecar| Reference::service(sidecar)).collect(),
        volumes: parameters.page(volume_uses(
            &view.state,
            std::iter::once::<&Service>(service),
            None,
        )),
        host_options: HostOption::in_labels(&spec.labels)
            .map(|(option, value)| format!("{option}={value}"))
            .collect(),
        command: [container.command, container.args].concat(),
        env: container.env,
        labels: spec.labels.clone(),
        ports: format_ports(&service.endpoint.ports)
            .into_iter()
            .chain(format_bound_ports(service))
            .collect(),
        mounts: mounts
            .map(|mount| MountRow {
                r#type: mount.kind,
                source: mount.source,
                target: mount.target,
                read_only: mount.read_only,
            })
            .collect(),
        limits: limits(&template),
        reservations: reservations(&template),
        constraints: describe_constraints(view, spec),
        networks: references(Kind::Network),
        secrets: references(Kind::Secret),
        configs: references(Kind::Config),
    })
}

fn describe_constraints(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let homes = SpecConstraints::of(spec).describe_homes(&view.state);
    let texts = spec.task_template.placement.iter().flat_map(|placement| &placement.constraints);

    let described = texts.map(|text| match homes.get(text) {
        Some(hosts) => format!("{text} (restored on {})", hosts.join(", ")),
        None => text.clone(),
    });
    described.collect()
}

/// Keeps the newest tasks of each run, and prefers those with an error.
fn describe_schedule(view: &View, service: &Service) -> Option<ScheduleStatus> {
    let mut status = schedule_status(&view.state, service)?;
    for run in &mut status.runs {
        run.tasks.reverse();
        run.tasks.sort_by_key(|task| task.error.is_empty());
        run.tasks.truncate(TASKS_PER_RUN_MAX);
        run.tasks.iter_mut().for_each(|task| view.redact_error(&mut task.error));
    }
    Some(status)
}

impl ServiceRow {
    pub(crate) fn new(inputs: &Inputs<'_>, service: &Service) -> Self {
        let spec = &service.current.spec;
        let tally = &inputs.tally.services[&service.id];
        let update = service.update.clone().map(|mut update| {
            inputs.view.redact_error(&mut update.message);
            UpdateProgress {
                state: update.state,
                message: update.message,
                done: tally.updated,
                has_canary: service.canary.is_some(),
            }
        });

        Self {
            id: service.id,
            name: spec.name.clone(),
            stack: stack_of(&spec.labels).unwrap_or_default().to_owned(),
            image: image_name(&spec.task_template).to_owned(),
            controller: match service.schedule {
                Some(_) => Some("scheduled"),
                None if is_sidecar(&spec.labels) => Some("sidecar"),
                None => AutoscalePolicy::of(spec).map(|_| "autoscaled"),
            },
            mode: match inputs.view.state.effective_mode(service) {
                ServiceMode { global: Some(_), .. } => "global",
                ServiceMode { global_job: Some(_), .. } => "global-job",
                ServiceMode { replicated_job: Some(_), .. } => "replicated-job",
                _ => "replicated",
            },
            health: tally.health,
            running: tally.progress(service),
            desired: tally.desired,
            update,
            usage: inputs.usage.services.get(&service.id).copied(),
            updated_at: service.updated_at,
        }
    }
}

fn format_bound_ports(service: &Service) -> impl Iterator<Item = String> {
    let ports = BoundPort::of(&service.current.spec.labels).into_iter();
    ports.map(|port| format!("{}->{}/{}", port.published, port.target_port, port.protocol))
}

/// Merges consecutive ports into ranges. A port in host mode has `host` in the place of `*`.
fn format_ports(ports: &[PortConfig]) -> Vec<String> {
    let mut ports: Vec<_> = ports.iter().filter(|port| port.published_port > 0).collect();
    let group = |port: &PortConfig| (port.publish_mode, port.protocol);
    ports.sort_by_key(|port| (group(port), port.published_port));
    let ranges = ports.chunk_by(|a, b| {
        group(a) == group(b)
            && a.published_port + 1 == b.published_port
            && a.target_port + 1 == b.target_port
    });

    let format_range = |range: &[&PortConfig]| {
        let first = range[0];
        let span = |start: u32| {
            if range.len() == 1 {
                start.to_string()
            } else {
                format!("{start}-{}", start as usize + range.len() - 1)
            }
        };
        let host = if first.publish_mode == PublishMode::Host { "host" } else { "*" };
        format!(
            "{host}:{}->{}/{}",
            span(first.published_port),
            span(first.target_port),
            first.protocol
        )
    };

    ranges.map(format_range).collect()
}
