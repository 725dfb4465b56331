//! Lists the routes of the reverse proxy.

use crate::api::{
    Context,
    request::ApiRequest,
    status::{ApiResult, json},
};
use http::StatusCode;
use swarm_access::View;
use swarm_types::routes::RouteList;

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    json(StatusCode::OK, &visible_routes(view))
}

pub(in crate::api) fn visible_routes(view: &View) -> RouteList {
    let mut list = crate::proxy::list_routes_for(&view.state, crate::now(), &|labels| view.covers(labels));
    list.routes.retain(|route| {
        view.state.service_named(&route.service).map_or(view.principal.rights.cluster, |service| view.shows_service(service))
    });
    list
}
