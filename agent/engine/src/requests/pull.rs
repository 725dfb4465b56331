//! The requests that the engine passes on to a registry.

use crate::{
    Engine, EngineError, EngineFuture, EngineRequest, EngineStream,
    patience::REQUEST_TIMEOUT,
    response::{EngineResponse, read_json, read_lines},
};
use futures_util::TryStreamExt as _;
use serde_json::Value;
use std::time::Duration;
use swarm_protocol::images::ImageName;
use swarm_types::{RegistryAuth, distribution::Distribution};
use tokio::time::timeout;

/// A longer line of progress fails the pull.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A pull that has begun. Dropping it cancels the pull.
pub struct PullProgress(EngineStream<String>);

impl Engine {
    /// Asks the registry, and never the engine's cache. `auth` is the value of `X-Registry-Auth`.
    pub fn inspect_distribution(
        &self,
        name: &ImageName,
        auth: Option<&[u8]>,
    ) -> EngineRequest<Distribution> {
        self.get(&format!("/distribution/{name}/json")).registry_auth(auth).returns(read_json)
    }

    /// [`EngineRequest::complete`] waits for the result.
    pub fn pull_image(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
    ) -> EngineRequest<PullProgress> {
        self.post("/images/create")
            .query("fromImage", image)
            .registry_auth(auth.map(|auth| auth.header().as_bytes()))
            .returns(read_progress)
    }
}

fn read_progress(response: EngineResponse) -> EngineFuture<PullProgress> {
    Box::pin(async move { read_lines(response, LINE_BYTES_MAX).await.map(PullProgress) })
}

impl EngineRequest<PullProgress> {
    /// Fails with [`EngineError::Stalled`] if the download is silent for `idle_timeout`.
    pub fn complete(self, idle_timeout: Duration) -> EngineFuture<()> {
        Box::pin(async move {
            let stalled = |_| EngineError::Stalled(idle_timeout);
            let PullProgress(mut lines) = timeout(idle_timeout, self).await.map_err(stalled)??;

            let mut time_limit = idle_timeout;
            while let Some(line) =
                timeout(time_limit, lines.try_next()).await.map_err(stalled)??
            {
                let line: Value = serde_json::from_str(&line).unwrap_or_default();
                if let Some(error) = error_in_progress(&line) {
                    return Err(EngineError::Failed(error.to_owned()));
                }

                // An engine is silent while it unpacks a layer, however long its disk needs.
                match line["status"].as_str() {
                    Some("Extracting") => time_limit = REQUEST_TIMEOUT,
                    Some("Pull complete") => time_limit = idle_timeout,
                    _ => {}
                }
            }
            Ok(())
        })
    }
}

/// The engine responds with 200 before it knows the result, and reports a failure as progress.
pub(super) fn error_in_progress(line: &Value) -> Option<&str> {
    line["errorDetail"]["message"].as_str().or(line["error"].as_str())
}
