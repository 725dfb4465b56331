//! Converts the `build` section of a service, and puts a built image into its spec.

use super::context::{IMAGE_LABEL, StackContext, external};
use super::payloads;
use crate::error::Result;
use crate::node::Node;
use crate::{ComposeError, clean_path};
use std::collections::BTreeMap;
use std::path::PathBuf;
use swarm_types::deploy::{BUILT_LABEL, BuildRequest, BuiltImage};
use swarm_types::validate::ImageReference;
use swarm_types::{Payload, Platform, ServiceSpec};

const SUPPORTED: &[&str] = &[
    "context",
    "dockerfile",
    "dockerfile_inline",
    "args",
    "labels",
    "target",
    "network",
    "platforms",
    "extra_hosts",
    "cache_from",
    "no_cache",
    "pull",
    "secrets",
];
/// The image has the same contents without these keys.
const IGNORED: &[&str] =
    &["cache_to", "isolation", "provenance", "sbom", "shm_size", "tags", "ulimits"];
const FORBIDDEN: &[&str] =
    &["additional_contexts", "entitlements", "no_cache_filter", "privileged", "ssh"];

/// The source of the image of one service.
#[derive(Debug, Clone)]
pub struct ServiceBuild {
    /// The service's key under `services`.
    pub(super) key: String,
    /// The tag of the built image. It has no registry.
    pub tag: String,
    /// Whether the file names an image, with which the service can run without a build.
    has_image: bool,
    /// The error counts only if the client builds, because `docker stack deploy` ignores the
    /// section.
    pub build: std::result::Result<Build, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    pub context: PathBuf,
    pub dockerfile: Dockerfile,
    /// Lacks the Dockerfile and the logins.
    pub request: BuildRequest,
    /// The keys without effect.
    pub ignored_keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dockerfile {
    Path(PathBuf),
    Inline(String),
}

impl ServiceBuild {
    pub fn set_image(&self, spec: &mut ServiceSpec, image: &BuiltImage) {
        let reference = format!("{}@{}", self.tag, image.digest);
        set_built_image(spec, reference, vec![image.platform.clone()]);
    }

