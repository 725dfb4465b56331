//! Chooses the digest for each tag of a Compose project.
//!
//! Example: `db` runs `postgres:alpine`, which was 17. The registry now has 18 under that tag, and
//! the operator edits a variable of `web`. Compose uses the image that its engine already has, so
//! `db` keeps its digest, and a new service with the same line gets that digest too.
//!
//! The stack and the engines of the managers together stand for that engine. The first of these
//! decides:
//!
//! 1. The registry, if `--pull` or a `pull_policy` asks for it.
//! 2. A build on the nodes, unless the stack has taken a registry's image since.
//! 3. The image that the service has, else another service with that line, else the history.
//! 4. The image that a manager has pulled.
//! 5. The registry.
//!
//! Invariants:
//! - Each change of a service's image has a note, and so has each new tag without a digest.
//! - A failed look-up changes no image that the stack has.

use super::ProjectPlan;
use crate::history::{revision_of, stack_services};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_access::View;
use swarm_state::{Service, State};
use swarm_types::{
    Platform, STACK_IMAGE_LABEL, ServiceSpec, Timestamp,
    claims::DataClaim,
    deploy::{
        BUILT_LABEL, COMPOSE_LABEL, ComposeProject, ImageLookup, NodeImage, Outcome, PullPolicy,
        RegistryImage, StackSpec,
    },
    distribution::has_platforms,
    validate::ImageReference,
};

/// As many as the engine prints of an id.
const SHOWN_DIGITS: usize = 12;

const CHANGED_BY_FILE: &str = "the file names another one";
const FIRST_PULL_NOTE: &str = "unlike in Compose, a new service gets the registry's present image, \
     also if another version ran before `stack rm`";
const UNPINNED_NOTE: &str = "unlike in Compose, the tag has no digest, so each new container gets \
     the image that the tag names then, and a deployment may miss a new build; --pull pins the tag";

/// Pins the images of `spec`, which must still have its project.
pub fn plan_images(view: &View, stack: &str, spec: &mut StackSpec, now: Timestamp) -> ProjectPlan {
    let mut plan = ProjectPlan::default();
    let Some(project) = &spec.project else { return plan };
    let images = StackImages::new(view, stack);

    let tags: Vec<_> =
        spec.services.iter().map(|service| Tag::of(&service.spec, project, &images)).collect();
    // A pull moves the engine's tag, and so all services with that line.
    let pulled: BTreeSet<_> =
        tags.iter().flatten().filter(|tag| tag.is_pull_due(now)).map(|tag| &tag.line).collect();

    for (service, tag) in spec.services.iter_mut().zip(&tags) {
        let spec = &mut service.spec;
        let deployed = images.service_named(&spec.name).map(|live| &*live.current.spec);
        let mut reason = explain_own_image(spec);

        if let Some(tag) = tag {
            let is_pulled = pulled.contains(&tag.line);
            let choice = match tag.choose(is_pulled) {
                Ok(choice) => choice,
                Err(error) => {
                    plan.errors.push(format!("service {}: {error}", spec.name));
                    continue;
                }
            };

            let is_pinned = tag.apply(choice, spec);
            let is_unchanged = deployed.is_some_and(|old| {
                old.labels.contains_key(COMPOSE_LABEL) && parse_image(old) == parse_image(spec)
            });
            if !is_pinned && !is_unchanged {
                plan.notes.push_for(&spec.name, UNPINNED_NOTE.to_owned());
            }

            reason = choice.explain();
            let announced = images.find_offered(&spec.name);
            let offered = tag.name_offered(spec, announced);
            let is_announced = offered.as_ref() == announced;
            plan.offered_images.extend(offered.map(|digest| (spec.name.clone(), digest)));

            match tag.describe_alternative(choice, is_pulled, spec) {
                Some(Alternative::Offered(_)) if is_announced => {}
                Some(Alternative::Offered(text)) => plan.notes.push_for(&spec.name, text),
                Some(Alternative::Missed(text)) => plan.warnings.push_for(&spec.name, text),
                // No record tells a new service from one that `stack rm` has removed.
                None if deployed.is_none() && matches!(choice, Choice::FirstPull(_)) => {
                    plan.notes.push_for(&spec.name, FIRST_PULL_NOTE.to_owned());
                }
                None => {}
            }
        }

        if let Some(change) = deployed.and_then(|old| describe_change(old, spec, reason)) {
            plan.notes.push_for(&spec.name, change);
        }
    }
    plan
}

