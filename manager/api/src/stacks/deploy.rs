//! Accepts the deployments, rollbacks and removals of stacks. The batch that accepts a deployment
//! also holds its first steps.

use super::plan::{
    ProjectFacts, check_base, describe_base, dry_run, name_services, placement_warnings,
};
use crate::{
    Context,
    shown_values::hide_unless_requested,
    volumes::{first_reports::await_first_reports, project_survey::check_new_writers},
};
use http::StatusCode;
use std::collections::BTreeMap;
use swarm_access::View;
use swarm_admission::{
    ApiError, audit,
    commit::{WritePlan, commit, linearizable_state},
    quorum::{QuorumChoice, check_deployment},
    request::{ApiRequest, parse_number},
    routes::stack_route_warnings,
    services::{bound_ports, check_rollback_writers, host_access::describe_fallback_access},
    stack_policy,
    stacks::staging::{Staging, require_stack},
    status::{ApiResult, json},
};
use swarm_deploy::{
    DeploymentOptions, LeaderTime, StackWriter, advance_deployment, capture_revision,
    concerns_project, delete_stack, deploy_order, describe_removal, describe_service,
    diff_payloads, is_deployed, plan_rollback, start_deployment,
};
use swarm_state::{DeploymentAuthor, Object, StackRevision};
use swarm_types::{
    PayloadId, ServiceSpec,
    deploy::{
        DeployRequest, DeployStarted, ObjectAction, ObjectChange, ObjectKind, StackPlan,
        StackSource,
    },
    private_values::hide_values,
};

/// A deployment whose dry run has passed.
struct AdmittedDeployment {
    plan: StackPlan,
    revision: StackRevision,
    options: DeploymentOptions,
}

