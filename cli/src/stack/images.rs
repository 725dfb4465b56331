//! Pins the images of a stack, and collects their registry credentials.

use super::remarks::HeldWarnings;
use crate::cli::Cli;
use crate::error::CliResult;
use crate::query::{Filters, with_stack_filter};
use crate::service::{credentials, pin};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use swarm_compose::IMAGE_LABEL;
use swarm_types::deploy::{ComposeProject, ImageLookup, PullPolicy, RegistryImage, StackSpec};
use swarm_types::distribution::keep_pin;
use swarm_types::lookup::Lookup;
use swarm_types::validate::ImageReference;
use swarm_types::{ContainerSpec, RegistryAuth, Service, ServiceSpec, TaskSpec};

/// Registries limit the rate of their clients.
pub(super) const CONCURRENT_QUERIES_MAX: usize = 8;

/// When to query the registry for an image's digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResolveImage {
    Always,
    /// Like `Always`, but a failed look-up is an error.
    Pull,
    /// Only if the compose file names a different image than before.
    Changed,
    Never,
}

impl ResolveImage {
    pub(super) fn asks_for_all(self) -> bool {
        matches!(self, Self::Always | Self::Pull)
    }
}

pub(super) fn resolve_mode(text: &str) -> Result<ResolveImage, String> {
    match text {
        "always" => Ok(ResolveImage::Always),
        "changed" => Ok(ResolveImage::Changed),
        "never" => Ok(ResolveImage::Never),
        other => Err(format!("Invalid option {other} for flag --resolve-image")),
    }
}

/// Registry credentials by the name of a service.
#[derive(Default)]
pub(super) struct Credentials(BTreeMap<String, RegistryAuth>);

impl Credentials {
    pub(super) fn read(stack: &StackSpec, cli: &Cli) -> CliResult<Self> {
        let specs = stack.services.iter().map(|service| &service.spec);
        let mut by_image = BTreeMap::new();
        for image in specs.clone().map(image_of).collect::<BTreeSet<_>>() {
            by_image.insert(image, credentials::for_image(image, cli)?);
        }

        let by_service =
            specs.filter_map(|spec| Some((spec.name.clone(), by_image[image_of(spec)].clone()?)));
        Ok(Self(by_service.collect()))
    }

    pub(super) fn into_headers(self) -> BTreeMap<String, String> {
        self.0.into_iter().map(|(service, auth)| (service, auth.header().to_owned())).collect()
    }
}

/// Queries each distinct image once. An unchanged image keeps its deployed digest, unless `mode` is
/// `always` or `Pull`, and its look-up succeeds.
pub(super) async fn pin_all(
    specs: impl Iterator<Item = &mut ServiceSpec>,
    stack: &str,
    mode: ResolveImage,
    credentials: &Credentials,
    held: &mut HeldWarnings,
    cli: &Cli,
) -> CliResult {
    let deployed =
        if mode.asks_for_all() { BTreeMap::new() } else { read_deployed(stack, cli).await? };

    let mut by_image: BTreeMap<String, Vec<&mut ServiceSpec>> = BTreeMap::new();
    for spec in specs {
        match deployed.get(&spec.name) {
            Some(before) if before.labels.get(IMAGE_LABEL) == spec.labels.get(IMAGE_LABEL) => {
                copy_image(&before.task_template, &mut spec.task_template)
            }
            _ => by_image.entry(image_of(spec).to_owned()).or_default().push(spec),
        }
    }

    let queries = stream::iter(by_image).map(async |(image, mut specs)| {
        let mut pinned = TaskSpec {
            container_spec: Some(ContainerSpec { image, ..ContainerSpec::default() }),
            ..TaskSpec::default()
        };
        let access =
            pin::RegistryAccess { auth: credentials.0.get(&specs[0].name), stack: Some(stack) };
        let failure = pin::pin(&mut pinned, mode != ResolveImage::Never, access, cli).await;
        specs.iter_mut().for_each(|spec| copy_image(&pinned, &mut spec.task_template));
        failure.map(|failure| (failure, specs))
    });
    let outcomes: Vec<_> = queries.buffered(CONCURRENT_QUERIES_MAX).collect().await;
    let failures: Vec<_> = outcomes.into_iter().flatten().collect();

    let deployed = if mode.asks_for_all() && !failures.is_empty() {
        read_deployed(stack, cli).await?
    } else {
        deployed
    };
    for (pin::PinFailure { warning: unpinned, cause }, specs) in failures {
        if let Some(cause) = cause
            && mode == ResolveImage::Pull
            && !has_digest(specs[0])
        {
            return Err(cause.context(&format!("could not pull {}", image_of(specs[0]))));
        }

        // The running image decides, however an earlier file has spelled it. The manager cannot
        // tell a failed look-up from `--resolve-image never` once the file's text has changed.
        let keep = |spec: &mut ServiceSpec| {
            keep_pin(&deployed.get(&spec.name)?.task_template, &mut spec.task_template)
        };
        let warnings: BTreeSet<_> =
            specs.into_iter().map(|spec| keep(spec).unwrap_or_else(|| unpinned.clone())).collect();
        held.hold(warnings);
    }
    Ok(())
}

