//! Parses the API version prefix of a path, and decides which versions the gateway accepts.

use swarm_types::ApiVersion;

/// The gateway accepts this version with every engine, and older ones if the engine does.
pub const OLDEST: ApiVersion = ApiVersion::OLDEST;
pub const NEWEST: ApiVersion = ApiVersion::NEWEST;

/// The texts are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedVersion {
    /// Also covers a malformed version.
    #[error(
        "client version {0} is too old. Minimum supported API version is {1}, please upgrade your \
         client to a newer version"
    )]
    TooOld(String, ApiVersion),
    #[error("client version {0} is too new. Maximum supported API version is {NEWEST}")]
    TooNew(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionedPath<'a> {
    pub version: Option<ApiVersion>,
    /// The path after the prefix, with its leading slash.
    pub path: &'a str,
}

/// Strips the prefix `/vN.M`, if there is one.
pub fn split(path: &str, oldest: ApiVersion) -> Result<VersionedPath<'_>, UnsupportedVersion> {
    let Some((text, rest)) = prefix(path) else {
        return Ok(VersionedPath { version: None, path });
    };

    match ApiVersion::parse_lenient(text) {
        Some(version) if version > NEWEST => Err(UnsupportedVersion::TooNew(text.to_owned())),
        Some(version) if version >= oldest => {
            Ok(VersionedPath { version: Some(version), path: rest })
        }
        _ => Err(UnsupportedVersion::TooOld(text.to_owned(), oldest)),
    }
}

fn prefix(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/v")?;
    let end = rest.find('/')?;
    let (version, path) = rest.split_at(end);

    let is_version =
        !version.is_empty() && version.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    is_version.then_some((version, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(path: &str) -> String {
        match split(path, OLDEST) {
            Ok(VersionedPath { version: Some(version), path }) => format!("{version} {path}"),
            Ok(VersionedPath { version: None, path }) => format!("- {path}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn prefixes_are_taken_off() {
        assert_eq!(text("/v1.24/info"), "1.24 /info");
        assert_eq!(text("/v1.56/containers/a/json"), "1.56 /containers/a/json");
        assert_eq!(text("/info"), "- /info");
        assert_eq!(text("/version"), "- /version");
        assert_eq!(text("/volumes/v1.40/x"), "- /volumes/v1.40/x");
        assert_eq!(text("/v1.40"), "- /v1.40");
        assert_eq!(text("/vx/info"), "- /vx/info");
        assert_eq!(text("/v1.41.2/info"), "1.41 /info");
    }

    #[test]
    fn versions_out_of_range_get_dockers_words() {
        let too_old = "is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version";
        for old in ["1.10", "0.9", "1", "..", "1..2"] {
            assert_eq!(text(&format!("/v{old}/info")), format!("client version {old} {too_old}"));
        }
        for new in ["1.99", "1.57", "2.0"] {
            let too_new =
                format!("client version {new} is too new. Maximum supported API version is 1.56");
            assert_eq!(text(&format!("/v{new}/info")), too_new);
        }
    }
}
