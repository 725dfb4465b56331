//! The requests of a build with the engine's BuildKit.

use crate::{
    Engine, EngineRequest, EngineStream, Patience,
    response::{read_json_lines, read_upgrade},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hyper::upgrade::Upgraded;
use serde_json::{Value, json};
use std::{io, time::Duration};
use swarm_protocol::images::ImageName;
use swarm_types::deploy::BuildRequest;
use tokio::sync::mpsc;

const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
const BUILDKIT_VERSION: &str = "2";

impl Engine {
    /// Returns the connection on which BuildKit calls these gRPC methods. Waits a minute.
    pub fn open_build_session(&self, id: &str, methods: &[&str]) -> EngineRequest<Upgraded> {
        let mut request = self
            .with_patience(Patience::AtMost(SESSION_TIMEOUT))
            .post("/session")
            .upgrade("h2c")
            .header("x-docker-expose-session-uuid", id);
        for method in methods {
            request = request.header("x-docker-expose-session-grpc-method", method);
        }

        request.returns(read_upgrade)
    }

    /// Returns the progress. Has no time limit, because the engine responds only after the client
    /// has sent the whole context.
    pub fn build_image(
        &self,
        tags: &[ImageName],
        build: &BuildRequest,
        session_id: &str,
        mut context_rx: mpsc::Receiver<io::Result<Bytes>>,
    ) -> EngineRequest<EngineStream<Value>> {
        let mut request = self
            .with_patience(Patience::Unlimited)
            .post("/build")
            .query("version", BUILDKIT_VERSION)
            .query("session", session_id)
            .query("dockerfile", &build.dockerfile)
            .query("buildargs", &json!(build.args).to_string())
            .query("labels", &json!(build.labels).to_string())
            .query("target", &build.target)
            .query("networkmode", &build.network)
            .query("platform", &build.platform)
            .query("cachefrom", &json!(build.cache_from).to_string())
            .query("nocache", &build.no_cache.to_string())
            .query("pull", &build.pull.to_string());
        for tag in tags {
            request = request.query("t", &tag.to_string());
        }
        for host in &build.extra_hosts {
            request = request.query("extrahosts", host);
        }

        let chunks = stream::poll_fn(move |context| context_rx.poll_recv(context));
        request.archive(chunks.boxed()).returns(read_json_lines)
    }
}
