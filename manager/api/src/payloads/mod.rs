//! Handles the endpoints for secrets and configs. No response contains a secret's data.

use crate::Context;
use http::StatusCode;
use serde::Serialize;
use std::sync::Arc;
use swarm_access::{View, payload_usage};
use swarm_admission::{
    commit::{commit, require_cluster},
    payload_kind::PayloadKind,
    payloads::{CreatePayload, UpdatePayload, plan_removal},
    pipeline::admit,
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json},
};
use swarm_engine_api::Filters;
use swarm_types::{
    Payload, PayloadObject, PayloadSpec,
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
    let id = admit::<CreatePayload<K>>(&context.committer, request).await?;
    json(StatusCode::CREATED, &CreateResponse { id })
}

pub(crate) async fn update<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    admit::<UpdatePayload<K>>(&context.committer, request).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn remove<K: PayloadKind>(context: &Context, request: &ApiRequest) -> ApiResult {
    commit(&context.committer, request, |view| {
        plan_removal::<K>(view, resolve::payload(view, &request.target)?)
    })
    .await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
