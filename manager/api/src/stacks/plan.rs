//! Stages a whole deployment and discards it, to learn what it changes and whether it is allowed.

use super::exposed_ports::read_exposed_ports;
use crate::{
    Context,
    networks::address_shortage_warnings,
    services::{adopted_mounts::reverted_mount_warnings, taken_ports::PortSurvey},
    shown_values::hide_unless_requested,
    summaries::run_in_turn,
    volumes::project_survey::{check_new_writers, survey_nodes},
};
use http::StatusCode;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_access::{Denial, View, check_new_payload_data, check_stack};
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    ineffective,
    payload_kind::PayloadKind,
    request::ApiRequest,
    routes::stack_route_warnings,
    services::{data_warnings::describe_forecast, service_spec},
    stack_policy,
    stacks::staging::{ServiceStep, Staging, require_stack},
    status::{ApiResult, json},
};
use swarm_data::volumes::{check_takeover, contested_sticky_data};
use swarm_deploy::{
    ExposedPorts, PlannedStack, Remarks, Surveys, add_route_ports, as_added, deploy_order,
    describe_removal, describe_service, plan_images, plan_project, replaces_task, takes_over,
};
use swarm_planner::{
    payloads::make_payload_current, quorum::forecast_deployment, scheduler::preview_placement,
};
use swarm_state::{Change, Object, Service, State};
use swarm_types::{
    ConfigId, DRIVER_OVERLAY, NetworkCreate, Payload, PayloadId, PayloadSpec, RegistryAuth,
    SecretId, ServiceId, ServiceSpec,
    access::{StackCheck, format_violations},
    deploy::{
        DeployRequest, FieldChange, ObjectAction, ObjectChange, ObjectKind, PayloadVersions,
        StackPlan, StackSpec, diff_fields,
    },
    distribution::keep_stack_pin,
};

/// Bounds the time of a dry run and the size of its result.
pub(crate) const STACK_OBJECTS_MAX: usize = 2000;

/// `POST /swarm/stacks/{id}/plan`
pub(crate) async fn plan(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    require_stack(view, &request.target)?;

    let body: DeployRequest = request.json()?;
    let facts = ProjectFacts::gather(context, view, &request.target, &body).await?;

    let request = request.clone();
    let own_view = view.clone();
    run_in_turn(context, &view.principal, move |context, _| {
        let DryRun { mut plan, outcome, .. } =
            dry_run(context, &own_view, &request.target, body, &facts);
        // The members may be healthy again when the client deploys the plan.
        let forecast = forecast_deployment(&own_view.state, &outcome, &request.target);
        plan.warnings.extend(forecast.describe_refusal());

        let stack = own_view.state.stacks().named(&request.target);
        if stack.is_some_and(|stack| !stack.deployment.outcome.is_final()) {
            plan.warnings.push(
                "a deployment of this stack is running; the plan starts from the steps that it \
                 has taken"
                    .to_owned(),
            );
        }

        hide_unless_requested(&request, &mut plan.changes)?;
        json(StatusCode::OK, &plan)
    })
    .await?
}

/// What the nodes and the registries say about a Compose project.
#[derive(Default)]
pub(crate) struct ProjectFacts {
    surveys: Surveys,
    exposed_ports: ExposedPorts,
    ports: PortSurvey,
}

impl ProjectFacts {
    /// A stack that has nothing to do with a project needs only the survey of its ports.
    pub(crate) async fn of_ports(context: &Context, request: &DeployRequest) -> Self {
        let specs = Vec::from_iter(request.stack.services.iter().map(|service| &service.spec));
        Self { ports: PortSurvey::gather(context, &specs).await, ..Self::default() }
    }

    pub(crate) async fn gather(
        context: &Context,
        view: &View,
        stack: &str,
        request: &DeployRequest,
    ) -> ApiResult<Self> {
        // The plan of a project does not cover a deployment that gives up `--compose`.
        if request.stack.project.is_none() {
            let specs = request.stack.services.iter().map(|service| &service.spec);
            check_new_writers(context, view, &Vec::from_iter(specs)).await?;
        }

        let (surveys, exposed_ports) = tokio::join!(
            survey_nodes(context, view, stack, &request.stack),
            Box::pin(read_exposed_ports(context, view, stack, request)),
        );
        Ok(Self { surveys: surveys?, exposed_ports, ..Self::of_ports(context, request).await })
    }
}