/// Adds to the project what each tag names in its registry and on the nodes.
pub(super) async fn look_up_tags(
    specs: &[&mut ServiceSpec],
    project: &mut ComposeProject,
    stack: &str,
    credentials: &Credentials,
    cli: &Cli,
) -> CliResult {
    let mut services_by_tag: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for spec in specs.iter().filter(|spec| !has_digest(spec)) {
        services_by_tag.entry(image_of(spec)).or_default().push(&spec.name);
    }

    let may_pull =
        |service: &&String| project.pull_policies.get(*service) != Some(&PullPolicy::Never);
    let queries = stream::iter(services_by_tag).map(async |(tag, services)| {
        let access =
            pin::RegistryAccess { auth: credentials.0.get(services[0]), stack: Some(stack) };
        let lookup = look_up_tag(tag, services.iter().any(may_pull), access, cli).await;
        lookup.map(|lookup| (tag.to_owned(), lookup))
    });
    let lookups = queries.buffered(CONCURRENT_QUERIES_MAX).try_collect().await?;
    project.image_lookups = lookups;
    Ok(())
}

async fn look_up_tag(
    tag: &str,
    asks_registry: bool,
    access: pin::RegistryAccess<'_>,
    cli: &Cli,
) -> CliResult<ImageLookup> {
    // The manager rejects an invalid reference.
    let Ok(image) = ImageReference::parse(tag) else { return Ok(ImageLookup::default()) };
    let image = image.with_default_tag();

    let nodes = pin::query_nodes(&image, access, cli).await?;
    if !asks_registry {
        return Ok(ImageLookup { registry: None, nodes });
    }

    let registry = match pin::query_distribution(&image, access, cli).await {
        Lookup::Found(distribution) => Some(RegistryImage {
            platforms: distribution.platforms(),
            digest: distribution.descriptor.digest,
        }),
        // The manager keeps the deployed image, and refuses a pull.
        Lookup::Absent | Lookup::Unknown(_) => None,
    };
    Ok(ImageLookup { registry, nodes })
}

pub(super) fn has_digest(spec: &ServiceSpec) -> bool {
    image_of(spec).contains('@')
}

async fn read_deployed(stack: &str, cli: &Cli) -> CliResult<BTreeMap<String, ServiceSpec>> {
    let services: Vec<Service> =
        cli.api.get(&with_stack_filter(Filters::default(), stack).url("/services", &[])).await?;
    Ok(services.into_iter().map(|service| (service.spec.name.clone(), service.spec)).collect())
}

fn image_of(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.image)
}

/// Copies the platforms too, unless the compose file has a `platform`.
fn copy_image(from: &TaskSpec, to: &mut TaskSpec) {
    if let (Some(from), Some(to)) = (&from.container_spec, &mut to.container_spec) {
        to.image.clone_from(&from.image);
    }
    if let (Some(from), Some(to)) = (&from.placement, &mut to.placement)
        && to.platforms.is_empty()
    {
        to.platforms.clone_from(&from.platforms);
    }
}
