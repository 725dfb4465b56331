//! Turns compose files into the request that `stack plan` and `stack deploy` share.

use super::build;
use super::files::FileFlags;
use super::images::{self, Credentials, ResolveImage};
use super::remarks::HeldWarnings;
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use std::collections::BTreeMap;
use swarm_client::paths;
use swarm_compose::SecretSource;
use swarm_types::access::StackStatus;
use swarm_types::deploy::{BUILT_LABEL, DeployRequest, StackSpec};

#[derive(clap::Args, Debug)]
pub(super) struct RequestFlags {
    #[command(flatten)]
    files: FileFlags,
    /// Build the services with a build section on the manager
    #[arg(long, boolean_flag())]
    build: Option<bool>,
    /// Prune services that are no longer referenced
    #[arg(long, boolean_flag())]
    prune: Option<bool>,
    /// Deploy the images that the tags name in their registries now, also with --compose
    #[arg(long, boolean_flag())]
    pull: Option<bool>,
    /// Query the registry to resolve image digest and supported platforms ("always", "changed",
    /// "never") (default "always", and "changed" with --compose)
    #[arg(long, value_name = "string", value_parser = images::resolve_mode)]
    resolve_image: Option<ResolveImage>,
    /// Send registry authentication details to Swarm agents
    #[arg(long, boolean_flag())]
    with_registry_auth: Option<bool>,
}

pub(super) struct PreparedRequest {
    pub(super) request: DeployRequest,
    pub(super) secret_sources: BTreeMap<String, SecretSource>,
}

impl RequestFlags {
    /// Loads the files, and builds or pins the images.
    pub(super) async fn prepare(
        &self,
        name: &str,
        is_quiet: bool,
        held: &mut HeldWarnings,
        cli: &Cli,
    ) -> CliResult<PreparedRequest> {
        let requested_mode = self.requested_mode()?;
        let (mut stack, source) = self.files.load_stack(name, |access| access.options, cli).await?;
        let file_note = stack.dialect_note.take().unwrap_or_default();
        if is_announced(&file_note, name, cli).await? {
            stack.warnings.retain(|warning| *warning != file_note);
        }
        held.hold(std::mem::take(&mut stack.warnings));
        if let Some(project) = &mut stack.spec.project {
            super::project_files::read_project_files(project)?;
        }

        if self.build.unwrap_or_default() {
            build::build_images(&mut stack, is_quiet, cli).await?;
        } else {
            let required = stack.take_required_builds();
            build::keep_deployed_images(&mut stack, name, cli).await?;
            if !required.is_empty() {
                stack.builds = required;
                build::build_images(&mut stack, is_quiet, cli).await?;
            }
        }

        let credentials = self.read_credentials(&stack.spec, cli)?;
        let mut specs: Vec<_> = stack
            .spec
            .services
            .iter_mut()
            .map(|service| &mut service.spec)
            .filter(|spec| !spec.labels.contains_key(BUILT_LABEL))
            .collect();
        let mode = requested_mode.unwrap_or(ResolveImage::Always);

        // The manager chooses the digests for the tags of a Compose project.
        if let Some(project) = &mut stack.spec.project {
            project.pull = requested_mode.is_some_and(ResolveImage::asks_for_all);
            if mode != ResolveImage::Never {
                images::look_up_tags(&specs, project, name, &credentials, cli).await?;
            }
            specs.retain(|spec| images::has_digest(spec));
        }
        images::pin_all(specs.into_iter(), name, mode, &credentials, held, cli).await?;

        let request = DeployRequest {
            stack: stack.spec,
            prune: self.prune.unwrap_or_default(),
            registry_auth: credentials.into_headers(),
            source,
            file_note,
            ..DeployRequest::default()
        };
        Ok(PreparedRequest { request, secret_sources: stack.secret_sources })
    }

    /// Returns `None` if neither `--pull` nor `--resolve-image` is given.
    fn requested_mode(&self) -> CliResult<Option<ResolveImage>> {
        match (self.pull.unwrap_or_default(), self.resolve_image) {
            (false, mode) => Ok(mode),
            (true, None | Some(ResolveImage::Always)) => Ok(Some(ResolveImage::Pull)),
            (true, Some(_)) => Err(CliError::flags(
                "--pull cannot be combined with --resolve-image changed or never",
            )),
        }
    }

    pub(super) fn read_credentials(&self, stack: &StackSpec, cli: &Cli) -> CliResult<Credentials> {
        if self.with_registry_auth.unwrap_or_default() {
            Credentials::read(stack, cli)
        } else {
            Ok(Credentials::default())
        }
    }

    /// Whether a flag sets something that a saved plan holds.
    pub(super) fn conflicts_with_plan(&self) -> bool {
        !self.files.is_empty()
            || self.build.is_some()
            || self.prune.is_some()
            || self.pull.is_some()
            || self.resolve_image.is_some()
    }
}

/// Whether the last deployment of the stack has printed the same note.
async fn is_announced(note: &str, stack: &str, cli: &Cli) -> CliResult<bool> {
    if note.is_empty() {
        return Ok(false);
    }

    let deployed = cli.api.find::<StackStatus>(&paths::inspect_stack(stack)).await?;
    Ok(deployed.is_some_and(|status| status.file_note == note))
}