pub(crate) struct DryRun<'a> {
    pub(crate) plan: StackPlan,
    /// Holds only the networks, secrets, configs and records of volumes.
    pub(crate) prepared: Staging<'a>,
    /// Has an entry for each secret and config of the request.
    pub(crate) versions: PayloadVersions,
    /// The state in which every service has its new spec, and none is pruned yet.
    pub(crate) outcome: State,
    pub(crate) offered_images: BTreeMap<String, String>,
    /// The status of the first error.
    refusal: Option<StatusCode>,
}

pub(crate) fn dry_run<'a>(
    context: &'a Context,
    view: &View,
    stack: &str,
    mut request: DeployRequest,
    facts: &ProjectFacts,
) -> DryRun<'a> {
    let prepared = Staging::new(&context.committer, view, stack);
    let mut run = DryRun {
        plan: StackPlan::default(),
        prepared,
        versions: PayloadVersions::new(),
        outcome: view.state.clone(),
        offered_images: BTreeMap::new(),
        refusal: None,
    };

    let images = plan_images(view, stack, &mut request.stack, crate::now());
    let ports = add_route_ports(view, &mut request.stack, &facts.exposed_ports);
    let mut project = plan_project(view, stack, &mut request.stack, &facts.surveys);
    for part in [&project, &images, &ports] {
        run.plan.notes.extend(part.notes.to_lines());
        run.plan.warnings.extend(part.warnings.to_lines());
    }
    project.errors.extend(images.errors);
    run.offered_images = images.offered_images;

    let result = if project.errors.is_empty() {
        run.prepared.add(Vec::new(), project.changes)
    } else {
        Err(ApiError::invalid_stack(project.errors.join("\n")))
    };
    let Some(()) = run.record(result) else { return run };

    let request = &request;
    let Some(order) = run.record(check_request(view, stack, request)) else { return run };
    run.plan.base = describe_base(&view.state, stack);

    for network in &request.stack.networks {
        let result = run.prepared.put_network(network);
        let is_admitted = run.record(result).is_some();
        if is_admitted && view.state.network_named(&network.name).is_none() {
            let plain =
                NetworkCreate { driver: DRIVER_OVERLAY.to_owned(), ..NetworkCreate::default() };
            run.plan.changes.push(creation(
                ObjectKind::Network,
                &network.name,
                diff_fields(&plain, network),
            ));
        }
    }

    run.stage_payloads::<SecretId>(&view.state, ObjectKind::Secret, &request.stack.secrets);
    run.stage_payloads::<ConfigId>(&view.state, ObjectKind::Config, &request.stack.configs);
    run.plan.warnings.append(&mut run.prepared.warnings);

    // The services would only miss the refused objects.
    if run.refusal.is_none() {
        run.stage_services(view, request, &order);
    }

    // A client learns only of the ports that it may publish.
    if run.refusal.is_none() {
        for spec in request.stack.services.iter().map(|service| &service.spec) {
            let result = facts.ports.check(view, spec);
            run.record(result.map_err(|error| ApiError::Stack {
                status: error.status(),
                message: format!("service {}: {error}", spec.name),
            }));
        }
    }

    for (task, message) in project.irreplaceable_tasks {
        if replaces_task(&run.outcome, task) {
            run.record::<()>(Err(ApiError::invalid_stack(message)));
        } else {
            run.plan.warnings.push(message);
        }
    }

    if let Some(message) = project.running_writer {
        run.record::<()>(Err(ApiError::invalid_stack(message)));
    }
    run
}

