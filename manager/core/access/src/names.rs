//! Decides which stack owns a name: `shop_eu_web` belongs to the stack `shop_eu` if that exists,
//! and otherwise to `shop`.
//!
//! The name of a deployer's stack has no `_`, so only an admin creates such a *nested* stack. Case
//! is ignored, as in the names of objects and of builds. A policy *reserves* the names of a nested
//! stack, because its images and volumes outlast its objects.

use crate::Denial;
use std::{cell::OnceCell, collections::BTreeSet};
use swarm_protocol::{
    images::ImageName,
    restriction::{has_stack_prefix, may_use_image_copy},
};
use swarm_state::{Change, Object, State};
use swarm_types::{
    MountType, ServiceSpec,
    access::{GrantKind, Grants, StackPolicy, stack_of},
};

/// The names that one stack owns.
pub struct StackNames<'a> {
    state: &'a State,
    stack: String,
    /// In lower case. Few names need the search for them.
    nested: OnceCell<BTreeSet<String>>,
}

impl<'a> StackNames<'a> {
    #[must_use]
    pub fn new(state: &'a State, stack: &str) -> Self {
        Self { state, stack: stack.to_owned(), nested: OnceCell::new() }
    }

    /// A name with a template must be the stack's own whatever the template inserts.
    #[must_use]
    pub fn owns(&self, name: &str) -> bool {
        has_stack_prefix(&self.stack, name) && !self.is_of_nested_stack(name)
    }

    /// Whether the name has the prefix of this stack, and may belong to another one.
    pub(crate) fn is_of_nested_stack(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        if !has_stack_prefix(&self.stack, &name) {
            return false;
        }

        // `shop_web` has no second `_`, and no template that could insert one.
        let template = name.split_once("{{");
        if template.is_none() && !name[self.stack.len() + 1..].contains('_') {
            return false;
        }

        let find = || {
            known_stacks(self.state)
                .into_iter()
                .map(str::to_ascii_lowercase)
                .filter(|other| has_stack_prefix(&self.stack, other))
                .collect()
        };
        self.nested.get_or_init(find).iter().any(|other| {
            has_stack_prefix(other, &name)
                || template.is_some_and(|parts| may_expand_to(parts, other))
        })
    }

    /// Whether the stack may run or inspect a node's copy of the image.
    #[must_use]
    pub fn may_use_image_copy(&self, grants: &Grants, image: &ImageName) -> bool {
        may_use_image_copy(&self.stack, grants, image) && !self.takes_nested_image(grants, image)
    }

    /// A node compares only the prefix, so admission must refuse such an image.
    pub(crate) fn takes_nested_image(&self, grants: &Grants, image: &ImageName) -> bool {
        let repository = image.repository();
        let first = repository.split('/').next().unwrap_or_default();

        !image.has_registry()
            && !grants.has(GrantKind::Image, repository)
            && self.is_of_nested_stack(&format!("{first}_"))
    }

    /// Lists the volumes, the image and the aliases of a service that belong to a nested stack.
    fn nested_uses(&self, grants: &Grants, spec: &ServiceSpec) -> Vec<String> {
        let Some(container) = &spec.task_template.container_spec else { return Vec::new() };

        let volumes = container.mounts.iter().filter(|mount| {
            mount.kind == MountType::Volume && !grants.has(GrantKind::Volume, &mount.source)
        });
        let aliases = spec
            .task_template
            .networks
            .iter()
            .flat_map(|config| &config.aliases)
            .chain([&container.hostname]);
        let names = volumes
            .map(|mount| ("volume", &mount.source))
            .chain(aliases.map(|alias| ("alias", alias)));

        let has_image = ImageName::parse(&container.image)
            .is_some_and(|image| self.takes_nested_image(grants, &image));
        let names = names
            .filter(|(_, name)| self.is_of_nested_stack(name))
            .chain(has_image.then_some(("image", &container.image)));

        names
            .map(|(kind, name)| {
                format!(
                    "the {kind} \"{:.100}\" of service {}",
                    name.escape_debug().to_string(),
                    spec.name
                )
            })
            .collect()
    }
}

