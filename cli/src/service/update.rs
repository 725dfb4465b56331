//! `service update`: merges the flags into the stored spec and waits for convergence unless detached.

use super::environment::own_variable;
use super::flags::UpdateFlags;
use super::payloads::{self, Change};
use super::{credentials, pin, progress, rollback, spec};
use crate::cli::Session;
use crate::error::{Failure, Outcome};
use crate::json_patch;
use crate::lenient_json;
use crate::output::{print_line, warn};
use crate::query::escape;
use serde::Deserialize;
use serde_json::Value;
use swarm_types::{RegistryAuth, ServiceId, ServiceSpec, Version};

/// The fields of a service that an update needs. Writes fail if the service changed after it was read.
#[derive(Debug, Deserialize)]
pub(crate) struct Stored {
    #[serde(rename = "ID")]
    id: ServiceId,
    #[serde(rename = "Version")]
    version: Version,
    /// The daemon's JSON, including fields that the CLI does not know.
    #[serde(rename = "Spec")]
    raw: Value,
}

#[derive(Deserialize)]
struct Updated {
    #[serde(rename = "Warnings", default)]
    warnings: Option<Vec<String>>,
}

impl Stored {
    /// Reads a service by name or id.
    pub(crate) async fn read(service: &str, session: &Session) -> Outcome<Self> {
        session.api.get(&format!("/services/{}", escape(service))).await
    }

    pub(crate) fn spec(&self) -> Outcome<ServiceSpec> {
        lenient_json::read(self.raw.clone()).map_err(|e| Failure::new(format!("cannot read the service's spec: {e}")))
    }

    /// Applies the difference between `before` and `after` to the stored spec. Returns the daemon's warnings.
    pub(super) async fn store(
        self,
        before: &ServiceSpec,
        after: &ServiceSpec,
        auth: Option<&RegistryAuth>,
        session: &Session,
    ) -> Outcome<Vec<String>> {
        let spec = json_patch::changed(self.raw, before, after)?;
        let path = format!("/services/{}/update?registryAuthFrom=spec&version={}", self.id, self.version.index);
        let updated: Updated = session.api.post_with(&path, &spec, auth).await?;
        Ok(updated.warnings.unwrap_or_default())
    }

    /// Replaces the whole spec. Returns the daemon's warnings.
    pub(crate) async fn replace(self, spec: &ServiceSpec, auth: Option<&RegistryAuth>, session: &Session) -> Outcome<Vec<String>> {
        let path = format!("/services/{}/update?registryAuthFrom=spec&version={}", self.id, self.version.index);
        let updated: Updated = session.api.post_with(&path, spec, auth).await?;
        Ok(updated.warnings.unwrap_or_default())
    }

    /// Restores the previous spec. Returns the daemon's warnings.
    pub(super) async fn roll_back(self, session: &Session) -> Outcome<Vec<String>> {
        let path = format!("/services/{}/update?rollback=previous&version={}", self.id, self.version.index);
        let updated: Updated = session.api.post(&path, &self.raw).await?;
        Ok(updated.warnings.unwrap_or_default())
    }
}

pub(super) async fn update(flags: &UpdateFlags, service: &str, session: &Session) -> Outcome {
    if flags.rollback == Some(true) {
        if flags.has_others_than_rollback() {
            return Err("other flags may not be combined with --rollback".into());
        }
        return rollback::rollback(flags.service.wait, service, session).await;
    }
    let stored = Stored::read(service, session).await?;
    let before = stored.spec()?;
    let mut after = before.clone();
    spec::merge(flags, &mut after, &own_variable)?;
    spec::merge_networks(flags, &mut after, session).await?;
    let container = after.task_template.container_spec.get_or_insert_default();
    payloads::secrets(Change { add: &flags.secret_add, remove: &flags.secret_rm }, container, session).await?;
    payloads::configs(Change { add: &flags.config_add, remove: &flags.config_rm }, container, session).await?;
    payloads::credential(flags.container.credential_spec.as_ref(), container, session).await?;
    let auth = match flags.service.with_registry_auth {
        Some(true) => credentials::of_image(&container.image, session)?,
        _ => None,
    };
    let warning = if flags.image.is_some() {
        let resolve = !flags.service.no_resolve_image.unwrap_or_default();
        pin::pin(&mut after.task_template, resolve, auth.as_ref(), session).await
    } else {
        None
    };
    for warning in stored.store(&before, &after, auth.as_ref(), session).await?.into_iter().chain(warning) {
        warn(&warning);
    }
    print_line(service)?;
    let wait = flags.service.wait;
    if wait.detach.detach.unwrap_or_default() {
        return Ok(());
    }
    progress::wait(service, wait.quiet.unwrap_or_default(), session).await
}