/// `POST /swarm/stacks/{id}/deploy`
pub(crate) async fn deploy(context: &Context, request: &ApiRequest) -> ApiResult {
    let body: DeployRequest = request.json()?;
    let name = &request.target;
    let services = &body.stack.services;

    let specs = Vec::from_iter(services.iter().map(|service| &service.spec));
    await_first_reports(context, request, &specs).await;

    let was_project =
        || services.iter().any(|service| concerns_project(&context.store.state(), &service.spec));
    let facts = if body.stack.project.is_some() || was_project() {
        let view = request.authorize(linearizable_state(&context.store).await?)?;
        require_stack(&view, name)?;
        ProjectFacts::gather(context, &view, name, &body).await?
    } else {
        ProjectFacts::of_ports(context, &body).await
    };

    let plan_write = |view: &View| {
        let run = dry_run(context, view, name, body.clone(), &facts).accept()?;
        check_deployment(&view.state, &run.outcome, request)?;

        let dependencies: BTreeMap<_, _> =
            services.iter().map(|service| (&service.spec.name, &service.depends_on)).collect();
        let mut revision = capture_revision(&run.outcome, name, &mut rand::random::<[u8; 16]>);
        revision.services.retain(|service| {
            dependencies.contains_key(&service.spec.name) || !body.prunes(&service.spec.name)
        });
        for service in &mut revision.services {
            service.depends_on =
                dependencies.get(&service.spec.name).map(|list| list.to_vec()).unwrap_or_default();
        }
        revision.payload_versions.extend(run.versions);
        revision.source = body.source.clone().map(|source| StackSource {
            author: view.principal.name.to_string(),
            is_trusted: view.principal.is_cluster_admin(),
            ..source
        });

        let order =
            deploy_order(services).map_err(|error| ApiError::invalid_stack(error.to_string()))?;
        let services = order.into_iter().map(|index| services[index].spec.name.clone()).collect();
        let options = DeploymentOptions {
            services,
            rollback: body.rollback,
            timeout_seconds: body.timeout_seconds,
            offered_images: run.offered_images,
            file_note: body.file_note.clone(),
            ..authored_by(view, request)
        };
        AdmittedDeployment { plan: run.plan, revision, options }.start(run.prepared, name)
    };

    let _locks = context.committer.lock_stack_writes().await;
    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

/// `POST /swarm/stacks/{id}/rollback`
pub(crate) async fn roll_back(context: &Context, request: &ApiRequest) -> ApiResult {
    let is_dry_run = request.query.strict_flag("dry-run")?;
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    let admitted = admit_rollback(context, &view, request);

    // A refusal follows below, and must cause no survey.
    if let Ok(admitted) = &admitted {
        let specs = admitted.revision.services.iter().map(|service| &*service.spec);
        check_new_writers(context, &view, &Vec::from_iter(specs)).await?;
    }
    if is_dry_run {
        let mut plan = admitted?.plan;
        hide_unless_requested(request, &mut plan.changes)?;
        return json(StatusCode::OK, &plan);
    }

    let name = &request.target;
    let plan_write = |view: &View| {
        admit_rollback(context, view, request)?
            .start(Staging::new(&context.committer, view, name), name)
    };

    let _locks = context.committer.lock_stack_writes().await;
    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn admit_rollback(
    context: &Context,
    view: &View,
    request: &ApiRequest,
) -> ApiResult<AdmittedDeployment> {
    let name = &request.target;
    let state = &view.state;
    require_stack(view, name)?;
    check_base(state, name, Some(request.query.get("base")).filter(|base| !base.is_empty()))?;

    let (number, restored) = plan_rollback(view, name, parse_number(request, "to")?)?;
    let mut staging = Staging::new(&context.committer, view, name);
    // An admin may have added a service that the client could not deploy.
    let is_scaled = |spec: &ServiceSpec| {
        state.service_named(&spec.name).is_some_and(|live| live.current.spec.mode != spec.mode)
    };
    let changed: Vec<_> = restored
        .services
        .iter()
        .filter(|service| !is_deployed(state, service) || is_scaled(&service.spec))
        .cloned()
        .collect();

    StackWriter::put_services(&mut staging, &changed, None)?;
    for old in &changed {
        check_rollback_writers(state, &old.spec)?;
        if let Some(live) = state.service_named(&old.spec.name) {
            bound_ports::check_stays_bound(&live.current.spec, &old.spec)?;
        }
    }

    check_deployment(state, staging.state(), request)?;

    let mut revision = capture_revision(staging.state(), name, &mut rand::random::<[u8; 16]>);
    let mut changes = diff_payloads(state, &revision, &restored);
    for id in changes.iter().filter_map(|change| PayloadId::parse(&change.id).ok()) {
        let version = restored.payload_versions[id.as_str()];
        staging.make_payload_current(id, version)?;
        revision.payload_versions.insert(id.to_string(), version);
    }

    revision.services.retain_mut(|service| {
        let staged = staging
            .state()
            .service_named(&service.spec.name)
            .expect("the revision was captured from this state");
        let old = restored.service(&service.spec.name);
        service.depends_on = old.map(|old| old.depends_on.clone()).unwrap_or_default();

        if old.is_some() {
            changes.extend(describe_service(state, staging.view(), staged));
            true
        } else if swarm_planner::cron::runs_on_update(staged) {
            // A job that runs on each update stays, although the restored revision lacks it.
            true
        } else {
            changes.push(describe_removal(state, staged));
            false
        }
    });
    revision.source = restored.source;

    let mut warnings = std::mem::take(&mut staging.warnings);
    let id_of = |name| staging.state().service_named(name).map(|service| service.id);
    let written = Vec::from_iter(changed.iter().filter_map(|service| id_of(&service.spec.name)));
    let removals = changes.iter().filter(|change| {
        change.kind == ObjectKind::Service && change.action == ObjectAction::Remove
    });
    let pruned = removals.filter_map(|change| id_of(&change.name)).collect();
    warnings.extend(placement_warnings(state, staging.state(), &written, &pruned));

    let services = written.iter().filter_map(|id| staging.state().service(*id));
    let services = Vec::from_iter(services.map(|service| &**service));
    let of_routes = stack_route_warnings(staging.view(), &services, &pruned);
    warnings.extend(name_services(staging.state(), &of_routes));

    stack_policy::enforce(view, &mut staging.finish(()).changes, false)?;

    let services = restored.services.iter().map(|service| service.spec.name.clone()).collect();
    let options =
        DeploymentOptions { services, restores: Some(number), ..authored_by(view, request) };
    Ok(AdmittedDeployment {
        plan: StackPlan {
            base: describe_base(state, name),
            changes,
            warnings,
            ..StackPlan::default()
        },
        revision,
        options,
    })
}

fn authored_by(view: &View, request: &ApiRequest) -> DeploymentOptions {
    DeploymentOptions {
        author: DeploymentAuthor {
            subject: request.subject.to_header(),
            caller: request.caller.name().to_owned(),
            ignores_quorum: matches!(QuorumChoice::of(request), Ok(Some(QuorumChoice::Ignore))),
        },
        created_by: audit::author_name(&view.state, request.subject, &request.caller),
        ..DeploymentOptions::default()
    }
}

impl AdmittedDeployment {
    fn start(
        mut self,
        mut staging: Staging<'_>,
        name: &str,
    ) -> ApiResult<WritePlan<DeployStarted>> {
        let now = crate::now();
        let restores = self.options.restores;
        let target = restores.map(|number| format!(", to revision {number}")).unwrap_or_default();

        let (number, changes) = start_deployment(
            staging.state(),
            name,
            self.revision,
            self.options,
            now,
            &mut rand::random::<[u8; 16]>,
        );
        staging.add(Vec::new(), changes)?;
        self.plan.warnings.extend(describe_fallback_access(staging.state(), name));

        advance_deployment(&mut staging, name, LeaderTime { now, leader_since: now })?;

        let revision = staging
            .state()
            .stacks()
            .named(name)
            .and_then(|stack| stack.revisions.last())
            .map_or(0, |entry| entry.api.number);
        hide_values(&mut self.plan.changes);
        let started = DeployStarted {
            number,
            restores,
            changes: self.plan.changes,
            notes: self.plan.notes,
            warnings: self.plan.warnings,
        };
        Ok(WritePlan { detail: format!("revision {revision}{target}"), ..staging.finish(started) })
    }
}

/// `POST /swarm/stacks/{id}/remove`
pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let name = &request.target;
    let plan_write = |view: &View| {
        require_stack(view, name)?;

        let state = &view.state;
        let mut removals: Vec<_> = state
            .stack_objects(name)
            .filter_map(|object| Some((describe_removed(&object)?, object)))
            .collect();
        let order =
            [ObjectKind::Service, ObjectKind::Secret, ObjectKind::Config, ObjectKind::Network];
        removals.sort_by_cached_key(|(change, _)| {
            (order.iter().position(|kind| *kind == change.kind), change.name.clone())
        });

        let mut staging = Staging::new(&context.committer, view, name);
        removals.iter().try_for_each(|(_, object)| staging.remove(object))?;
        let history_removal =
            state.stacks().named(name).map(|stack| delete_stack(state, stack)).unwrap_or_default();
        staging.add(Vec::new(), history_removal)?;

        let changes: Vec<_> = removals.into_iter().map(|(change, _)| change).collect();
        Ok(WritePlan { detail: format!("objects: {}", changes.len()), ..staging.finish(changes) })
    };

    let _locks = context.committer.lock_stack_writes().await;
    // An empty plan is not proposed, so it must not come from a stale state.
    linearizable_state(&context.store).await?;
    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn describe_removed(object: &Object) -> Option<ObjectChange> {
    let (kind, name, id) = match object {
        Object::Service(service) => {
            (ObjectKind::Service, &service.current.spec.name, service.id.to_string())
        }
        Object::Secret(secret) => (ObjectKind::Secret, &secret.spec.name, secret.id.to_string()),
        Object::Config(config) => (ObjectKind::Config, &config.spec.name, config.id.to_string()),
        Object::Network(network) if !network.is_removed() => {
            (ObjectKind::Network, &network.spec.name, network.id.to_string())
        }
        _ => return None,
    };

    Some(ObjectChange {
        kind,
        name: name.clone(),
        id,
        action: ObjectAction::Remove,
        ..ObjectChange::default()
    })
}
