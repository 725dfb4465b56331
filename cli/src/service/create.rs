//! `service create`: builds the spec, resolves names and the image, and waits for convergence
//! unless detached.

use super::environment::process_variable;
use super::flags::CreateFlags;
use super::payloads::{self, ReferenceChanges};
use super::{credentials, pin, progress, spec};
use crate::cli::Cli;
use crate::error::CliResult;
use crate::output::{print_line, warn};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct CreateResponse {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "Warnings", default)]
    pub(crate) warnings: Option<Vec<String>>,
}

pub(super) async fn create(flags: &CreateFlags, command: &[String], cli: &Cli) -> CliResult {
    let (image, args) = command.split_first().ok_or("no image specified")?;
    let mut spec = spec::build(flags, image, args, &process_variable)?;

    for network in &mut spec.task_template.networks {
        network.target = spec::network_id(&network.target, cli).await?;
    }
    let container = spec.task_template.container_spec.get_or_insert_default();
    payloads::secrets(ReferenceChanges { add: &flags.secret, remove: &[] }, container, cli).await?;
    payloads::configs(ReferenceChanges { add: &flags.config, remove: &[] }, container, cli).await?;
    payloads::credential(flags.container.credential_spec.as_ref(), container, cli).await?;

    let auth = match flags.service.with_registry_auth {
        Some(true) => credentials::for_image(image, cli)?,
        _ => None,
    };
    let resolve = !flags.service.no_resolve_image.unwrap_or_default();
    let access = pin::RegistryAccess {
        auth: auth.as_ref(),
        stack: swarm_types::access::stack_of(&spec.labels),
    };
    let failure = pin::pin(&mut spec.task_template, resolve, access, cli).await;
    let warning = failure.map(|failure| failure.warning);

    let created: CreateResponse =
        cli.api.post_with_auth("/services/create", &spec, auth.as_ref()).await?;
    for warning in created.warnings.into_iter().flatten().chain(warning) {
        warn(&warning);
    }
    print_line(&created.id)?;

    progress::wait(&created.id, flags.service.wait, cli).await
}