/// Takes a name in lower case, split at its first `{{`. A slot is a number or the id of a node, so
/// a client cannot choose its text.
fn may_expand_to((literal, action): (&str, &str), stack: &str) -> bool {
    let is_slot = action.split("}}").next().is_some_and(|field| field.trim() == ".task.slot");
    stack
        .strip_prefix(literal.trim_end())
        .is_some_and(|rest| !is_slot || rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// A stack whose names start like those of a restricted stack.
pub struct NameOverlap<'a> {
    pub restricted: &'a StackPolicy,
    pub other: &'a str,
}

impl<'a> NameOverlap<'a> {
    #[must_use]
    pub fn find_all(state: &'a State) -> Vec<Self> {
        if !state.access().policies().any(|policy| policy.restricted) {
            return Vec::new();
        }

        known_stacks(state).into_iter().filter_map(|stack| Self::of(state, stack)).collect()
    }

    fn of(state: &'a State, other: &'a str) -> Option<Self> {
        let first = other.split('_').next()?.to_ascii_lowercase();
        if first == other {
            return None;
        }

        let restricted = state.access().policy(&first).filter(|policy| policy.restricted)?;
        Some(Self { restricted, other })
    }

    /// No rule can keep the names of such stacks apart.
    #[must_use]
    pub fn differs_only_in_case(&self) -> bool {
        self.other.eq_ignore_ascii_case(&self.restricted.name)
    }

    /// Returns the name of the policy that would reserve the names of the other stack, unless it
    /// exists.
    #[must_use]
    pub fn missing_reservation(&self, state: &State) -> Option<String> {
        let name = self.other.to_ascii_lowercase();
        if state.access().policy(&name).is_some() { None } else { Some(name) }
    }

    /// Describes one name of the other stack that the restricted stack uses.
    #[must_use]
    pub fn find_taken_name(&self, state: &State) -> Option<String> {
        let StackPolicy { name: stack, grants, .. } = self.restricted;
        let names = StackNames {
            nested: BTreeSet::from([self.other.to_ascii_lowercase()]).into(),
            ..StackNames::new(state, stack)
        };
        let describe = |kind: &str, name: &str| {
            if names.is_of_nested_stack(name) { Some(format!("the {kind} {name}")) } else { None }
        };

        state.stack_objects(stack).find_map(|object| match object {
            Object::Service(service) => describe("service", &service.current.spec.name)
                .or_else(|| names.nested_uses(grants, &service.current.spec).pop()),
            Object::Network(network) if !network.is_removed() => {
                describe("network", &network.spec.name)
            }
            Object::Secret(secret) => describe("secret", &secret.spec.name),
            Object::Config(config) => describe("config", &config.spec.name),
            _ => None,
        })
    }
}

/// Refuses a write after which two stacks newly share names. Returns the nested stack whose names
/// the batch must reserve.
pub fn check_stack_names(state: &State, changes: &[Change]) -> Result<Option<String>, Denial> {
    let mut stacks = BTreeSet::new();
    for change in changes {
        let new = if let Change::Put { object, .. } = change { Some(object) } else { None };
        if let Some(Object::StackPolicy(policy)) = new
            && policy.restricted
            && state.access().policy(&policy.name).is_none_or(|old| !old.restricted)
            && known_stacks(state)
                .iter()
                .any(|other| *other != policy.name && other.eq_ignore_ascii_case(&policy.name))
        {
            return Err(refuse_case(&policy.name));
        }

        let object = new.cloned().or_else(|| state.get(change.key()));
        if let Some(stack) = object.as_ref().and_then(Object::stack) {
            stacks.insert(stack.to_owned());
        }
    }

    // A request changes the objects of one stack.
    let Some(overlap) = stacks.iter().find_map(|stack| NameOverlap::of(state, stack)) else {
        return Ok(None);
    };
    let NameOverlap { restricted, other } = overlap;
    let reservation = overlap.missing_reservation(state);

    // The other stack exists already, so the overlap is not new.
    if state.stack_objects(other).next().is_some() || known_stacks(state).contains(other) {
        return Ok(reservation);
    }

    if overlap.differs_only_in_case() {
        return Err(refuse_case(other));
    }
    match overlap.find_taken_name(state) {
        Some(taken) if reservation.is_some() => Err(Denial(format!(
            "stack {other} would share names with the restricted stack {}, which has {taken}; \
             choose a name such as {}",
            restricted.name,
            other.replace('_', "-")
        ))),
        _ => Ok(reservation),
    }
}

fn refuse_case(stack: &str) -> Denial {
    Denial(format!(
        "the name of stack {stack} differs only in case from another, so a deployer would get the \
         names of both; rename one"
    ))
}

/// Returns the stacks that have an object, a policy or a recorded volume.
fn known_stacks(state: &State) -> BTreeSet<&str> {
    let labels = state
        .services()
        .map(|service| &service.current.spec.labels)
        .chain(state.networks().map(|network| &network.spec.labels))
        .chain(state.secrets().map(|secret| &secret.spec.labels))
        .chain(state.configs().map(|config| &config.spec.labels));
    let of_policies = state.access().policies().map(|policy| policy.name.as_str());
    // No other stack can reach the volume of an image, and no command deletes its record.
    let volumes = state.volumes().iter().filter(|volume| volume.image_homes.is_empty());
    let of_volumes = volumes.map(|volume| volume.stack.as_str());

    labels.filter_map(stack_of).chain(of_policies).chain(of_volumes).collect()
}
