//! Marks the services that were deployed with `--compose`.

use crate::{Labels, Release};

/// The revisions of a stack hold the label, so a plan shows a change of the mode, and a rollback
/// restores it.
pub const COMPOSE_LABEL: &str = "swarm.compose";
/// Has the port that a deployment has read from the image for a route. It is part of the spec, so a
/// rollback restores it together with that image.
pub const DETECTED_PORT_LABEL: &str = "swarm.detected-port";
/// Sets [`Extensions::min_release`](crate::Extensions::min_release).
pub const MIN_RELEASE_LABEL: &str = "swarm.min-release";

/// Starts a *tie*: the constraint that keeps a service with its binds or its host. A worker chooses
/// its host name, but not its id. After a restore the tie stands for another node, so read it with
/// `swarm_specs::SpecConstraints`.
pub const NODE_CONSTRAINT: &str = "node.id==";

/// Marks the labels of a service as those of a Compose project.
pub fn add_compose_labels(labels: &mut Labels) {
    labels.insert(COMPOSE_LABEL.to_owned(), true.to_string());
    // The stored services have this label, so a deployment without it would change them all.
    labels.entry(MIN_RELEASE_LABEL.to_owned()).or_insert_with(|| Release::COMPOSE.to_string());
}
