//! Decides which writes are user data, and when an admin of the cluster takes such data over.

use super::{describe_excess, user_payloads};
use crate::{Admission, View, admission::missing_constraints, scaled_spec};
use std::sync::Arc;
use swarm_state::{Change, CurrentVersion, Object, PayloadVersion, State, StoredSpec, VersionContent};
use swarm_types::{PayloadVersionId, STACK_IMAGE_LABEL, ServiceSpec, Version, deploy::PayloadVersions, validate::ImageReference};

/// Records that the client has sent the data of a version. `changes` store that version, unless the state has it.
///
/// An admin takes over equal data. Equal data of a deployer changes nothing.
pub fn attribute_payload_version(state: &State, limited_author: Option<String>, id: PayloadVersionId, changes: &mut Vec<Change>) {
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
        let content = stored.map_or(VersionContent::Current(CurrentVersion::FIRST), |stored| stored.content.clone());
        changes.push(Change::update(Object::PayloadVersion(Arc::new(PayloadVersion { id, version, content, limited_author }))));
    }
}

/// Returns the author that remains when an admin replaces `stored`. The admin takes a spec over with another image, or by an edit that
/// exceeds the grants.
///
/// A client keeps the deployed image while its label equals the stack file, and a deployer writes that label. So an image that contradicts
/// the label stays user data.
#[must_use]
pub fn attribute_update(view: &View, stored: &StoredSpec, spec: &ServiceSpec) -> Option<String> {
    let author = stored.limited_author.as_ref().filter(|_| image_of(spec) == image_of(&stored.spec))?;
    let repository = |image: &str| ImageReference::parse(image).ok().map(|image| (image.domain, image.path));
    let remains = spec.labels.get(STACK_IMAGE_LABEL).is_some_and(|label| repository(label) != image_of(spec).and_then(repository))
        || scaled_spec(view, &stored.spec, spec).is_some()
        || describe_excess(&view.state, author, spec).is_none();
    remains.then(|| author.clone())
}

/// Warns an admin whose edit gives a host or another stack to the image of a deployer.
#[must_use]
pub fn describe_takeover(view: &View, stored: &StoredSpec, spec: &ServiceSpec) -> Option<String> {
    let author = stored.limited_author.as_ref().filter(|_| image_of(spec) == image_of(&stored.spec))?;
    let stack = &view.state.access().restriction(&spec.labels)?.name;
    let is_privileged = Admission::of_stack(view, stack).is_privileged(spec);
    is_privileged.then(|| format!("the image that {author} has deployed now runs beyond the grants of stack {stack}"))
}

/// Adds the constraints of the stack to an admin's spec with user data. A service that runs without them is not moved, but refused later.
pub fn complete_placement(state: &State, spec: &mut ServiceSpec, has_author: bool, versions: &PayloadVersions) {
    let Some(policy) = state.access().restriction(&spec.labels) else { return };
    let moves_tasks =
        state.service_named(&spec.name).is_some_and(|live| !missing_constraints(policy, &live.current.spec.task_template).is_empty());
    if !moves_tasks && (has_author || user_payloads(state, spec, versions).next().is_some()) {
        for constraint in missing_constraints(policy, &spec.task_template) {
            spec.task_template.placement.get_or_insert_default().constraints.push(constraint.to_owned());
        }
    }
}

fn image_of(spec: &ServiceSpec) -> Option<&str> {
    Some(&spec.task_template.container_spec.as_ref()?.image)
}
