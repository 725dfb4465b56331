//! Recognizes the templates of the Compose projects that release 0.2 has deployed.
//!
//! This is a question instead of a conversion, because a template is immutable. The agents hold it
//! under its id, and the tasks can read its labels.

use swarm_types::{ADDRESS_LABEL, SharedSpec, deploy::COMPOSE_LABEL, restart::RESTART_LABEL};

/// Whether the Compose file of the template may have had an `ipv4_address`, which release 0.2
/// ignored. That release also gave a project no label for its restarts.
#[must_use]
pub fn predates_fixed_addresses(template: &SharedSpec) -> bool {
    let has_label = |name: &str| template.service_labels.contains_key(name);
    has_label(COMPOSE_LABEL) && !has_label(RESTART_LABEL) && !has_label(ADDRESS_LABEL)
}
