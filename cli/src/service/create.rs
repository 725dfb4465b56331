//! `service create`: builds the spec, resolves names and the image, and waits for convergence unless detached.

use super::environment::own_variable;
use super::flags::CreateFlags;
use super::payloads::{self, Change};
use super::{credentials, pin, progress, spec};
use crate::cli::Session;
use crate::error::Outcome;
use crate::output::{print_line, warn};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Warnings", default)]
    warnings: Option<Vec<String>>,
}

pub(super) async fn create(flags: &CreateFlags, command: &[String], session: &Session) -> Outcome {
    let (image, args) = command.split_first().ok_or("there is no image")?;
    let mut spec = spec::build(flags, image, args, &own_variable)?;
    for network in &mut spec.task_template.networks {
        network.target = spec::network_id(&network.target, session).await?;
    }
    let container = spec.task_template.container_spec.get_or_insert_default();
    payloads::secrets(Change { add: &flags.secret, remove: &[] }, container, session).await?;
    payloads::configs(Change { add: &flags.config, remove: &[] }, container, session).await?;
    payloads::credential(flags.container.credential_spec.as_ref(), container, session).await?;
    let auth = match flags.service.with_registry_auth {
        Some(true) => credentials::of_image(image, session)?,
        _ => None,
    };
    let resolve = !flags.service.no_resolve_image.unwrap_or_default();
    let warning = pin::pin(&mut spec.task_template, resolve, auth.as_ref(), session).await;
    let created: Created = session.api.post_with("/services/create", &spec, auth.as_ref()).await?;
    for warning in created.warnings.into_iter().flatten().chain(warning) {
        warn(&warning);
    }
    print_line(&created.id)?;
    let wait = flags.service.wait;
    if wait.detach.detach.unwrap_or_default() {
        return Ok(());
    }
    progress::wait(&created.id, wait.quiet.unwrap_or_default(), session).await
}
