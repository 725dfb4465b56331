//! Sends requests to the endpoints of a stack, which Docker Swarm does not have.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::stack_path;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_client::ClientError;

/// dockerd's response to an unknown path.
const UNKNOWN_PATH: &str = "page not found";

/// `endpoint` is the last part of the path, with the query.
pub(super) async fn post<T: DeserializeOwned>(stack: &str, endpoint: &str, body: &impl Serialize, cli: &Cli) -> CliResult<T> {
    cli.api.client().post(&format!("{}/{endpoint}", stack_path(stack))).unversioned().json(body).fetch().await.map_err(explain)
}

fn explain(error: ClientError) -> CliError {
    match error {
        ClientError::Api(error) if error.message == UNKNOWN_PATH => {
            "this command needs swarm-agent, but the daemon is a Docker engine: check DOCKER_HOST, or use \"docker stack\" for Docker Swarm"
                .into()
        }
        error => error.into(),
    }
}
