//! Decides which writes are user data, and when an admin of the cluster takes such data over.
//!
//! Example: the deployer `ann` deploys `shop_web`. An admin then adds an environment variable, and
//! the spec stays that of `ann`. When the admin sets another image, the spec becomes the admin's.

use super::{check_within_grants, user_payloads};
use crate::{Admission, View, admission::missing_constraints, scaled_spec};
use std::sync::Arc;
use swarm_state::{
    Change, CurrentVersion, Object, PayloadVersion, State, StoredSpec, VersionContent,
};
use swarm_types::{
    PayloadVersionId, STACK_IMAGE_LABEL, ServiceSpec, Version, access::stack_of,
    backups::policy::DUMP_LABEL, deploy::PayloadVersions, hooks::PRE_STOP_LABEL,
    members::PRIMARY_LABEL, validate::ImageReference,
};

/// Records that the client has sent the data of a version. `changes` store that version, unless the
/// state has it.
///
/// An admin takes over equal data. Equal data of a deployer changes nothing.
pub fn attribute_payload_version(
    state: &State,
    limited_author: Option<String>,
    id: PayloadVersionId,
    changes: &mut Vec<Change>,
) {
    // A deployer has sent data that the cluster already has.
    if limited_author.is_some() && state.payload_data(id.payload, id.number).is_some() {
        return;
    }

    // The batch writes the version anyway.
    for change in changes.iter_mut() {
        if let Change::Put { object: Object::PayloadVersion(written), .. } = change
            && written.id == id
        {
            Arc::make_mut(written).limited_author = limited_author;
            return;
        }
    }

    let stored = state.payload_version(id);
    let stored_author = stored.and_then(|stored| stored.limited_author.as_ref());
    if stored_author == limited_author.as_ref() {
        return;
    }

    let (version, content) = match stored {
        // Only the author changes, as when an admin sends the data of a deployer again.
        Some(stored) => (stored.version, stored.content.clone()),
        // A first version has no record yet.
        None => (Version::default(), VersionContent::Current(CurrentVersion::FIRST)),
    };
    let attributed = PayloadVersion { id, version, content, limited_author };
    changes.push(Change::update(Object::PayloadVersion(Arc::new(attributed))));
}

/// The author of a spec after an admin has edited it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateAuthor<'a> {
    /// No grant binds the spec.
    Admin,
    /// The spec stays the user data of this deployer.
    Deployer(&'a str),
}

impl UpdateAuthor<'_> {
    /// Returns the value for [`StoredSpec::limited_author`].
    #[must_use]
    pub fn into_limited_author(self) -> Option<String> {
        match self {
            Self::Admin => None,
            Self::Deployer(name) => Some(name.to_owned()),
        }
    }
}

/// Decides whose spec it is when an admin replaces `stored`. The admin takes a spec over with
/// another image, or by an edit that itself exceeds the grants. Any other edit leaves a revocation
/// in force.
///
/// A client keeps the deployed image while its label equals the stack file, and a deployer writes
/// that label. So an image that contradicts the label stays user data.
#[must_use]
pub fn attribute_update<'a>(
    view: &View,
    stored: &'a StoredSpec,
    spec: &ServiceSpec,
) -> UpdateAuthor<'a> {
    let Some(deployer) = stored.limited_author.as_deref() else { return UpdateAuthor::Admin };

    // The admin sets another image.
    if image_of(spec) != image_of(&stored.spec) {
        return UpdateAuthor::Admin;
    }

    // The admin's stack file names one image, and the deployer has left another one running.
    if contradicts_image_label(spec) {
        return UpdateAuthor::Deployer(deployer);
    }

    // The admin only scales or restarts the service.
    if scaled_spec(view, &stored.spec, spec).is_some() {
        return UpdateAuthor::Deployer(deployer);
    }

    // The admin adds what no deployer could, such as a bind without a grant.
    if adds_excess(view, deployer, &stored.spec, spec) {
        return UpdateAuthor::Admin;
    }

    // The admin adds what a deployer could too, such as an environment variable.
    UpdateAuthor::Deployer(deployer)
}

fn contradicts_image_label(spec: &ServiceSpec) -> bool {
    match (spec.labels.get(STACK_IMAGE_LABEL), image_of(spec)) {
        (Some(label), Some(image)) => !names_image(label, image),
        _ => false,
    }
}

