//! Serves `/version`, from which clients such as docker-py take the version of all their requests.

use super::HostApi;
use crate::{
    backends::engine::PassThrough as _,
    containers::edit_json,
    http::{
        reply::{Body, relay},
        status::ApiError,
        target::Target,
    },
};
use bytes::Bytes;
use http::{Method, Response};
use swarm_engine_api::limit_offer;

impl HostApi {
    pub(crate) async fn version(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        let mut response = self.engine.fetch(Method::GET, target, Bytes::new()).await?;

        response.body = edit_json(&response.body, limit_offer).into();
        Ok(relay(response))
    }
}
