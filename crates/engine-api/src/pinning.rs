//! Pins the image in the body of a service update, for the clients that omit it. Their second update to a tag would otherwise not roll.

use serde_json::{Value, json};
use swarm_types::distribution::{Distribution, unpinned_warning};

pub const IMAGE_POINTER: &str = "/TaskTemplate/ContainerSpec/Image";
/// From this major version on, `docker service update --image` does not ask for the digest.
const FIRST_CLIENT_WITHOUT_PINNING: u32 = 29;

#[must_use]
pub fn omits_pinning(user_agent: &[u8]) -> bool {
    let version = str::from_utf8(user_agent).ok().and_then(|agent| agent.strip_prefix("Docker-Client/"));
    version.and_then(|version| version.split('.').next()?.parse::<u32>().ok()).is_some_and(|major| major >= FIRST_CLIENT_WITHOUT_PINNING)
}

/// The spec must have the image `name`, and `stored` is the current image of the service. Returns a warning without a `distribution`.
pub fn pin_image(spec: &mut Value, name: &str, stored: &str, distribution: Option<Distribution>) -> Option<String> {
    let task = &mut spec["TaskTemplate"];
    match distribution {
        Some(distribution) => {
            task["ContainerSpec"]["Image"] = format!("{name}@{}", distribution.descriptor.digest).into();
            let platforms = distribution.platforms();
            // The manager rejects a placement of another type.
            if !platforms.is_empty() && (task["Placement"].is_object() || task["Placement"].is_null()) {
                task["Placement"]["Platforms"] = json!(platforms);
            }
            None
        }
        // Without its pin the next such update would change nothing, and could not be told from one that names no image.
        None if stored.starts_with(&format!("{name}@")) => {
            task["ContainerSpec"]["Image"] = stored.into();
            Some(format!("image {name} could not be accessed on a registry, so the service keeps its digest"))
        }
        None => Some(unpinned_warning(name)),
    }
}
