//! Sends requests to the endpoints of a stack, which Docker Swarm does not have.

use crate::cli::{Cli, explain_missing_endpoint};
use crate::error::CliResult;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) async fn post<T: DeserializeOwned>(
    path: &str,
    body: &impl Serialize,
    cli: &Cli,
) -> CliResult<T> {
    cli.api
        .client()
        .post(path)
        .unversioned()
        .json(body)
        .fetch()
        .await
        .map_err(explain_missing_endpoint)
}
