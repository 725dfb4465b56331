//! Pins the image in the body of a service update, for the clients that omit it. Their second
//! update to a tag would otherwise not roll. For every docker CLI, a tag keeps its digest while its
//! registry fails.

use serde_json::{Value, json};
use swarm_types::distribution::{Distribution, kept_digest_warning, unpinned_warning};

pub const IMAGE_POINTER: &str = "/TaskTemplate/ContainerSpec/Image";
/// From this major version on, `docker service update --image` does not ask for the digest.
const FIRST_CLIENT_WITHOUT_PINNING: u32 = 29;

/// A version of the docker CLI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerCli {
    /// It sends a tag without a digest after a failed look-up, and with `--no-resolve-image`.
    Pins,
    OmitsPinning,
}

impl DockerCli {
    #[must_use]
    pub fn of_user_agent(user_agent: &[u8]) -> Option<Self> {
        let version = str::from_utf8(user_agent).ok()?.strip_prefix("Docker-Client/")?;
        let major: u32 = version.split('.').next()?.parse().ok()?;
        Some(if major >= FIRST_CLIENT_WITHOUT_PINNING { Self::OmitsPinning } else { Self::Pins })
    }

    /// Whether an update from the image `stored` to the tag `name` needs a look-up.
    #[must_use]
    pub fn needs_lookup(self, name: &str, stored: &str) -> bool {
        self == Self::OmitsPinning || has_digest_for(stored, name)
    }
}

fn has_digest_for(image: &str, tag: &str) -> bool {
    image.split_once('@').is_some_and(|(named, _)| named == tag)
}

/// The spec must have the image `name`, and `stored` is the current image of the service. Returns a
/// warning without a `distribution`.
pub fn pin_image(
    client: DockerCli,
    spec: &mut Value,
    name: &str,
    stored: &str,
    distribution: Option<Distribution>,
) -> Option<String> {
    let task = &mut spec["TaskTemplate"];
    match distribution {
        // The registry responds, so the client has omitted the digest on purpose.
        Some(_) if client == DockerCli::Pins => None,
        Some(distribution) => {
            task["ContainerSpec"]["Image"] =
                format!("{name}@{}", distribution.descriptor.digest).into();

            let platforms = distribution.platforms();
            // The manager rejects a placement of another type.
            if !platforms.is_empty()
                && (task["Placement"].is_object() || task["Placement"].is_null())
            {
                task["Placement"]["Platforms"] = json!(platforms);
            }
            None
        }
        // Without its pin the next such update would change nothing, and could not be told from one
        // that names no image.
        None if has_digest_for(stored, name) => {
            task["ContainerSpec"]["Image"] = stored.into();
            Some(kept_digest_warning(name))
        }
        None => Some(unpinned_warning(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_keeps_the_digest_for_every_docker_cli() {
        for (version, has_response, expected) in [
            ("28.2", false, "web:1@old"),
            ("28.2", true, "web:1"),
            ("29.5", false, "web:1@old"),
            ("29.5", true, "web:1@new"),
        ] {
            let client =
                DockerCli::of_user_agent(format!("Docker-Client/{version}").as_bytes()).unwrap();
            let distribution = has_response
                .then(|| serde_json::from_value(json!({"Descriptor": {"digest": "new"}})).unwrap());
            let mut spec = json!({"TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}});
            assert!(client.needs_lookup("web:1", "web:1@old"));
            pin_image(client, &mut spec, "web:1", "web:1@old", distribution);
            assert_eq!(spec.pointer(IMAGE_POINTER).unwrap(), expected, "{version} {has_response}");
        }
        assert!(!DockerCli::Pins.needs_lookup("web:2", "web:1@old"));
    }
}
