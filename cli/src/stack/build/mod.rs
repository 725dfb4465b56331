//! Gives an image to each service with a `build` section: a new build on the manager, or the
//! deployed one.

mod context;
mod ignore_rules;
mod upload;

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_to_stderr, warn};
use anstyle::Style;
use context::BuildContext;
use std::collections::BTreeSet;
use swarm_compose::{Build, Stack};
use swarm_types::deploy::BUILD_PATH;

/// Builds one image after the other, and pins the services to them.
pub(super) async fn build_images(stack: &mut Stack, is_quiet: bool, cli: &Cli) -> CliResult {
    if stack.builds.is_empty() {
        warn("Ignoring --build: no service has a build section");
        return Ok(());
    }

    let builds = distinct_builds(stack)?;
    let contexts = builds.iter().map(BuildContext::open).collect::<CliResult<Vec<_>>>()?;

    // A refusal during an upload would appear as a broken connection.
    cli.api
        .client()
        .post(BUILD_PATH)
        .finish()
        .await
        .map_err(|error| CliError::from(error).context("cannot build on this node"))?;

    for (build, context) in builds.iter().zip(contexts) {
        let specs =
            stack.spec.services.iter_mut().filter_map(|service| {
                Some((stack.builds.get(&service.spec.name)?, &mut service.spec))
            });
        let specs = Vec::from_iter(specs.filter(|(source, _)| source.build.as_ref() == Ok(build)));
        let tags = Vec::from_iter(BTreeSet::from_iter(
            specs.iter().map(|(source, _)| source.tag.as_str()),
        ));

        if !build.ignored_keys.is_empty() {
            warn(&format!("Ignoring unsupported options: {}", build.ignored_keys.join(", ")));
        }
        if !is_quiet {
            print_to_stderr(Style::new(), &format!("Building {}", tags.join(", ")));
        }

        let image = upload::build_image(&tags, &build.request, context, is_quiet, cli).await;
        let image = image
            .map_err(|error| error.context(&format!("failed to build {}", tags.join(", "))))?;
        specs.into_iter().for_each(|(source, spec)| source.set_image(spec, &image));
    }
    Ok(())
}

/// Follows `depends_on`, because an image may be the base of another.
fn distinct_builds(stack: &Stack) -> CliResult<Vec<Build>> {
    let mut builds = Vec::new();
    let mut waiting =
        BTreeSet::from_iter(stack.spec.services.iter().map(|service| &service.spec.name));
    while let Some(next) = stack.spec.services.iter().find(|service| {
        waiting.contains(&service.spec.name)
            && !service.depends_on.iter().any(|dependency| waiting.contains(&dependency.service))
    }) {
        waiting.remove(&next.spec.name);

        let Some(source) = stack.builds.get(&next.spec.name) else { continue };
        let build = source.build.clone()?;
        if !builds.contains(&build) {
            builds.push(build);
        }
    }
    Ok(builds)
}

pub(super) async fn keep_deployed_images(stack: &mut Stack, name: &str, cli: &Cli) -> CliResult {
    if stack.builds.is_empty() {
        return Ok(());
    }

    let deployed = super::files::list_deployed_specs(name, cli).await?;
    let warnings = stack.keep_deployed_images(|name| deployed.get(name));
    warnings.map_err(|error| error.to_string())?.iter().for_each(|warning| warn(warning));
    Ok(())
}