impl DryRun<'_> {
    /// Fails with all errors of the plan.
    pub(crate) fn accept(self) -> ApiResult<Self> {
        let Some(status) = self.refusal else { return Ok(self) };

        let message = format!("{}\n\nNothing was deployed.", self.plan.errors.join("\n"));
        Err(if status == StatusCode::FORBIDDEN {
            Denial(message).into()
        } else {
            ApiError::Stack { status, message }
        })
    }

    fn record<T>(&mut self, result: ApiResult<T>) -> Option<T> {
        if let Err(error) = &result {
            self.refusal.get_or_insert(error.status());
            self.plan.errors.push(error.to_string());
        }
        result.ok()
    }

    fn stage_payloads<K: PayloadKind>(
        &mut self,
        before: &State,
        kind: ObjectKind,
        specs: &[PayloadSpec],
    ) {
        for spec in specs {
            let result = self.prepared.put_payload::<K>(spec);
            let Some((id, version)) = self.record(result) else { continue };
            self.versions.insert(id.to_string(), version);

            let without_data = PayloadSpec { data: Payload::default(), ..spec.clone() };
            let mut change =
                creation(kind, &spec.name, diff_fields(&PayloadSpec::default(), &without_data));
            if let Some(old) = K::get(before, id) {
                let only_labels = |spec: &PayloadSpec| PayloadSpec {
                    labels: spec.labels.clone(),
                    ..PayloadSpec::default()
                };
                let mut fields = diff_fields(&only_labels(&old.spec), &only_labels(spec));

                let old_version = before.current_payload_version(id.into());
                if old_version != version {
                    fields.push(FieldChange {
                        path: "Version".to_owned(),
                        old: Some(old_version.to_string()),
                        new: Some(version.to_string()),
                    });
                }

                if fields.is_empty() {
                    continue;
                }
                change = ObjectChange {
                    id: id.to_string(),
                    action: ObjectAction::Update,
                    fields,
                    ..change
                };
            }

            self.plan.changes.push(change);
        }
    }

    fn stage_services(&mut self, view: &View, request: &DeployRequest, order: &[usize]) {
        let mut specs: Vec<_> =
            order.iter().map(|index| request.stack.services[*index].spec.clone()).collect();
        for spec in &mut specs {
            let stored =
                view.state.service_named(&spec.name).filter(|stored| view.shows_service(stored));
            if let Some(stored) = stored
                && let Some(warning) = keep_stack_pin(&stored.current.spec, spec)
            {
                self.plan.warnings.push(format!("service {}: {warning}", spec.name));
            }
        }

        let mut steps = Vec::new();
        for spec in &specs {
            let auth = RegistryAuth::parse(
                request.registry_auth.get(&spec.name).map_or("", String::as_str),
            );
            if let Err(error) = &auth {
                self.plan.warnings.push(format!("service {}: {error}", spec.name));
            }
            steps.push(ServiceStep {
                spec,
                auth: auth.ok().flatten().map(Arc::new),
                restored: None,
            });
        }

        let mut staging = self.prepared.clone();
        let mut pruned = staging.services_beside(&steps);
        pruned.retain(|id| {
            view.state.service(*id).is_some_and(|old| request.prunes(&old.current.spec.name))
        });
        let results = staging.put_each_service(&steps, &self.versions, &pruned);
        let staged: Vec<_> = results.into_iter().filter_map(|result| self.record(result)).collect();
        self.plan.warnings.append(&mut staging.warnings);
        self.outcome = staging.state().clone();

        // A service that the file lacks keeps running unless it is pruned.
        let unlisted = staging.services_beside(&steps);
        for holder in unlisted.difference(&pruned).filter_map(|id| view.state.service(*id)) {
            let result = steps
                .iter()
                .try_for_each(|step| check_second_writer(&view.state, step.spec, holder));
            self.record(result);
        }

        self.describe_services(view, staging.view(), &staged, &pruned);
        if self.refusal.is_none() {
            let written = staged.iter().filter(|(_, is_written)| *is_written).map(|(id, _)| *id);
            let takeover =
                check_takeover(&view.state, staging.state(), &Vec::from_iter(written), &pruned);
            self.record(takeover.map_err(ApiError::failed_precondition));

            self.record(check_new_data(staging.clone(), &self.versions, &pruned));
            self.check_feasibility(&view.state, request, order, &pruned);
        }

        // The quota counts the data that is current.
        for (id, version) in self.versions.clone() {
            let changes = id
                .parse()
                .ok()
                .and_then(|id| make_payload_current(staging.state(), id, version, crate::now()));
            self.record(staging.add(Vec::new(), changes.unwrap_or_default()));
        }

        // With an order, a service may grow before another one shrinks.
        let is_ordered =
            request.stack.services.iter().any(|service| !service.depends_on.is_empty());
        let others = if is_ordered { &view.state } else { &staging.state().clone() };
        let result =
            stack_policy::enforce_beside(view, others, &mut staging.finish(()).changes, false)
                .map_err(|Denial(reason)| {
                    let has_update = staged.iter().any(|(id, _)| view.state.service(*id).is_some());
                    let has_overlap = !pruned.is_empty() || (is_ordered && has_update);
                    let note = if has_overlap {
                        " (what this deployment frees counts until its end)"
                    } else {
                        ""
                    };
                    Denial(reason + note).into()
                });
        self.record(result);
    }

    fn check_feasibility(
        &mut self,
        before: &State,
        request: &DeployRequest,
        order: &[usize],
        pruned: &BTreeSet<ServiceId>,
    ) {
        let after = &self.outcome;
        let services = order.iter().filter_map(|index| {
            let listed = &request.stack.services[*index];
            Some((&**after.service_named(&listed.spec.name)?, &listed.depends_on[..]))
        });
        let stack = PlannedStack { before, after, services: services.collect(), pruned };

        for error in stack.find_infeasibilities() {
            self.record::<()>(Err(ApiError::invalid_stack(error.to_string())));
        }
    }

    fn describe_services(
        &mut self,
        before: &View,
        after: &View,
        staged: &[(ServiceId, bool)],
        pruned: &BTreeSet<ServiceId>,
    ) {
        let StackPlan { changes, images, warnings, .. } = &mut self.plan;
        let state = &after.state;
        let services: Vec<_> = staged
            .iter()
            .filter_map(|(id, _)| state.service(*id))
            .map(|service| &**service)
            .collect();

        let mut own_warnings = stack_route_warnings(after, &services, pruned);
        for service in &services {
            let spec = &service.current.spec;
            changes.extend(describe_service(&before.state, after, service));
            images.extend(
                spec.task_template
                    .container_spec
                    .as_ref()
                    .map(|container| (spec.name.clone(), container.image.clone())),
            );
            own_warnings.extend(
                swarm_data::volumes::volume_warning(state, spec)
                    .map(|warning| (service.id, warning)),
            );
            own_warnings.extend(
                ineffective::service_warnings(state, spec)
                    .into_iter()
                    .map(|warning| (service.id, warning)),
            );
        }

        let mut removals: Vec<_> = pruned
            .iter()
            .filter_map(|id| Some(describe_removal(state, state.service(*id)?)))
            .collect();
        removals.sort_by(|one, other| one.name.cmp(&other.name));
        changes.extend(removals);

        let written: Vec<_> =
            staged.iter().filter(|(_, is_written)| *is_written).map(|(id, _)| *id).collect();
        for service in services.iter().filter(|service| written.contains(&service.id)) {
            own_warnings.extend(
                reverted_mount_warnings(service).into_iter().map(|warning| (service.id, warning)),
            );
        }

        let first = written.first().and_then(|id| state.service(*id));
        warnings.extend(first.and_then(|service| {
            stack_policy::restriction_warning(before, &service.current.spec.labels)
        }));
        warnings.extend(written.iter().flat_map(|id| address_shortage_warnings(state, *id)));
        warnings.extend(name_services(state, &own_warnings));
        warnings.extend(placement_warnings(&before.state, state, &written, pruned));
    }
}

