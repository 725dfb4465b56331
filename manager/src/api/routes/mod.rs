//! Lists the routes of the reverse proxy.

pub(super) mod admission;
pub(super) mod import;
pub(super) mod zones;

use crate::api::{
    Context,
    request::ApiRequest,
    status::{ApiResult, json},
};
use http::StatusCode;
use swarm_access::View;

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    json(StatusCode::OK, &crate::routes::visible_routes(view, crate::now()))
}
