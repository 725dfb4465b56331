//! Decides which API version Swarm offers to its clients, and which one it sends to an engine.
//!
//! For example, an engine accepts 1.60 to 1.99, and Swarm knows the API up to 1.56. A client gets
//! the offer 1.56, and the engine gets its requests as 1.60.

use serde_json::Value;
use swarm_types::ApiVersion;

const NEWEST_FIELD: &str = "ApiVersion";
const OLDEST_FIELD: &str = "MinAPIVersion";

/// The API versions that an engine accepts. They may all be later than [`ApiVersion::NEWEST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiRange {
    /// Never later than `newest`.
    oldest: ApiVersion,
    newest: ApiVersion,
}

impl ApiRange {
    /// The range of an engine that names no minimum.
    #[must_use]
    pub fn up_to(newest: ApiVersion) -> Self {
        Self { oldest: ApiVersion::OLDEST.min(newest), newest }
    }

    /// Reads the response to `GET /version`. Returns `None` if it names no valid version.
    #[must_use]
    pub fn of_engine(version: &Value) -> Option<Self> {
        let newest = read_version(&version[NEWEST_FIELD])?;
        let oldest = read_version(&version[OLDEST_FIELD]).unwrap_or(ApiVersion::OLDEST);

        Some(Self { oldest: oldest.min(newest), newest })
    }

    #[must_use]
    pub fn oldest(self) -> ApiVersion {
        self.oldest
    }

    /// Returns the version in which the engine gets a request of the version `requested`.
    #[must_use]
    pub fn closest(self, requested: ApiVersion) -> ApiVersion {
        requested.clamp(self.oldest, self.newest)
    }

    /// Returns the newest version that Swarm offers in front of this engine.
    #[must_use]
    pub fn offered(self) -> ApiVersion {
        self.newest.min(ApiVersion::NEWEST)
    }
}

/// Lowers the versions in an engine's response to `GET /version` to those that Swarm accepts.
pub fn limit_offer(version: &mut Value) {
    limit_fields(version);

    let components = version.get_mut("Components").and_then(Value::as_array_mut);
    for component in components.into_iter().flatten() {
        if component["Name"] == "Engine"
            && let Some(details) = component.get_mut("Details")
        {
            limit_fields(details);
        }
    }
}

fn limit_fields(object: &mut Value) {
    for name in [NEWEST_FIELD, OLDEST_FIELD] {
        if let Some(field) = object.get_mut(name)
            && let Some(of_engine) = read_version(field)
        {
            *field = ApiRange::up_to(of_engine).offered().to_string().into();
        }
    }
}

fn read_version(field: &Value) -> Option<ApiVersion> {
    field.as_str().and_then(ApiVersion::parse_lenient)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_request_gets_the_closest_version_of_the_engine() {
        for (oldest, newest, requested, sent, offered) in [
            ("1.12", "1.41", 56, 41, 41),
            ("1.12", "1.41", 40, 40, 41),
            ("1.44", "1.52", 24, 44, 52),
            ("1.60", "1.99", 56, 60, ApiVersion::NEWEST.minor),
            ("none", "1.41", 12, 24, 41),
            ("1.50", "1.41", 24, 41, 41),
        ] {
            let version = json!({"MinAPIVersion": oldest, "ApiVersion": newest});

            let range = ApiRange::of_engine(&version).unwrap();

            assert_eq!(range.closest(ApiVersion::new(1, requested)).minor, sent, "{version}");
            assert_eq!(range.offered().minor, offered, "{version}");
        }
    }
}
