//! Decides which writes are user data, and when an admin of the cluster takes such data over.

use super::{describe_excess, user_payloads};
use crate::{Admission, View, admission::missing_constraints, scaled_spec};
use std::sync::Arc;
use swarm_state::{
    Change, CurrentVersion, Object, PayloadVersion, State, StoredSpec, VersionContent,
};
use swarm_types::{
    PayloadVersionId, STACK_IMAGE_LABEL, ServiceSpec, Version, access::stack_of,
    deploy::PayloadVersions, validate::ImageReference,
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
    if limited_author.is_some() && state.payload_data(id.payload, id.number).is_some() {
        return;
    }
    for change in changes.iter_mut() {
        if let Change::Put { object: Object::PayloadVersion(written), .. } = change
            && written.id == id
        {
            Arc::make_mut(written).limited_author = limited_author;
            return;
        }
    }
    let stored = state.payload_version(id);
    if stored.and_then(|stored| stored.limited_author.as_ref()) != limited_author.as_ref() {
        let version = stored.map_or(Version::default(), |stored| stored.version);
        let content = stored.map_or(VersionContent::Current(CurrentVersion::FIRST), |stored| {
            stored.content.clone()
        });
        changes.push(Change::update(Object::PayloadVersion(Arc::new(PayloadVersion {
            id,
            version,
            content,
            limited_author,
        }))));
    }
}

/// Returns the author that remains when an admin replaces `stored`. The admin takes a spec over
/// with another image, or by an edit that itself exceeds the grants. Any other edit leaves a
/// revocation in force.
///
/// A client keeps the deployed image while its label equals the stack file, and a deployer writes
/// that label. So an image that contradicts the label stays user data.
#[must_use]
pub fn attribute_update(view: &View, stored: &StoredSpec, spec: &ServiceSpec) -> Option<String> {
    let author =
        stored.limited_author.as_ref().filter(|_| image_of(spec) == image_of(&stored.spec))?;
    let remains = spec
        .labels
        .get(STACK_IMAGE_LABEL)
        .zip(image_of(spec))
        .is_some_and(|(label, image)| !names_image(label, image))
        || scaled_spec(view, &stored.spec, spec).is_some()
        || !adds_excess(view, author, &stored.spec, spec);
    remains.then(|| author.clone())
}

fn names_image(label: &str, image: &str) -> bool {
    let [Ok(label), Ok(image)] = [label, image].map(ImageReference::parse) else {
        return label == image;
    };
    let [label_tag, image_tag] =
        [&label, &image].map(|reference| reference.tag.as_deref().unwrap_or("latest"));
    let is_same_version =
        if label.digest.is_some() { label.digest == image.digest } else { label_tag == image_tag };
    is_same_version && label.domain == image.domain && label.path == image.path
}

fn adds_excess(view: &View, author: &str, old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let Some(stack) = stack_of(&new.labels) else { return true };
    let admission = Admission::of_stack(view, stack);
    let known = admission.list_stored(old);
    describe_excess(&view.state, author, new).is_some()
        && (known.is_empty()
            || admission.list_stored(new).iter().any(|violation| !known.contains(violation)))
}

/// Warns an admin whose edit lets the image of a deployer exceed the policy of its stack.
#[must_use]
pub fn describe_takeover(view: &View, stored: &StoredSpec, spec: &ServiceSpec) -> Option<String> {
    let author =
        stored.limited_author.as_ref().filter(|_| image_of(spec) == image_of(&stored.spec))?;
    let stack = &view.state.access().restriction(&spec.labels)?.name;
    let excess = attribute_update(view, stored, spec)
        .is_none()
        .then(|| describe_excess(&view.state, author, spec))??;
    Some(format!(
        "the image that {author} has deployed now runs beyond the grants of stack {stack}: {excess}"
    ))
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
    if !moves_tasks && (has_author || user_payloads(state, spec, versions).next().is_some()) {
        for constraint in missing_constraints(policy, &spec.task_template) {
            spec.task_template
                .placement
                .get_or_insert_default()
                .constraints
                .push(constraint.to_owned());
        }
    }
}

fn image_of(spec: &ServiceSpec) -> Option<&str> {
    Some(&spec.task_template.container_spec.as_ref()?.image)
}
