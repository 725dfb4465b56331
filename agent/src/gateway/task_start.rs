//! Gives the container of a task its secrets and configs when a client starts or restarts it.

use super::reply::parse_success;
use super::{Gateway, Target, reply::Body, route::started_container, status::ApiError};
use crate::{chain, task_labels::LABEL_TASK_ID};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::Value;
use swarm_types::TaskId;

impl Gateway {
    /// `POST /containers/{name}/start` and `restart`
    pub(super) async fn start_container(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let Some(files) = self.task_files.clone().filter(|files| files.is_used()) else {
            return self.forward_to_engine(request, target).await;
        };
        // The start itself reports a missing container.
        let inspection = self.inspect_at_engine(started_container(&target.path).unwrap_or_default()).await?;
        let inspected: Value = parse_success(&inspection).unwrap_or_default();
        let task = inspected["Config"]["Labels"][LABEL_TASK_ID].as_str().and_then(|id| TaskId::parse(id).ok());
        let Some(task) = task else { return self.forward_to_engine(request, target).await };
        let (gateway, target) = (self.clone(), target.clone());
        // The files must be concealed again even if the client disconnects.
        let start = tokio::spawn(async move { files.reveal_during(task, gateway.forward_to_engine(request, &target)).await });
        let started = start.await.map_err(|error| chain(&error)).and_then(|started| started.map_err(|error| chain(&error)));
        started.map_err(|message| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message))?
    }
}
