//! The requests that the engine passes on to a registry.

use super::pull_watch::{Phase, follow_pull};
use crate::{
    Engine, EngineFuture, EngineRequest, EngineStream,
    response::{EngineResponse, read_json, read_lines},
};
use futures_util::{StreamExt as _, TryFutureExt as _};
use serde_json::Value;
use std::time::Duration;
use swarm_protocol::images::ImageName;
use swarm_types::{RegistryAuth, distribution::Distribution};
use tokio::time::timeout;

/// A longer line of progress fails the pull.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The time for a registry to show that it is not the reason for a silent pull.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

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

    /// [`Self::complete_pull`] waits for the result.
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

    /// Fails with [`EngineError::Stalled`](crate::EngineError::Stalled) if the registry does not
    /// respond within `response_timeout`, or the download hangs. Waits up to an hour for a download
    /// slot.
    pub fn complete_pull(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
        response_timeout: Duration,
    ) -> EngineFuture<()> {
        let request = self.pull_image(image, auth).into_future();
        let lines = request.map_ok(|PullProgress(lines)| lines).try_flatten_stream().boxed();

        let engine = self.clone();
        let name = ImageName::parse(image);
        let auth = auth.map(|auth| auth.header().as_bytes().to_vec());
        Box::pin(async move {
            let may_hide_queue = |phase| {
                engine.may_hide_queue(phase, name.as_ref(), auth.as_deref(), response_timeout)
            };
            follow_pull(lines, response_timeout, may_hide_queue).await
        })
    }

    /// Whether a silent pull may wait for a download slot.
    async fn may_hide_queue(
        &self,
        phase: Phase,
        name: Option<&ImageName>,
        auth: Option<&[u8]>,
        response_timeout: Duration,
    ) -> bool {
        // An engine that fails to name its store may have either.
        let is_classic = self.image_store().await.is_ok_and(|store| !store.is_containerd);
        if is_classic {
            return false;
        }
        if phase != Phase::Resolving {
            return true;
        }

        // The pull needs a slot for the manifest, and this request needs none.
        let Some(name) = name else { return false };
        let lookup = self.inspect_distribution(name, auth);
        matches!(timeout(response_timeout.min(PROBE_TIMEOUT), lookup).await, Ok(Ok(_)))
    }
}

fn read_progress(response: EngineResponse) -> EngineFuture<PullProgress> {
    Box::pin(async move { read_lines(response, LINE_BYTES_MAX).await.map(PullProgress) })
}

/// The engine responds with 200 before it knows the result, and reports a failure as progress.
pub(super) fn error_in_progress(line: &Value) -> Option<&str> {
    line["errorDetail"]["message"].as_str().or(line["error"].as_str())
}
