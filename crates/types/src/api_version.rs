//! Parses, compares and prints versions of the Docker Engine API.

use std::{fmt, str::FromStr};

/// A version of the Docker Engine API, such as 1.51.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiVersion {
    pub major: u16,
    pub minor: u16,
}

impl ApiVersion {
    /// The oldest supported version. It is also assumed for a daemon that reports no version.
    pub const OLDEST: Self = Self::new(1, 24);
    /// The version of the Engine API specification that this product follows.
    pub const NEWEST: Self = Self::new(1, 56);

    #[must_use]
    pub const fn new(major: u16, minor: u16) -> Self {
        Self { major, minor }
    }

    /// Parses a version as dockerd does: a missing minor is zero, and further components are
    /// ignored.
    #[must_use]
    pub fn parse_lenient(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let major = parts.next()?.parse().ok()?;
        let minor = parts.next().unwrap_or("0").parse().ok()?;
        Some(Self::new(major, minor))
    }

    /// Returns whether this version is older than `1.minor`.
    #[must_use]
    pub fn is_before(self, minor: u16) -> bool {
        self < Self::new(1, minor)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid API version {text:?}")]
pub struct InvalidVersion {
    text: String,
}

/// Accepts exactly `MAJOR.MINOR`, with an optional leading `v`, as in `DOCKER_API_VERSION`.
impl FromStr for ApiVersion {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<ApiVersion, InvalidVersion> {
        let parse = || {
            let (major, minor) = text.strip_prefix('v').unwrap_or(text).split_once('.')?;
            Some(ApiVersion { major: major.parse().ok()?, minor: minor.parse().ok()? })
        };
        parse().ok_or_else(|| InvalidVersion { text: text.into() })
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