/// The image of one service, with all that its tag may stand for.
struct Tag {
    /// As the file writes it.
    line: String,
    /// Has a tag, and no digest.
    reference: ImageReference,
    policy: PullPolicy,
    /// `None` with `--resolve-image never`.
    lookup: Option<ImageLookup>,
    known: Option<KnownImage>,
}

/// An image that the stack has or had under a tag.
struct KnownImage {
    image: String,
    platforms: Vec<Platform>,
    /// When the stack got it.
    since: Timestamp,
    /// Whether the leader has read its manifest from a registry.
    is_confirmed: bool,
}

#[derive(Clone, Copy)]
enum Choice<'a> {
    Pulled(&'a RegistryImage),
    Built(&'a NodeImage),
    Known(&'a KnownImage),
    OnManager(&'a NodeImage),
    /// The registry's image for a tag that is new to the stack and to the managers.
    FirstPull(&'a RegistryImage),
    Unpinned,
}

/// Describes an image that the operator may have expected in place of the chosen one.
enum Alternative {
    /// The registry has another image, which Compose would not pull either.
    Offered(String),
    /// The operator has asked for that image, or the data may need it.
    Missed(String),
}

#[derive(Debug, thiserror::Error)]
enum ChoiceError {
    #[error(
        "could not pull {0}, because its registry fails or refuses; a private one needs \
         `swarm registry login` or --with-registry-auth"
    )]
    PullFailed(String),
    #[error(
        "no manager has the image {0}, and its pull_policy is never; pull, load or build it on a \
         manager, or leave the tag to each node with --resolve-image never"
    )]
    Missing(String),
}

impl Tag {
    /// Returns `None` if the file or `--build` has already chosen the digest.
    fn of(spec: &ServiceSpec, project: &ComposeProject, images: &StackImages<'_>) -> Option<Self> {
        let line = spec.labels.get(STACK_IMAGE_LABEL)?;
        let reference = ImageReference::parse(line).ok()?.with_default_tag();
        if spec.labels.contains_key(BUILT_LABEL) || !has_tag(spec, &reference) {
            return None;
        }

        let policy = match project.pull_policies.get(&spec.name).copied().unwrap_or_default() {
            // As in `docker compose pull`, these images come from no registry.
            policy @ (PullPolicy::Never | PullPolicy::Build) => policy,
            _ if project.pull => PullPolicy::Always,
            policy => policy,
        };

        let lookup = project.image_lookups.get(line).cloned();
        let known = images.find(&spec.name, &reference);
        Some(Self { line: line.clone(), reference, policy, lookup, known })
    }

    fn is_pull_due(&self, now: Timestamp) -> bool {
        match self.policy {
            PullPolicy::Always => true,
            PullPolicy::Missing | PullPolicy::Never | PullPolicy::Build => false,
            PullPolicy::RefreshAfter(seconds) => {
                let of_stack = self.known.as_ref().map(|known| known.since);
                let since = of_stack.or(self.on_nodes().map(|image| image.tagged_at));
                since.is_none_or(|since| now.since(since) >= Duration::from_secs(seconds))
            }
        }
    }

    fn choose(&self, is_pulled: bool) -> Result<Choice<'_>, ChoiceError> {
        let is_looked_up = self.lookup.is_some();
        if is_pulled && is_looked_up {
            return match self.in_registry() {
                Some(image) => match self.on_nodes() {
                    Some(build) if build.is_built && self.resolves_to(build) => {
                        Ok(Choice::Built(build))
                    }
                    _ => Ok(Choice::Pulled(image)),
                },
                None => Err(ChoiceError::PullFailed(self.line.clone())),
            };
        }

