//! Writes and reads the file of `stack plan --out`. It holds no registry credentials, and neither
//! the value nor a digest of a secret.

use super::endpoint;
use super::files::load_options;
use super::request::{PreparedRequest, RequestFlags};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::service::environment::{open_error, process_variable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use swarm_client::paths;
use swarm_compose::{Dialect, SecretSource, read_variable};
use swarm_files::beneath::{OutputFile, read_input, read_input_text};
use swarm_types::deploy::{DeployRequest, ObjectChange, StackPlan};
use swarm_types::private_values::hide_values;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct SavedPlan {
    stack: String,
    changes: Vec<ObjectChange>,
    request: DeployRequest,
    secret_sources: BTreeMap<String, SecretSource>,
    needs_registry_auth: bool,
}

impl SavedPlan {
    pub(super) fn new(stack: &str, prepared: PreparedRequest, plan: &StackPlan) -> CliResult<Self> {
        let PreparedRequest { mut request, secret_sources } = prepared;
        for secret in &mut request.stack.secrets {
            let data = std::mem::take(&mut secret.data);
            if !data.is_empty() && !secret_sources.contains_key(&secret.name) {
                return Err(format!(
                    "a saved plan cannot hold the content of secret {}: use `file` or \
                     `environment`",
                    secret.name
                )
                .into());
            }
        }

        let needs_registry_auth = !request.registry_auth.is_empty();
        request.registry_auth.clear();
        request.base = Some(plan.base.clone());

        Ok(Self {
            stack: stack.to_owned(),
            changes: plan.changes.clone(),
            request,
            secret_sources,
            needs_registry_auth,
        })
    }

    /// Replaces the file. Only its owner can read it, because the specs hold environment variables.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let output = OutputFile::create(path)?;
        writeln!(output.file(), "{}", serde_json::to_string_pretty(self)?)?;
        output.finish()
    }

    pub(super) fn read(path: &str, stack: &str) -> CliResult<Self> {
        let text = read_input_text(path).map_err(|error| open_error(path, &error))?;
        let saved: Self = serde_json::from_str(&text)
            .map_err(|error| format!("{path} is not a file of 'stack plan --out': {error}"))?;

        if saved.stack != stack {
            return Err(
                format!("{path} is a plan for stack {}, not for {stack}", saved.stack).into()
            );
        }
        Ok(saved)
    }

    /// Reads the secrets again, and checks that the request still makes the planned changes.
    ///
    /// The manager compares the base once more when it accepts the request.
    pub(super) async fn into_request(
        self,
        flags: &RequestFlags,
        cli: &Cli,
    ) -> CliResult<DeployRequest> {
        let Self { stack, mut changes, mut request, secret_sources, needs_registry_auth } = self;
        for secret in &mut request.stack.secrets {
            if let Some(source) = secret_sources.get(&secret.name) {
                secret.data = read_secret(source)
                    .map_err(|error| error.context(&format!("secret {}", secret.name)))?
                    .into();
            }
        }

        request.registry_auth = flags.read_credentials(&request.stack, cli)?.into_headers();
        if needs_registry_auth && request.registry_auth.is_empty() {
            return Err(
                "the plan was made with registry credentials: log in, and add --with-registry-auth"
                    .into(),
            );
        }

        let base = request.base.take();
        let mut current: StackPlan =
            endpoint::post(&paths::plan_stack(&stack), &request, cli).await?;
        if base != Some(current.base) {
            return Err(format!(
                "stack {stack} has changed since the plan was made: run 'swarm stack plan' again"
            )
            .into());
        }
        CliError::join(current.errors.into_iter().map(CliError::new).collect())?;

        // Only one of the plans may show values. The base and the saved request already fix them.
        hide_values(&mut changes);
        hide_values(&mut current.changes);
        if let Some(change) = find_unmatched(&current.changes, &changes)
            .or_else(|| find_unmatched(&changes, &current.changes))
        {
            return Err(format!(
                "{} {} differs from the plan: run 'swarm stack plan' again",
                change.kind, change.name
            )
            .into());
        }

        Ok(DeployRequest { base, ..request })
    }
}

fn read_secret(source: &SecretSource) -> CliResult<Vec<u8>> {
    Ok(match source {
        SecretSource::File(path) => {
            read_input(path).map_err(|error| open_error(&path.to_string_lossy(), &error))?
        }
        SecretSource::DotEnv { name, dir } => {
            let value = read_variable(name, dir, &load_options(Dialect::Compose))
                .map_err(|error| error.to_string())?;
            value
                .ok_or_else(|| {
                    format!(
                        "variable {name:?} is set neither in the shell nor in {}/.env",
                        dir.display()
                    )
                })?
                .into_bytes()
        }
        SecretSource::Variable(name) => process_variable(name)
            .ok_or_else(|| format!("environment variable {name:?} is not set"))?
            .into_bytes(),
    })
}

/// Ignores the effects, because they count the tasks of the moment.
fn find_unmatched<'a>(
    changes: &'a [ObjectChange],
    others: &[ObjectChange],
) -> Option<&'a ObjectChange> {
    changes.iter().find(|change| {
        !others.iter().any(|other| {
            (other.kind, &other.name, other.action, &other.fields)
                == (change.kind, &change.name, change.action, &change.fields)
        })
    })
}
