//! Lists the routes of the reverse proxy.

pub(crate) mod import;
pub(crate) mod zones;

use crate::Context;
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    request::ApiRequest,
    status::{ApiResult, json},
};

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    json(StatusCode::OK, &swarm_routes::visible_routes(view, crate::now()))
}
