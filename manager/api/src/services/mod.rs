//! Handles the service endpoints.

pub(crate) mod adopted_mounts;
mod detected_port;
pub(crate) mod logs;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod revisions;
pub(crate) mod schedules;
pub(crate) mod taken_ports;
pub(crate) mod tasks;

use crate::{
    Context, networks,
    volumes::{first_reports::await_first_reports, project_survey::check_new_writers},
};
use adopted_mounts::reverted_mount_warnings;
use detected_port::check_detected_port;
use http::StatusCode;
use serde::Serialize;
use swarm_access::View;
use swarm_admission::{
    commit::{WritePlan, commit, linearizable_state, require_cluster},
    ineffective,
    pipeline::{StatelessSteps as _, admit_valid, plan_write},
    request::ApiRequest,
    resolve,
    routes::route_warnings,
    services::{CreateService, UpdateService, check_version, mode_name},
    status::{ApiResult, empty, json},
};
use swarm_deploy::{concerns_project, rollback_target};
use swarm_engine_api::Filters;
use swarm_planner::{
    canary::{canary_status, promote_canary},
    commands::remove_service,
};
use swarm_specs::{SpecConstraints, insert_defaults, service_status::service_status};
use swarm_state::State;
use swarm_types::{RegistryAuth, Service, ServiceId, ServiceSpec, sidecar::primary_name};
use taken_ports::check_new_ports;

const FILTERS: &[&str] = &["id", "label", "mode", "name", "runtime"];

pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let state = &view.state;
    require_cluster(state)?;
    let filters = Filters::parse(request.query.get("filters"), FILTERS)?;
    // API 1.41 introduced the task counts.
    let status = !request.version.is_before(41) && request.query.strict_flag("status")?;

    let is_match = |service: &swarm_state::Service| {
        let spec = &service.current.spec;
        filters.matches_prefix("id", service.id.as_str())
            && filters.matches_prefix("name", &spec.name)
            && filters.matches_labels("label", &spec.labels)
            && filters.matches_exactly("mode", mode_name(&state.effective_mode(service)))
            && filters.matches_exactly("runtime", "container")
    };
    let with_status = |service: &swarm_state::Service| Service {
        service_status: if status { Some(service_status(state, service)) } else { None },
        ..to_api(view, service)
    };

    let services: Vec<Service> =
        view.services().into_iter().filter(|s| is_match(s)).map(|s| with_status(s)).collect();
    json(StatusCode::OK, &services)
}

pub(crate) fn inspect(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let defaults = request.query.strict_flag("insertDefaults")?;

    let mut service = to_api(view, resolve::service(view, &request.target)?);
    if defaults {
        service.spec = insert_defaults(&service.spec);
    }
    json(StatusCode::OK, &service)
}

