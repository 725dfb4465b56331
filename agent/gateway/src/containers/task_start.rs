//! Gives the container of a task its secrets and configs when a client starts or restarts it.

use super::ContainerApi;
use crate::backends::engine::PassThrough as _;
use crate::http::{lookup::read_lookup, reply::Body, status::ApiError, target::Target};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use swarm_host::task_labels::LABEL_TASK_ID;
use swarm_tasks::selinux::ContainerLabels;
use swarm_types::{TaskId, error_chain::chain};

impl ContainerApi {
    pub(crate) async fn start(
        &self,
        request: Request<Incoming>,
        target: &Target,
        name: &str,
    ) -> Result<Response<Body>, ApiError> {
        let Some(files) = self.task_files.clone().filter(|files| files.is_used()) else {
            return self.engine.forward(request, target).await;
        };

        // The start itself reports a missing container.
        let inspection = self.engine.inspect_container(name).response().await?;
        let inspected = read_lookup(&inspection).into_result()?.unwrap_or_default();
        let task = inspected["Config"]["Labels"][LABEL_TASK_ID]
            .as_str()
            .and_then(|id| TaskId::parse(id).ok());
        let Some(task) = task else { return self.engine.forward(request, target).await };

        let labels = ContainerLabels::new(
            inspected["MountLabel"].as_str(),
            inspected["ProcessLabel"].as_str(),
        );
        let engine = self.engine.clone();
        let target = target.clone();
        // The files must be concealed again even if the client disconnects.
        let start = tokio::spawn(async move {
            files.reveal_during(task, labels, engine.forward(request, &target)).await
        });

        let started = start
            .await
            .map_err(|error| chain(&error))
            .and_then(|started| started.map_err(|error| chain(&error)));
        started.map_err(|message| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message))?
    }
}