        let pinnable = self.on_nodes().filter(|image| image.digest.is_some());
        if let Some(build) = pinnable
            && build.is_built
            && !self.is_superseded(build)
        {
            return Ok(Choice::Built(build));
        }
        if let Some(known) = &self.known {
            return Ok(Choice::Known(known));
        }
        if let Some(image) = pinnable {
            return Ok(Choice::OnManager(image));
        }

        let is_missing = is_looked_up && self.on_nodes().is_none();
        match (self.policy, self.in_registry()) {
            (PullPolicy::Never, _) if is_missing => Err(ChoiceError::Missing(self.line.clone())),
            (PullPolicy::Never, _) | (_, None) => Ok(Choice::Unpinned),
            (_, Some(image)) => Ok(Choice::FirstPull(image)),
        }
    }

    /// Whether the stack's image is later than the build, and not itself a build.
    fn is_superseded(&self, build: &NodeImage) -> bool {
        let Some(known) = &self.known else { return false };
        // The operator may only have pulled the image.
        if build.origin_error.is_some() {
            return true;
        }
        if build.tagged_at > known.since {
            return false;
        }

        // The tasks of a tag without a digest already run this build.
        if digest_of(&known.image).is_none() {
            return true;
        }

        // The nodes pull by digest, so their tag still names the build after `--pull`.
        let may_be_pulled = match self.in_registry() {
            Some(_) => !self.resolves_to(build),
            // The look-up has failed, unless the policy has prevented it.
            None => self.policy != PullPolicy::Never,
        };
        known.is_confirmed || may_be_pulled
    }

    /// Where no registry offers the tag, `/distribution` responds with the build.
    fn resolves_to(&self, build: &NodeImage) -> bool {
        self.in_registry().is_some_and(|image| Some(&image.digest) == build.digest.as_ref())
    }

    /// Returns whether the image has a digest. The `platform` of the file wins.
    fn apply(&self, choice: Choice<'_>, spec: &mut ServiceSpec) -> bool {
        let pin = |digest: Option<&String>| {
            ImageReference { digest: digest.cloned(), ..self.reference.clone() }.familiar()
        };
        let (image, platforms) = match choice {
            Choice::Pulled(image) | Choice::FirstPull(image) => {
                (pin(Some(&image.digest)), image.platforms.clone())
            }
            Choice::Built(image) => (pin(image.digest.as_ref()), vec![image.platform.clone()]),
            Choice::Known(known) => (known.image.clone(), known.platforms.clone()),
            // An engine has one platform of a pulled image, and the registry may have more.
            Choice::OnManager(image) => {
                let platforms = self.in_registry().map(|newest| newest.platforms.clone());
                (pin(image.digest.as_ref()), platforms.unwrap_or_default())
            }
            Choice::Unpinned => (pin(None), Vec::new()),
        };

        let is_pinned = digest_of(&image).is_some();
        let task = &mut spec.task_template;
        task.container_spec.get_or_insert_default().image = image;
        if !has_platforms(task) && !platforms.is_empty() {
            task.placement.get_or_insert_default().platforms = platforms;
        }
        is_pinned
    }

    /// Names the image that the operator may have expected instead. `spec` has the chosen one.
    fn describe_alternative(
        &self,
        choice: Choice<'_>,
        is_pulled: bool,
        spec: &ServiceSpec,
    ) -> Option<Alternative> {
        use Alternative::{Missed, Offered};

        let line = &self.line;
        let digest = digest_of(image_of(spec));
        let has_tag_moved =
            self.in_registry().is_some_and(|image| Some(image.digest.as_str()) != digest);
        let new_on_nodes = self
            .on_nodes()
            .filter(|image| self.known.as_ref().is_none_or(|known| known.since < image.tagged_at));
        let has_unusable_build =
            new_on_nodes.is_some_and(|image| image.is_built && image.digest.is_none());
        let origin_error = new_on_nodes.and_then(|image| image.origin_error.as_ref());

        match choice {
            _ if is_pulled && self.lookup.is_none() => Some(Missed(format!(
                "does not pull {line}, because the client has asked no registry"
            ))),
            Choice::Built(_) if is_pulled => Some(Missed(format!(
                "does not pull {line}, because no registry offers it; it runs the image of a \
                 manager"
            ))),
            Choice::Known(_) if let Some(cause) = origin_error => Some(Missed(format!(
                "keeps its image, because the registry does not tell whether the {line} on a \
                 manager is a build: {cause}"
            ))),
            Choice::Known(_) | Choice::FirstPull(_) if has_unusable_build && digest.is_some() => {
                Some(Missed(format!(
                    "unlike in Compose, it does not run the build of {line} on a manager, because \
                     the name has a registry; push it, and deploy with --pull"
                )))
            }
            Choice::Known(_) if has_tag_moved && digest.is_some() => Some(Offered(format!(
                "keeps its image, although {line} now names another one; --pull deploys that"
            ))),
            Choice::OnManager(_) if has_tag_moved => Some(Offered(format!(
                "gets {line} as a manager has pulled it; --pull deploys the image of the registry"
            ))),
            // Compose's engine would still have the image after `down`.
            Choice::FirstPull(_) if DataClaim::of_spec(spec).any(DataClaim::has_home) => {
                Some(Missed(format!(
                    "gets the registry's present {line}; if its volumes have data of an older \
                     version, name that version in the file"
                )))
            }
            _ => None,
        }
    }

    /// Identifies the registry's image if `spec` has another one. The `announced` one stays while
    /// the registry gives no answer.
    fn name_offered(&self, spec: &ServiceSpec, announced: Option<&String>) -> Option<String> {
        let Some(image) = self.in_registry() else { return announced.cloned() };
        if Some(image.digest.as_str()) == digest_of(image_of(spec)) {
            return None;
        }

        // The client has sent this text, so its length needs a bound.
        Some(image.digest.chars().take("sha256:".len() + SHOWN_DIGITS).collect())
    }

    fn in_registry(&self) -> Option<&RegistryImage> {
        self.lookup.as_ref()?.registry.as_ref()
    }

    fn on_nodes(&self) -> Option<&NodeImage> {
        self.lookup.as_ref()?.nodes.as_ref()
    }
}