/// Returns each text once, after the names of its services.
pub(super) fn name_services(state: &State, warnings: &[(ServiceId, String)]) -> Vec<String> {
    let mut remarks = Remarks::default();
    for (id, text) in warnings {
        if let Some(service) = state.service(*id) {
            remarks.push_for(&service.current.spec.name, text.clone());
        }
    }
    remarks.to_lines()
}

/// Checks the services that will use the changed secrets and configs once the deployment has ended.
fn check_new_data(
    mut staging: Staging<'_>,
    versions: &PayloadVersions,
    pruned: &BTreeSet<ServiceId>,
) -> ApiResult<()> {
    let state = staging.state().clone();
    for service in pruned.iter().filter_map(|id| state.service(*id)) {
        staging.remove(&Object::Service(Arc::clone(service)))?;
    }

    let mut changed = versions.iter().filter_map(|(id, number)| {
        PayloadId::parse(id).ok().filter(|id| state.current_payload_version(*id) != *number)
    });
    Ok(changed.try_for_each(|id| check_new_payload_data(staging.view(), id))?)
}

/// Names the pruned services that stop first, the tasks that would not fit, and the data that stays
/// behind.
pub(super) fn placement_warnings(
    before: &State,
    after: &State,
    written: &[ServiceId],
    pruned: &BTreeSet<ServiceId>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut changes = Vec::new();
    for holder in pruned.iter().filter_map(|id| after.service(*id)) {
        let old = &holder.current.spec;
        let successor = written
            .iter()
            .filter_map(|id| after.service(*id))
            .find(|new| takes_over(before, &new.current.spec, old));
        if let Some(new) = successor {
            warnings.push(format!(
                "service {} stops before {} starts, which takes its data or its port",
                old.name, new.current.spec.name
            ));
            changes.push(Change::delete(&Object::Service(Arc::clone(holder))));
        }
    }

    let at_start = after.preview_changes(changes);
    let lines = describe_forecast(preview_placement(&at_start, written));
    warnings.extend(lines.filter_map(|(id, text)| {
        Some(format!("service {}: {text}", after.service(id)?.current.spec.name))
    }));
    warnings
}