    /// Gives the spec the image of the deployed service, if that comes from a build under the same
    /// name. Returns whether it does.
    ///
    /// # Errors
    /// If the service has no image at all.
    pub(super) fn keep_deployed_image(
        &self,
        spec: &mut ServiceSpec,
        deployed: Option<&ServiceSpec>,
    ) -> Result<bool> {
        if let Some(old) = deployed
            && old.labels.contains_key(BUILT_LABEL)
            && old.labels.get(IMAGE_LABEL) == spec.labels.get(IMAGE_LABEL)
            && let Some(container) = &old.task_template.container_spec
        {
            let platforms = old.task_template.placement.clone().unwrap_or_default().platforms;
            set_built_image(spec, container.image.clone(), platforms);
            return Ok(true);
        }

        if self.has_image {
            return Ok(false);
        }

        let reason = "no image specified, and none is built yet; use `swarm stack deploy --build`";
        Err(ComposeError::service(&self.key, reason))
    }
}

fn set_built_image(spec: &mut ServiceSpec, image: String, platforms: Vec<Platform>) {
    spec.labels.insert(BUILT_LABEL.to_owned(), true.to_string());
    spec.task_template.container_spec.get_or_insert_default().image = image;
    let placement = spec.task_template.placement.get_or_insert_default();
    if placement.platforms.is_empty() {
        placement.platforms = platforms;
    }
}

/// Returns the `image` of a service, or else the name of its build.
pub(super) fn image_name(
    context: &StackContext<'_>,
    key: &str,
    service: &Node<'_>,
) -> Result<String> {
    service.get("image").map_or_else(|| Ok(default_name(context, key)), |image| image.text())
}

/// No user of the default registry can own a name without a slash, and a restricted stack may run
/// the images with its prefix.
fn default_name(context: &StackContext<'_>, key: &str) -> String {
    let name = context.scoped_name(key).to_lowercase();
    // The name of a service allows more sequences of separators.
    let words = name.split(['_', '-', '.']).filter(|word| !word.is_empty());
    if ImageReference::parse(&name).is_ok() { name } else { Vec::from_iter(words).join("_") }
}

/// The stack `shop` would own the build `shop_eu_web` before `shop_eu` is deployed. No deployer's
/// stack has a dot in its name.
fn default_tag(context: &StackContext<'_>, key: &str) -> String {
    let name = default_name(context, key);
    let is_unambiguous = name.split_once('_').is_some_and(|(stack, _)| stack == context.namespace);
    format!("{}{name}:latest", if is_unambiguous { "" } else { "stack." })
}

/// Returns the builds by the full name of a service. A service without `build` gets the build that
/// has its `image`.
pub(super) fn for_stack(context: &StackContext<'_>) -> Result<BTreeMap<String, ServiceBuild>> {
    let mut builds = BTreeMap::new();
    let mut by_image = BTreeMap::<String, ServiceBuild>::new();
    let mut without_build = Vec::new();
    for (key, service) in context.section("services") {
        let image = ImageReference::parse(&image_name(context, key, service)?);
        let image = image
            .map_err(|error| ComposeError::service(key, error.to_string()))?
            .with_default_tag();
        let name = image.familiar();
        let Some(section) = service.get("build") else {
            without_build.push((key, name));
            continue;
        };

        // A digest under the name of a registry stands for a manifest in that registry.
        let is_in_registry =
            image.digest.is_some() || name.starts_with(&format!("{}/", image.domain));
        let own = ServiceBuild {
            key: key.clone(),
            tag: if is_in_registry || service.get("image").is_none() {
                default_tag(context, key)
            } else {
                name.clone()
            },
            has_image: service.get("image").is_some(),
            build: convert(context, service, &section).map_err(|error| error.to_string()),
        };

        let shared = by_image
            .entry(name.clone())
            .or_insert_with(|| ServiceBuild { has_image: true, ..own.clone() });
        if shared.build != own.build {
            shared.build = Err(format!(
                "several services build the image {name} differently, and another service uses it"
            ));
        }
        builds.insert(context.service_name(key), own);
    }

    for (key, image) in without_build {
        if let Some(shared) = by_image.get(&image) {
            let build = ServiceBuild { key: key.clone(), ..shared.clone() };
            builds.insert(context.service_name(key), build);
        }
    }
    Ok(builds)
}

fn convert(context: &StackContext<'_>, service: &Node<'_>, node: &Node<'_>) -> Result<Build> {
    // Nothing builds an upload, and its budget does not cover the copies of a build.
    if context.load_options.budget.spend.is_some() {
        return Err(node.invalid("needs the command line"));
    }
    node.check_keys(&[SUPPORTED, IGNORED, FORBIDDEN].concat())?;
    if let Some(forbidden) = FORBIDDEN.iter().find_map(|key| node.get(key)) {
        return Err(forbidden
            .invalid("is not supported; build this image with `docker build` on a manager"));
    }

    let text = |key: &str| node.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    let texts = |key: &str| node.get(key).map_or_else(|| Ok(Vec::new()), |node| node.texts());
    let boolean = |key: &str| node.get(key).map_or(Ok(false), |node| node.boolean());

    let folder = text("context")?;
    if is_remote_context(&folder) {
        return Err(node.invalid("must have a local folder as its context"));
    }
    let folder = clean_path(context.project.host_path(&folder, context.load_options).as_ref());
    let dockerfile = match (node.get("dockerfile"), node.get("dockerfile_inline")) {
        (Some(_), Some(_)) => {
            return Err(node.invalid("cannot have both dockerfile and dockerfile_inline"));
        }
        (Some(path), None) => Dockerfile::Path(clean_path(&folder.join(path.text()?))),
        (None, Some(inline)) => Dockerfile::Inline(inline.text()?),
        (None, None) => Dockerfile::Path(folder.join("Dockerfile")),
    };

    let mut platforms =
        service.get("platform").map_or_else(|| texts("platforms"), |platform| platform.texts())?;
    if platforms.len() > 1 {
        return Err(
            node.invalid("has several platforms; choose one with the `platform` of the service")
        );
    }

    let args = node.get("args").map(|args| args.pairs()).transpose()?.unwrap_or_default();
    let inherit = |(name, value): (String, Option<String>)| {
        value.or_else(|| (context.load_options.variables)(&name)).map(|value| (name, value))
    };
    let request = BuildRequest {
        args: args.into_iter().filter_map(inherit).collect(),
        labels: node.get("labels").map(|labels| labels.labels()).transpose()?.unwrap_or_default(),
        target: text("target")?,
        network: text("network")?,
        platform: platforms.pop().unwrap_or_default(),
        extra_hosts: texts("extra_hosts")?,
        cache_from: texts("cache_from")?,
        no_cache: boolean("no_cache")?,
        pull: boolean("pull")?,
        secrets: secrets(context, node)?,
        ..BuildRequest::default()
    };

    Ok(Build {
        context: folder,
        dockerfile,
        request,
        ignored_keys: node.present_keys("build", IGNORED),
    })
}

pub(crate) fn is_remote_context(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@")
}

fn secrets(context: &StackContext<'_>, build: &Node<'_>) -> Result<BTreeMap<String, Payload>> {
    let mut secrets = BTreeMap::new();
    for item in build.get("secrets").map_or_else(|| Ok(Vec::new()), |secrets| secrets.items())? {
        item.check_keys(&["source", "target"])?;
        let source =
            item.get("source").ok_or_else(|| item.invalid("must have a source"))?.text()?;
        let secret = context
            .object("secrets", &source)
            .ok_or_else(|| item.invalid(format!("undefined secret {source:?}")))?;
        if external(secret)?.is_some() {
            return Err(item.invalid("cannot be an external secret"));
        }

        let id = item.get("target").map_or(Ok(source), |target| target.text())?;
        secrets.insert(id, payloads::data(context, payloads::SECRETS, secret)?.into());
    }
    Ok(secrets)
}