impl Choice<'_> {
    /// Says why a deployed service gets another image under the same tag.
    fn explain(self) -> &'static str {
        match self {
            Self::Pulled(_) => "it was pulled",
            Self::Built(_) => "the tag names another build",
            Self::Known(_) | Self::OnManager(_) | Self::FirstPull(_) | Self::Unpinned => {
                CHANGED_BY_FILE
            }
        }
    }
}

fn explain_own_image(spec: &ServiceSpec) -> &'static str {
    if spec.labels.contains_key(BUILT_LABEL) { "it was built anew" } else { CHANGED_BY_FILE }
}

/// The images that a stack has, and those in its history.
struct StackImages<'a> {
    view: &'a View,
    stack: &'a str,
    /// The latest change comes first.
    services: Vec<&'a Arc<Service>>,
}

impl<'a> StackImages<'a> {
    fn new(view: &'a View, stack: &'a str) -> Self {
        let mut services: Vec<_> = stack_services(&view.state, stack)
            .filter(|service| view.shows_service(service))
            .collect();
        services.sort_by_key(|service| std::cmp::Reverse(service.revision.created_at));
        Self { view, stack, services }
    }

    fn service_named(&self, name: &str) -> Option<&'a Arc<Service>> {
        self.services.iter().copied().find(|service| service.current.spec.name == name)
    }

    /// A removed service has no announced image.
    fn find_offered(&self, name: &str) -> Option<&'a String> {
        self.service_named(name)?;
        self.view.state.stacks().named(self.stack)?.offered_images.get(name)
    }

    fn find(&self, name: &str, tag: &ImageReference) -> Option<KnownImage> {
        let own = self.service_named(name).filter(|own| has_tag(&own.current.spec, tag));
        if let Some(own) = own {
            return Some(self.describe_live(own));
        }

        // A deployer chooses any digest, which must not become a part of an admin's spec.
        let is_reusable = |spec: &ServiceSpec, limited_author: Option<&String>| {
            let is_trusted = limited_author.is_none() || !self.view.principal.is_cluster_admin();
            is_trusted && has_tag(spec, tag) && digest_of(image_of(spec)).is_some()
        };
        let other = self
            .services
            .iter()
            .find(|other| is_reusable(&other.current.spec, other.current.limited_author.as_ref()));
        if let Some(other) = other {
            return Some(self.describe_live(other));
        }

        let state = &self.view.state;
        let entries = state.stacks().named(self.stack)?.revisions.iter().rev();
        entries.filter(|entry| entry.api.outcome == Outcome::Succeeded).find_map(|entry| {
            let mut services = revision_of(state, entry.id).services.iter();
            let old = services.find(|old| is_reusable(&old.spec, old.limited_author.as_ref()))?;
            Some(KnownImage {
                image: image_of(&old.spec).to_owned(),
                platforms: platforms_of(&old.spec),
                since: entry.api.created_at,
                is_confirmed: false,
            })
        })
    }

    fn describe_live(&self, service: &Service) -> KnownImage {
        let spec = &service.current.spec;
        let image = image_of(spec);

        KnownImage {
            image: image.to_owned(),
            platforms: platforms_of(spec),
            since: find_image_time(&self.view.state, self.stack, service),
            is_confirmed: digest_of(image)
                .is_some_and(|digest| service.image_configs.contains_key(digest)),
        }
    }
}

