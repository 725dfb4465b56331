//! Turns a stored login into credentials. A helper speaks the protocol of Docker's credential
//! helpers.
//!
//! Invariant: the token of a helper never enters the log, so its renewal writes nothing.

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use serde::Deserialize;
use std::{
    collections::HashMap,
    io,
    process::{Output, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_types::{
    RegistryAuth, limits::truncate_status_text, registry_attempts::RegistryCredentials,
    server_address,
};
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    time::{Instant, timeout},
};

/// A login runs the helper and then asks the registry, both within the timeout of a request.
const HELPER_TIMEOUT: Duration = Duration::from_secs(8);
/// The pulls of one deployment share a run of the helper. Tokens last far longer.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, thiserror::Error)]
#[error("the credential helper docker-credential-{helper} failed on a manager: {reason}")]
pub struct HelperError {
    helper: String,
    reason: String,
}

type HelperResult = Result<Arc<RegistryAuth>, HelperError>;
type HelperRun = (Instant, Shared<BoxFuture<'static, HelperResult>>);

/// The recent runs, by registry and helper.
#[derive(Default)]
pub struct CredentialHelpers(Mutex<HashMap<(String, String), HelperRun>>);

impl CredentialHelpers {
    /// Returns a future for each of the candidates, which replaces the placeholder of a stored
    /// login with the result of its helper. No helper runs before its future is polled.
    pub fn resolve<'a>(
        &'a self,
        registry: &'a str,
        candidates: Vec<RegistryCredentials>,
    ) -> Vec<BoxFuture<'a, RegistryCredentials>> {
        candidates
            .into_iter()
            .map(|candidate| self.resolve_one(registry, candidate).boxed())
            .collect()
    }

    async fn resolve_one(
        &self,
        registry: &str,
        candidate: RegistryCredentials,
    ) -> RegistryCredentials {
        match &candidate.auth {
            Ok(stored) if candidate.source.is_stored_login() => {
                let auth = self.credentials(registry, stored).await;
                RegistryCredentials { auth: auth.map_err(|error| error.to_string()), ..candidate }
            }
            _ => candidate,
        }
    }

    /// Like [`current_credentials`], and shares a recent result.
    async fn credentials(&self, registry: &str, auth: &Arc<RegistryAuth>) -> HelperResult {
        let Some(helper) = auth.helper() else { return Ok(Arc::clone(auth)) };

        let run = {
            let mut runs = self.0.lock().expect("the lock is not poisoned");
            runs.retain(|_, (started_at, _)| started_at.elapsed() < RESULT_LIFETIME);

            let start = || {
                let registry = registry.to_owned();
                let auth = Arc::clone(auth);
                let run = async move { current_credentials(&registry, &auth).await };
                (Instant::now(), run.boxed().shared())
            };
            let (_, run) = runs.entry((registry.to_owned(), helper)).or_insert_with(start);
            run.clone()
        };

        run.await
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// Runs the helper that `auth` names, which must come from a stored login. Dropping the future
/// kills the helper.
pub async fn current_credentials(registry: &str, auth: &Arc<RegistryAuth>) -> HelperResult {
    let Some(helper) = auth.helper() else { return Ok(Arc::clone(auth)) };

    let mut reason = match timeout(HELPER_TIMEOUT, run_helper(&helper, registry)).await {
        Err(_) => format!("no response within {} s", HELPER_TIMEOUT.as_secs()),
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(output)) => match serde_json::from_slice::<HelperResponse>(&output.stdout) {
            Ok(HelperResponse { username, secret }) if output.status.success() => {
                return Ok(Arc::new(RegistryAuth::of_password(registry, &username, &secret)));
            }
            // The protocol puts the error on the standard output. Any other text there may hold a
            // secret.
            Err(_) if !output.status.success() => {
                format!("{}: {}", output.status, String::from_utf8_lossy(&output.stdout).trim())
            }
            _ => "its response is invalid".to_owned(),
        },
    };

    truncate_status_text(&mut reason);
    Err(HelperError { helper, reason: reason.replace(char::is_control, " ") })
}

async fn run_helper(helper: &str, registry: &str) -> io::Result<Output> {
    let mut command = Command::new(format!("docker-credential-{helper}"));
    let mut child = command
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;

    let written = child
        .stdin
        .take()
        .expect("the input is piped")
        .write_all(server_address(registry).as_bytes())
        .await;
    match written {
        // A helper for one registry need not read its input.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => child.wait_with_output().await,
    }
}
