//! Lists the routes of the reverse proxy.

use crate::api::{
    Context,
    request::ApiRequest,
    status::{ApiResult, json},
};
use http::StatusCode;
use swarm_state::State;

pub(crate) fn list(_: &Context, _: &ApiRequest, state: &State) -> ApiResult {
    json(StatusCode::OK, &crate::proxy::list_routes(state, crate::now()))
}
