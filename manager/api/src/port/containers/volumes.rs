//! Serves the list of volumes on the API port.

use crate::{port::request::PortRequest, volumes::list::list_as_engine};
use swarm_admission::status::ApiResult;

pub(in crate::port) async fn list(
    PortRequest { context, view, query, .. }: PortRequest,
) -> ApiResult {
    list_as_engine(&context, &view, query.get("filters")).await
}
