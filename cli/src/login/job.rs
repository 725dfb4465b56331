//! Finds the ID token of a CI job.

use super::cluster::{new_client, split_port};
use crate::error::CliResult;
use crate::wait::within;
use std::time::Duration;
use swarm_client::{Environment, TlsMaterial};
use swarm_engine_api::percent_encode;

/// GitLab puts the token into a variable that the job names.
const TOKEN_VARIABLE: &str = "SWARM_ID_TOKEN";
/// GitHub and Forgejo issue a token on request.
const URL_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
const BEARER_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(serde::Deserialize)]
struct TokenResponse {
    value: String,
}

/// Returns `None` outside of a job. A job without a token fails instead of waiting for a browser.
pub(super) async fn find_token(
    environment: &Environment,
    audience: &str,
) -> CliResult<Option<String>> {
    if let Some(token) = environment.get(TOKEN_VARIABLE) {
        return Ok(Some(token.trim().to_owned()));
    }
    if let Some(url) = environment.get(URL_VARIABLE)
        && let Some(bearer) = environment.get(BEARER_VARIABLE)
    {
        let token = request_token(url, bearer, audience).await;
        return token.map(Some).map_err(|error| error.context("could not get the job's token"));
    }

    // Forgejo also sets the variables of GitHub.
    let is_set = |name| environment.get(name).is_some();
    let advice = if is_set("FORGEJO_ACTIONS") {
        "add `enable-openid-connect: true` to the workflow".to_owned()
    } else if is_set("GITHUB_ACTIONS") {
        "add `id-token: write` to its `permissions`".to_owned()
    } else if is_set("GITLAB_CI") {
        format!("add `id_tokens: {{{TOKEN_VARIABLE}: {{aud: \"{audience}\"}}}}` to it")
    } else {
        return Ok(None);
    };
    Err(format!("this job has no ID token; {advice}").into())
}

async fn request_token(url: &str, bearer: &str, audience: &str) -> CliResult<String> {
    let invalid = || format!("{URL_VARIABLE} is no URL");
    let (rest, default_port, tls) = match url.split_once("://") {
        Some(("https", rest)) => (rest, 443, Some(TlsMaterial::default())),
        Some(("http", rest)) => (rest, 80, None),
        _ => return Err(invalid().into()),
    };
    let (address, path) = rest.split_once('/').ok_or_else(invalid)?;
    let (host, port) = split_port(address, default_port).ok_or_else(invalid)?;

    let separator = if path.contains('?') { '&' } else { '?' };
    let request = new_client(host, port, tls)
        .get(&format!("/{path}{separator}audience={}", percent_encode(audience)))
        .header("Authorization", &format!("Bearer {bearer}"))
        .unversioned();

    let TokenResponse { value } = within(REQUEST_TIMEOUT, request.fetch()).await?;
    Ok(value)
}
