//! Serves the list, the export and the import of volumes on the API port.

use crate::{
    port::request::PortRequest,
    volume_archives::{self, ArchiveRequest},
    volumes::list::list_as_engine,
};
use swarm_admission::status::ApiResult;

pub(in crate::port) async fn list(
    PortRequest { context, view, query, .. }: PortRequest,
) -> ApiResult {
    list_as_engine(&context, &view, query.get("filters")).await
}

pub(in crate::port) async fn export(call: PortRequest) -> ApiResult {
    volume_archives::export(archive_request(call)).await
}

pub(in crate::port) async fn import(mut call: PortRequest) -> ApiResult {
    let body = std::mem::take(call.http.body_mut());
    volume_archives::import(archive_request(call), body).await
}

fn archive_request(
    PortRequest { context, view, subject, caller, target, query, .. }: PortRequest,
) -> ArchiveRequest {
    ArchiveRequest { context, view, subject, caller, volume: target, query }
}