/// Refuses the rename of a database without a prune. `holder` is not in the file.
fn check_second_writer(state: &State, spec: &ServiceSpec, holder: &Service) -> ApiResult<()> {
    let Some(data) = contested_sticky_data(state, spec, holder) else { return Ok(()) };

    Err(ApiError::invalid_stack(format!(
        "service {}: it would write {data} beside service {}, which the file lacks; \
             deploy with --prune to replace that service, or list both in the file",
        spec.name, holder.current.spec.name
    )))
}

fn creation(kind: ObjectKind, name: &str, fields: Vec<FieldChange>) -> ObjectChange {
    ObjectChange {
        kind,
        name: name.to_owned(),
        action: ObjectAction::Create,
        fields: as_added(fields),
        ..ObjectChange::default()
    }
}

/// Returns the order of the services. The rules for a deployer precede all staging, so that no
/// error reveals an object of another stack.
fn check_request(view: &View, stack: &str, request: &DeployRequest) -> ApiResult<Vec<usize>> {
    require_stack(view, stack)?;
    let StackSpec { networks, secrets, configs, services, .. } = &request.stack;
    if networks.len() + secrets.len() + configs.len() + services.len() > STACK_OBJECTS_MAX {
        return Err(ApiError::TooManyItems { items: "objects", limit: STACK_OBJECTS_MAX });
    }
    check_base(&view.state, stack, request.base.as_deref())?;

    check_unique("network", networks.iter().map(|spec| (&spec.name, spec)))?;
    check_unique("secret", secrets.iter().map(|spec| (&spec.name, spec)))?;
    check_unique("config", configs.iter().map(|spec| (&spec.name, spec)))?;
    check_unique("service", services.iter().map(|service| (&service.spec.name, service)))?;

    if !view.principal.is_cluster_admin() {
        let services =
            services.iter().map(|service| service_spec::complete(service.spec.clone())).collect();
        let objects = StackCheck {
            services,
            networks: networks.clone(),
            secrets: secrets.clone(),
            configs: configs.clone(),
        };

        let violations = check_stack(view, stack, &objects);
        if !violations.is_empty() {
            return Err(Denial(format_violations(violations, stack)).into());
        }
    }

    deploy_order(services).map_err(|error| ApiError::invalid_stack(error.to_string()))
}

/// Two keys of a stack file may name one object if they agree.
fn check_unique<'a, T: PartialEq + 'a>(
    kind: &str,
    mut specs: impl Iterator<Item = (&'a String, &'a T)>,
) -> ApiResult<()> {
    let mut earlier = BTreeMap::new();
    let conflict = specs.find(|(name, spec)| {
        earlier.insert(name.to_lowercase(), *spec).is_some_and(|other| other != *spec)
    });

    match conflict {
        Some((name, _)) => {
            Err(ApiError::invalid_stack(format!("{kind} {name}: the stack defines it twice")))
        }
        None => Ok(()),
    }
}

pub(super) fn check_base(state: &State, stack: &str, base: Option<&str>) -> ApiResult<()> {
    if base.is_some_and(|base| base != describe_base(state, stack)) {
        let message = format!("stack {stack} has changed since the plan was made; plan it again");
        return Err(ApiError::Stack { status: StatusCode::CONFLICT, message });
    }
    Ok(())
}

/// A new or changed object raises the highest log index, and a removal alone lowers the count.
/// Tasks and other stacks change neither.
pub(super) fn describe_base(state: &State, stack: &str) -> String {
    let indexes = state.stack_objects(stack).filter_map(|object| match object {
        Object::Service(service) => Some(service.spec_version.index),
        Object::Network(network) if network.is_removed() => None,
        object => Some(object.version().index),
    });
    let (count, highest) =
        indexes.fold((0, 0), |(count, highest), index| (count + 1, index.max(highest)));

    // A deployment may have been accepted and not have written anything yet.
    let deployments = state.stacks().named(stack).map_or(0, |stack| stack.deployment.number);
    format!("{deployments}-{count}-{highest}")
}
