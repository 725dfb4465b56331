//! Defines the release numbers that the version gate compares.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A minor release, such as 0.2. Patch releases and pre-releases store the same kinds of objects
/// and labels as their minor release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// Every manager knows the features of this release, so they need no gate.
    pub const FIRST: Self = Self::new(0, 1);

    pub const V0_2: Self = Self::new(0, 2);

    pub const V0_3: Self = Self::new(0, 3);

    pub const V0_4: Self = Self::new(0, 4);

    /// The first release with `stack deploy --compose`.
    pub const COMPOSE: Self = Self::V0_2;

    /// The first release with `swarm update --encrypt=on`.
    pub const DATA_PATH_ENCRYPTION: Self = Self::V0_2;

    /// The first release with the settings of the proxy's entry points and middlewares.
    pub const ENTRY_POINTS: Self = Self::V0_2;

    /// The first release in which a slot waits for its data without a label.
    pub const DEFAULT_WAITS: Self = Self::new(0, 4);

    /// The oldest release whose managers may join, and whose agents get a session. The files of all
    /// releases stay readable.
    pub const OLDEST_PEER: Self = Self::V0_3;

    pub const CURRENT: Self = match (
        u32::from_str_radix(env!("CARGO_PKG_VERSION_MAJOR"), 10),
        u32::from_str_radix(env!("CARGO_PKG_VERSION_MINOR"), 10),
    ) {
        (Ok(major), Ok(minor)) => Self::new(major, minor),
        _ => panic!("the version of the workspace consists of numbers"),
    };

    #[must_use]
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// Parses `MAJOR.MINOR`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        let release = Self::new(major.parse().ok()?, minor.parse().ok()?);

        // Rust also parses `+1` and `01`.
        (release.to_string() == text).then_some(release)
    }

    /// Returns the release of a full version, such as `0.2.1` or `0.2.0-rc.1`.
    #[must_use]
    pub fn of_version(version: &str) -> Option<Self> {
        let (release, patch) = version.split(['-', '+']).next()?.rsplit_once('.')?;
        patch.parse::<u32>().ok()?;
        Self::parse(release)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
