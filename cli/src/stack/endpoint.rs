//! Sends requests to the endpoints of a stack, which Docker Swarm does not have.

use crate::cli::{Cli, explain_missing_endpoint};
use crate::error::CliResult;
use crate::query::stack_path;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// `endpoint` is the last part of the path, with the query.
pub(super) async fn post<T: DeserializeOwned>(stack: &str, endpoint: &str, body: &impl Serialize, cli: &Cli) -> CliResult<T> {
    cli.api
        .client()
        .post(&format!("{}/{endpoint}", stack_path(stack)))
        .unversioned()
        .json(body)
        .fetch()
        .await
        .map_err(explain_missing_endpoint)
}
