//! `service update` merges the flags into the stored spec, and `service promote` continues an
//! update after its canary.

use super::environment::process_variable;
use super::flags::{UpdateFlags, WaitFlags};
use super::payloads::{self, ReferenceChanges};
use super::progress::WaitGoal;
use super::{credentials, pin, progress, rollback, spec};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::json_patch;
use crate::output::{print_line, warn};
use crate::query::escape;
use crate::quorum::QuorumFlag;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_client::paths;
use swarm_engine_api::decode_value;
use swarm_types::{
    RegistryAuth, ServiceId, ServiceSpec, Version, access::stack_of, distribution::keep_pin,
};

/// The fields of a service that an update needs. Writes fail if the service changed after it was
/// read.
#[derive(Debug, Deserialize)]
pub(crate) struct StoredService {
    #[serde(rename = "ID")]
    id: ServiceId,
    #[serde(rename = "Version")]
    version: Version,
    /// The daemon's JSON, including fields that the CLI does not know.
    #[serde(rename = "Spec")]
    raw: Value,
}

#[derive(Deserialize)]
struct UpdateResponse {
    #[serde(rename = "Warnings", default)]
    warnings: Option<Vec<String>>,
}

impl StoredService {
    /// Reads a service by name or id.
    pub(crate) async fn read(service: &str, cli: &Cli) -> CliResult<Self> {
        cli.api.get(&format!("/services/{}", escape(service))).await
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    pub(crate) fn spec(&self) -> CliResult<ServiceSpec> {
        decode_value(self.raw.clone())
            .map_err(|e| CliError::new(format!("cannot read the service's spec: {e}")))
    }

    /// Applies the difference between `before` and `after` to the stored spec. Returns the daemon's
    /// warnings.
    pub(super) async fn store(
        self,
        before: &ServiceSpec,
        after: &ServiceSpec,
        quorum: QuorumFlag,
        auth: Option<&RegistryAuth>,
        cli: &Cli,
    ) -> CliResult<Vec<String>> {
        let patched = json_patch::apply_changes(self.raw.clone(), before, after)?;
        self.replace(&patched, quorum, auth, cli).await
    }

    /// Replaces the whole spec. Returns the daemon's warnings.
    pub(crate) async fn replace(
        &self,
        spec: &impl Serialize,
        quorum: QuorumFlag,
        auth: Option<&RegistryAuth>,
        cli: &Cli,
    ) -> CliResult<Vec<String>> {
        let path = format!(
            "/services/{}/update?registryAuthFrom=spec&version={}",
            self.id, self.version.index
        );
        let updated: UpdateResponse =
            cli.api.post_with_auth(&quorum.add_to(&path), spec, auth).await?;
        Ok(updated.warnings.unwrap_or_default())
    }

    /// Restores the previous spec. Returns the daemon's warnings.
    pub(super) async fn roll_back(self, quorum: QuorumFlag, cli: &Cli) -> CliResult<Vec<String>> {
        let path = format!(
            "/services/{}/update?rollback=previous&version={}",
            self.id, self.version.index
        );
        let updated: UpdateResponse = cli.api.post(&quorum.add_to(&path), &self.raw).await?;
        Ok(updated.warnings.unwrap_or_default())
    }
}

pub(super) async fn update(flags: &UpdateFlags, service: &str, cli: &Cli) -> CliResult {
    if flags.rollback == Some(true) {
        if flags.conflicts_with_rollback() {
            return Err("other flags may not be combined with --rollback".into());
        }
        return rollback::rollback(flags.service.wait, flags.quorum, service, cli).await;
    }

    let stored = StoredService::read(service, cli).await?;
    let before = stored.spec()?;
    let mut after = before.clone();
    spec::merge(flags, &mut after, &process_variable)?;
    spec::merge_networks(flags, &mut after, cli).await?;

    let container = after.task_template.container_spec.get_or_insert_default();
    let secrets = ReferenceChanges { add: &flags.secret_add, remove: &flags.secret_rm };
    let configs = ReferenceChanges { add: &flags.config_add, remove: &flags.config_rm };
    payloads::secrets(secrets, container, cli).await?;
    payloads::configs(configs, container, cli).await?;
    payloads::credential(flags.container.credential_spec.as_ref(), container, cli).await?;

    let auth = match flags.service.with_registry_auth {
        Some(true) => credentials::for_image(&container.image, cli)?,
        _ => None,
    };
    let warning = if flags.image.is_some() {
        let resolve = !flags.service.no_resolve_image.unwrap_or_default();
        let access = pin::RegistryAccess { auth: auth.as_ref(), stack: stack_of(&before.labels) };
        let failure = pin::pin(&mut after.task_template, resolve, access, cli).await;
        failure.map(|failure| {
            keep_pin(&before.task_template, &mut after.task_template).unwrap_or(failure.warning)
        })
    } else {
        None
    };

    let daemon_warnings = stored.store(&before, &after, flags.quorum, auth.as_ref(), cli).await?;
    for warning in daemon_warnings.into_iter().chain(warning) {
        warn(&warning);
    }
    print_line(service)?;

    progress::wait_for(WaitGoal::Verdict, service, flags.service.wait, cli).await
}

pub(super) async fn promote(
    wait: WaitFlags,
    quorum: QuorumFlag,
    service: &str,
    cli: &Cli,
) -> CliResult {
    cli.api.post_empty(&quorum.add_to(&paths::promote_canary(service)), None::<&()>).await?;
    print_line(service)?;
    progress::wait_for(WaitGoal::Verdict, service, wait, cli).await
}
