//! Handles the endpoints for secrets and configs. No response contains a secret's data.

pub(super) mod admission;
pub(super) mod payload_kind;

use crate::api::{
    ApiError, Context,
    admission::admit,
    commit::{WritePlan, check_ownership, commit, require_cluster},
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json},
};
use admission::{CreatePayload, UpdatePayload};
use http::StatusCode;
use payload_kind::PayloadKind;
use serde::Serialize;
use std::sync::Arc;
use swarm_access::{View, payload_usage};
use swarm_engine_api::Filters;
use swarm_planner::remove_payload_versions;
use swarm_state::{Change, Guard, State, Table};
use swarm_types::{
    ContainerSpec, Payload, PayloadObject, PayloadSpec,
    access::{GrantKind, Right},
};

pub(crate) fn list<K: PayloadKind>(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let filters = Filters::parse(request.query.get("filters"), K::FILTERS)?;

    let is_match = |object: &PayloadObject<K>| {
        view.shows_payload(K::GRANT, &object.spec)
            && filters.matches_prefix("id", &object.id.to_string())
            && filters.matches_prefix("name", &object.spec.name)
            && filters.matches_exactly("names", &object.spec.name)
            && filters.matches_labels("label", &object.spec.labels)
    };

    let mut objects: Vec<Arc<PayloadObject<K>>> =
        K::all(&view.state).filter(|o| is_match(o)).map(|o| to_api(view, o)).collect();
    objects.sort_unstable_by_key(|object| object.id);
    json(StatusCode::OK, &objects)
}

pub(crate) fn inspect<K: PayloadKind>(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &to_api::<K>(view, resolve::payload(view, &request.target)?))
}

pub(crate) fn versions<K: PayloadKind>(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &payload_usage(view, K::GRANT))
}

fn to_api<K: PayloadKind>(view: &View, object: &Arc<PayloadObject<K>>) -> Arc<PayloadObject<K>> {
    let shows_data = K::GRANT == GrantKind::Config && view.principal.rights.has(Right::Configs);
    if shows_data {
        return Arc::clone(object);
    }

    let PayloadSpec { name, labels, data: _, driver, templating } = &object.spec;
    let spec = PayloadSpec {
        name: name.clone(),
        labels: labels.clone(),
        data: Payload::default(),
        driver: driver.clone(),
        templating: templating.clone(),
    };
    Arc::new(PayloadObject { spec, ..**object })
}

#[derive(Serialize)]
struct CreateResponse<K> {
    #[serde(rename = "ID")]
    id: K,
}

pub(crate) async fn create<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    let id = admit::<CreatePayload<K>>(context, request).await?;
    json(StatusCode::CREATED, &CreateResponse { id })
}

pub(crate) async fn update<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    admit::<UpdatePayload<K>>(context, request).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn remove<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    commit(context, request, |view| {
        plan_removal::<K>(view, resolve::payload(view, &request.target)?)
    })
    .await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(in crate::api) fn plan_removal<K: PayloadKind>(
    view: &View,
    object: &Arc<PayloadObject<K>>,
) -> ApiResult<WritePlan<()>> {
    let state = &view.state;
    let mut changes = vec![Change::delete(&K::into_object(Arc::clone(object)))];
    changes.extend(remove_payload_versions(state, object.id.into()));

    // Only the owner learns whether the object is in use.
    check_ownership(view, &changes)?;
    let services = services_using(state, object.id);
    if !services.is_empty() {
        return Err(ApiError::PayloadInUse {
            kind: K::NOUN,
            name: object.spec.name.clone(),
            services,
        });
    }

    // The guard conflicts with a concurrent write that starts to use the object.
    let guards = vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))];
    Ok(WritePlan { guards, ..WritePlan::new(changes, ()) })
}

fn services_using<K: PayloadKind>(state: &State, id: K) -> Vec<String> {
    let uses = |container: &ContainerSpec| id.is_used(container);
    let services = state.services().filter(|s| {
        s.active_specs().flat_map(|stored| &stored.spec.task_template.container_spec).any(uses)
    });
    services.map(|s| s.current.spec.name.clone()).collect()
}