fn names_image(label: &str, image: &str) -> bool {
    let (Ok(label), Ok(image)) = (ImageReference::parse(label), ImageReference::parse(image))
    else {
        return label == image;
    };

    let is_same_version = if label.digest.is_some() {
        label.digest == image.digest
    } else {
        // A label without a digest also names the image that is pinned to one.
        label.tag.as_deref().unwrap_or("latest") == image.tag.as_deref().unwrap_or("latest")
    };
    is_same_version && label.domain == image.domain && label.path == image.path
}

fn adds_excess(view: &View, author: &str, old: &ServiceSpec, new: &ServiceSpec) -> bool {
    // A deployer cannot deploy outside a stack.
    let Some(stack) = stack_of(&new.labels) else { return true };
    if check_within_grants(&view.state, author, new).is_ok() {
        return false;
    }

    let admission = Admission::of_stack(view, stack);
    let old_violations = admission.list_stored(old);
    if old_violations.is_empty() {
        return true;
    }

    // The old spec already exceeds the grants, as after a revocation. Only a new violation counts.
    admission.list_stored(new).iter().any(|violation| !old_violations.contains(violation))
}

/// Warns an admin whose edit lets the image or a command of a deployer exceed the policy of its
/// stack.
#[must_use]
pub fn describe_takeover(view: &View, stored: &StoredSpec, spec: &ServiceSpec) -> Option<String> {
    let author = stored.limited_author.as_deref()?;
    let stack = &view.state.access().restriction(&spec.labels)?.name;

    // The deployer's image no longer runs. No grant binds a later edit of this spec, so the
    // commands need their warning now, whether or not the spec exceeds the grants.
    if image_of(spec) != image_of(&stored.spec) {
        let commands = list_kept_commands(&stored.spec, spec);
        if commands.is_empty() {
            return None;
        }

        return Some(format!(
            "the new image ends the limits of stack {stack} for this service, and the service \
             still runs what {author} has written; review {}",
            commands.join(", ")
        ));
    }

    // The spec stays user data, so the grants still bind it.
    if attribute_update(view, stored, spec) != UpdateAuthor::Admin {
        return None;
    }

    let excess = check_within_grants(&view.state, author, spec).err()?;
    Some(format!(
        "the image that {author} has deployed now runs beyond the grants of stack {stack}: {excess}"
    ))
}

/// Names each part of `old` that runs a command in the task, and that `new` still has.
fn list_kept_commands(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let in_new = list_commands(new);

    let kept = list_commands(old).into_iter().filter(|command| in_new.contains(command));
    kept.map(|(name, _)| name).collect()
}

/// Returns the name of each part that runs a command, with its value.
fn list_commands(spec: &ServiceSpec) -> Vec<(String, &[String])> {
    let mut commands = Vec::new();

    if let Some(container) = &spec.task_template.container_spec {
        commands.push(("the entrypoint".to_owned(), container.command.as_slice()));
        commands.push(("the arguments".to_owned(), container.args.as_slice()));
        if let Some(check) = container.healthcheck.as_ref().filter(|check| check.test != ["NONE"]) {
            commands.push(("the health check".to_owned(), check.test.as_slice()));
        }
    }

    for label in [PRIMARY_LABEL, PRE_STOP_LABEL, DUMP_LABEL] {
        let value = spec.labels.get(label).map(std::slice::from_ref).unwrap_or_default();
        commands.push((format!("the label {label}"), value));
    }

    commands.retain(|(_, value)| !value.is_empty());
    commands
}

/// Adds the constraints of the stack to an admin's spec with user data. A service that runs without
/// them is not moved, but refused later.
pub fn complete_placement(
    state: &State,
    spec: &mut ServiceSpec,
    has_author: bool,
    versions: &PayloadVersions,
) {
    let Some(policy) = state.access().restriction(&spec.labels) else { return };

    let moves_tasks = state.service_named(&spec.name).is_some_and(|live| {
        !missing_constraints(policy, &live.current.spec.task_template).is_empty()
    });
    if moves_tasks {
        return;
    }

    let has_user_data = has_author || user_payloads(state, spec, versions).next().is_some();
    if !has_user_data {
        return;
    }

    for constraint in missing_constraints(policy, &spec.task_template) {
        let placement = spec.task_template.placement.get_or_insert_default();
        placement.constraints.push(constraint.to_owned());
    }
}

fn image_of(spec: &ServiceSpec) -> Option<&str> {
    Some(&spec.task_template.container_spec.as_ref()?.image)
}