/// Returns when the service got its image. If all revisions have that image, the creation of the
/// service counts, because frequent deployments must not postpone a refresh for ever.
fn find_image_time(state: &State, stack: &str, service: &Service) -> Timestamp {
    let spec = &service.current.spec;
    let entries = state.stacks().named(stack).into_iter().flat_map(|stack| &stack.revisions);

    let mut since = service.revision.created_at;
    for entry in entries.rev() {
        let old = revision_of(state, entry.id).service(&spec.name);
        if old.is_none_or(|old| image_of(&old.spec) != image_of(spec)) {
            return since;
        }
        since = entry.api.created_at;
    }
    service.created_at
}

/// `same_tag_reason` explains the change if the tag stays.
fn describe_change(old: &ServiceSpec, new: &ServiceSpec, same_tag_reason: &str) -> Option<String> {
    let new_image = parse_image(new);
    if parse_image(old) == new_image {
        return None;
    }

    let keeps_tag =
        new_image.is_some_and(|image| has_tag(old, &ImageReference { digest: None, ..image }));
    // The client chooses the tag of a build.
    let is_rebuilt = old.labels.contains_key(BUILT_LABEL) && new.labels.contains_key(BUILT_LABEL);
    let reason = if keeps_tag || is_rebuilt { same_tag_reason } else { CHANGED_BY_FILE };

    Some(format!(
        "the image changes from {} to {}, because {reason}",
        abbreviate(image_of(old)),
        abbreviate(image_of(new))
    ))
}

fn parse_image(spec: &ServiceSpec) -> Option<ImageReference> {
    Some(ImageReference::parse(image_of(spec)).ok()?.with_default_tag())
}

fn abbreviate(image: &str) -> String {
    match image.split_once("@sha256:") {
        Some((tag, digits)) => {
            format!("{tag}@sha256:{}", digits.get(..SHOWN_DIGITS).unwrap_or(digits))
        }
        None => image.to_owned(),
    }
}

/// Whether the image of the spec is `tag`, with any digest or none. The label of the stack file
/// does not tell, because `service update --image` leaves it alone.
fn has_tag(spec: &ServiceSpec, tag: &ImageReference) -> bool {
    ImageReference::parse(image_of(spec))
        .is_ok_and(|image| ImageReference { digest: None, ..image.with_default_tag() } == *tag)
}

pub(super) fn image_of(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.image)
}

fn digest_of(image: &str) -> Option<&str> {
    image.split_once('@').map(|(_, digest)| digest)
}

fn platforms_of(spec: &ServiceSpec) -> Vec<Platform> {
    let placement = spec.task_template.placement.as_ref();
    placement.map(|placement| placement.platforms.clone()).unwrap_or_default()
}
