//! Handles the endpoints for secrets and configs. No response contains a secret's data.

use crate::api::{
    ApiError, Context,
    admission::{
        admit,
        payload::{CreatePayload, UpdatePayload},
    },
    commit::{WritePlan, commit, require_cluster},
    payload_kind::PayloadKind,
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json},
};
use http::StatusCode;
use serde::Serialize;
use std::sync::Arc;
use swarm_engine_api::Filters;
use swarm_state::{Change, Guard, State, Table};
use swarm_types::{Actor, ContainerSpec, PayloadObject};

pub(crate) fn list<K: PayloadKind>(_: &Context, request: &ApiRequest, state: &State) -> ApiResult {
    require_cluster(state)?;
    let filters = Filters::parse(request.query.get("filters"), K::FILTERS)?;
    let is_match = |object: &PayloadObject<K>| {
        filters.matches_prefix("id", &object.id.to_string())
            && filters.matches_prefix("name", &object.spec.name)
            && filters.matches_exactly("names", &object.spec.name)
            && filters.matches_labels("label", &object.spec.labels)
    };
    let mut objects: Vec<Arc<PayloadObject<K>>> = K::all(state).filter(|o| is_match(o)).map(K::to_api).collect();
    objects.sort_unstable_by_key(|object| object.id);
    json(StatusCode::OK, &objects)
}

pub(crate) fn inspect<K: PayloadKind>(_: &Context, request: &ApiRequest, state: &State) -> ApiResult {
    require_cluster(state)?;
    json(StatusCode::OK, &K::to_api(resolve::payload(state, &request.target)?))
}

#[derive(Serialize)]
struct CreateResponse<K> {
    #[serde(rename = "ID")]
    id: K,
}

pub(crate) async fn create<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    json(StatusCode::CREATED, &CreateResponse { id: admit::<CreatePayload<K>>(context, request).await? })
}

pub(crate) async fn update<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    admit::<UpdatePayload<K>>(context, request).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn remove<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |state: &State| {
        let object: &Arc<PayloadObject<K>> = resolve::payload(state, &request.target)?;
        let services = services_using(state, object.id);
        if !services.is_empty() {
            return Err(ApiError::PayloadInUse { kind: K::NOUN, name: object.spec.name.clone(), services });
        }
        // The guard conflicts with a concurrent write that starts to use the object.
        let guards = vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))];
        let changes = vec![Change::delete(&K::into_object(Arc::clone(object)))];
        Ok(WritePlan { by: Actor::Operator, guards, changes, output: () })
    };
    commit(&context.store, plan_write).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

fn services_using<K: PayloadKind>(state: &State, id: K) -> Vec<String> {
    let uses = |container: &ContainerSpec| id.is_used(container);
    let services = state.services().filter(|s| s.current.spec.task_template.container_spec.as_ref().is_some_and(uses));
    services.map(|s| s.current.spec.name.clone()).collect()
}