fn to_api(view: &View, service: &swarm_state::Service) -> Service {
    let mode = view.state.effective_mode(service);
    let mut service = service.to_api();
    service.spec.mode = mode;
    service.homes = SpecConstraints::of(&service.spec).describe_homes(&view.state);

    for spec in service.previous_spec.iter_mut().chain([&mut service.spec]) {
        view.redact(&mut spec.task_template);
    }
    if let Some(update) = &mut service.update_status {
        view.redact_error(&mut update.message);
    }

    service
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CreateResponse {
    #[serde(rename = "ID")]
    id: ServiceId,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(crate) async fn create(context: &Context, request: &ApiRequest) -> ApiResult {
    let creation = CreateService::decode(request)?.complete().validate(request)?;
    await_first_reports(context, request, &[creation.sent_spec()]).await;
    check_new_ports(context, request, &creation, creation.sent_spec()).await?;

    let (id, warning) = admit_valid(&context.committer, request, creation).await?;
    let warnings = warnings(context, request, id, warning);
    json(StatusCode::CREATED, &CreateResponse { id, warnings })
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UpdateResponse {
    /// `null` if there are none, as in Docker.
    warnings: Option<Vec<String>>,
}

pub(crate) async fn update(context: &Context, request: &ApiRequest) -> ApiResult {
    let update = UpdateService::decode(request)?.complete().validate(request)?;
    await_first_reports(context, request, update.sent_spec().as_slice()).await;
    check_detected_port(context, request, &update).await?;
    check_other_writers(context, request, &update).await?;
    // An urgent rollback must not wait for one host.
    if let Some(spec) = update.sent_spec() {
        check_new_ports(context, request, &update, spec).await?;
    }

    let output = admit_valid(&context.committer, request, update).await?;
    respond_to_update(context, request, output)
}

/// Covers `rollback=previous`, and an update that scales up from 0 or adds a writable mount.
async fn check_other_writers(
    context: &Context,
    request: &ApiRequest,
    update: &UpdateService,
) -> ApiResult<()> {
    if update.sent_spec().is_some_and(|spec| !concerns_project(&context.store.state(), spec)) {
        return Ok(());
    }

    // Admission reports its own refusals afterwards, and such a request must cause no survey.
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    if plan_write(update, &context.committer, &view, &request.target).is_err() {
        return Ok(());
    }

    if let Some(spec) = update.sent_spec() {
        return check_new_writers(context, &view, &[spec]).await;
    }

    match rollback_target(&view.state, resolve::service(&view, &request.target)?)? {
        Some(target) => check_new_writers(context, &view, &[&target.stored.spec]).await,
        None => Ok(()),
    }
}

pub(crate) fn respond_to_update(
    context: &Context,
    request: &ApiRequest,
    (id, warning): (ServiceId, Option<String>),
) -> ApiResult {
    let warnings = warnings(context, request, id, warning);
    let warnings = if warnings.is_empty() { None } else { Some(warnings) };
    json(StatusCode::OK, &UpdateResponse { warnings })
}

pub(crate) fn inspect_autoscaling(
    context: &Context,
    request: &ApiRequest,
    view: &View,
) -> ApiResult {
    require_cluster(&view.state)?;
    json(
        StatusCode::OK,
        &context.status.autoscaling.status(resolve::service(view, &request.target)?),
    )
}

pub(crate) fn inspect_canary(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let service = resolve::service(view, &request.target)?;
    let traffic = context.status.usage.canary_traffic(&view.state, service);
    json(StatusCode::OK, &canary_status(&view.state, service, crate::now(), traffic.as_deref()))
}

pub(crate) async fn promote(context: &Context, request: &ApiRequest) -> ApiResult {
    let version = match request.query.get("version") {
        "" => None,
        _ => Some(request.query.version("service")?),
    };

    let plan_write = |view: &View| {
        let service = resolve::service(view, &request.target)?;
        check_version(service, version)?;

        // The client sends no spec, so the promotion restricts no stack.
        Ok(WritePlan {
            only_scales: true,
            ..WritePlan::new(vec![promote_canary(&view.state, service, crate::now())?], ())
        })
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    commit(&context.committer, request, |view| {
        Ok(WritePlan::new(remove_service(resolve::service(view, &request.target)?), ()))
    })
    .await?;
    Ok(empty(StatusCode::OK))
}

fn warnings(
    context: &Context,
    request: &ApiRequest,
    id: ServiceId,
    of_admission: Option<String>,
) -> Vec<String> {
    let mut warnings = Vec::from_iter(of_admission);
    if let Err(error) = RegistryAuth::parse(request.registry_auth()) {
        warnings.push(error.to_string());
    }

    let state = context.store.state();
    warnings.extend(networks::address_shortage_warnings(&state, id));
    if let Some(service) = state.service(id) {
        warnings.extend(ineffective::service_warnings(&state, &service.current.spec));
        warnings.extend(reverted_mount_warnings(service));
        warnings.extend(count_warning(&state, service, request));
    }

    // The client may have lost its rights since the write.
    if let Ok(view) = request.authorize(state)
        && let Some(service) = view.state.service(id)
    {
        warnings.extend(route_warnings(&view, service));
    }

    warnings
}

/// Explains the count of a sidecar. Another count in the request is no error, because a client may
/// send back an earlier one of the primary.
fn count_warning(
    state: &State,
    service: &swarm_state::Service,
    request: &ApiRequest,
) -> Option<String> {
    let primary = primary_name(&service.current.spec.labels)?;
    if state.primary_of(&service.current.spec).is_none() {
        return Some(format!("the sidecar has no task until a service named {primary} exists"));
    }

    let sent = request.json::<ServiceSpec>().ok()?.mode;
    let has_count = sent.replicated.as_ref()?.replicas.is_some();
    if !has_count || sent == state.effective_mode(service) {
        return None;
    }

    Some(format!(
        "the number of replicas has no effect: a sidecar has one task for each task of {primary}"
    ))
}
