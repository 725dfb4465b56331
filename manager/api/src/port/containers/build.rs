//! Passes the build of an image to the agent of this manager. A build runs commands on that host,
//! so it needs an admin of the cluster.

use super::node_request::{new_request, to_client};
use crate::{node_access::connect_own_node, port::request::PortRequest, serve};
use axum::body::Body;
use http::Method;
use swarm_admission::{node_request::send, status::ApiResult};
use swarm_types::{access::AuditRecord, deploy::BUILD_PATH};

pub(in crate::port) async fn build_image(mut call: PortRequest) -> ApiResult {
    let body = Body::from_stream(std::mem::take(call.http.body_mut()).into_data_stream());
    let request = new_request(&call, Method::POST, BUILD_PATH, &["images"], body)?;
    let stream = connect_own_node(&call.context, &call.view).await?;

    // A request without tags only asks whether the client may build.
    let record = AuditRecord { object: call.query.get("images").to_owned(), ..call.new_record() };
    if !record.object.is_empty() {
        serve::record(&call.context, record).await?;
    }

    send(stream, request).await.map(to_client)
}
