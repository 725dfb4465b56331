//! Translates between the users and groups of a container and those of its host.
//!
//! For example, `/etc/subuid` gives the user of `userns-remap` 65536 ids from 100000. The user 999
//! of a container then is 100999 on the host, and only a secret with that owner is its own.

use crate::config::has_security_option;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{fmt, fs, io};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdKind {
    User,
    Group,
}

impl fmt::Display for IdKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::Group => "group",
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdMappingError {
    #[error("dockerd has userns-remap, but its directory {0} names no user and group")]
    UnknownRoot(String),
    #[error("dockerd has userns-remap, but {path} is unreadable")]
    Read { path: &'static str, source: io::Error },
    #[error("dockerd has userns-remap, but no range in {path} begins at {root}")]
    NoRange { path: &'static str, root: u32 },
    #[error("the {kind} {id} is beyond the range that userns-remap has on this node")]
    BeyondRange { kind: IdKind, id: u32 },
}

/// The user namespace of an engine's containers. The default maps each id to itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMapping(Option<Remapping>);

/// The ids of the container count from 0 through the ranges, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Remapping {
    users: Vec<HostRange>,
    groups: Vec<HostRange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct HostRange {
    first: u32,
    count: u32,
}

impl IdMapping {
    /// Takes the response of this host's engine to `GET /info`. That tells what is in effect, while
    /// `daemon.json` may have changed since the start. Blocks briefly.
    ///
    /// # Errors
    /// Fails if the engine remaps, and `/etc/subuid` or `/etc/subgid` lacks its range.
    pub fn observe(info: &Value) -> Result<Self, IdMappingError> {
        if !has_security_option(info, "name=userns") {
            return Ok(Self::default());
        }

        let directory = info["DockerRootDir"].as_str().unwrap_or_default();
        let (uid, gid) = parse_root_ids(directory)
            .ok_or_else(|| IdMappingError::UnknownRoot(directory.to_owned()))?;

        let users = read_ranges("/etc/subuid", uid)?;
        let groups = read_ranges("/etc/subgid", gid)?;
        Ok(Self(Some(Remapping { users, groups })))
    }

    /// Gives users and groups `count` ids of the host from `first`.
    #[must_use]
    pub fn with_range(first: u32, count: u32) -> Self {
        let ranges = vec![HostRange { first, count }];
        Self(Some(Remapping { users: ranges.clone(), groups: ranges }))
    }

    /// Returns a mapping in which each id belongs to the host alone.
    #[must_use]
    pub fn empty() -> Self {
        Self(Some(Remapping::default()))
    }

    #[must_use]
    pub fn is_identity(&self) -> bool {
        self.0.is_none()
    }

    /// # Errors
    /// [`IdMappingError::BeyondRange`] if no container of this engine can have the id.
    pub fn to_host(&self, kind: IdKind, id: u32) -> Result<u32, IdMappingError> {
        let Some(ranges) = self.ranges(kind) else { return Ok(id) };

        let mut offset = id;
        for range in ranges {
            if offset < range.count {
                return Ok(range.first + offset);
            }
            offset -= range.count;
        }
        Err(IdMappingError::BeyondRange { kind, id })
    }

    /// Returns `None` for an id that belongs to the host alone. A container sees it as `nobody`.
    #[must_use]
    pub fn to_container(&self, kind: IdKind, host_id: u32) -> Option<u32> {
        let Some(ranges) = self.ranges(kind) else { return Some(host_id) };

        let mut earlier_ids: u32 = 0;
        for range in ranges {
            if (range.first..range.first + range.count).contains(&host_id) {
                return earlier_ids.checked_add(host_id - range.first);
            }
            earlier_ids = earlier_ids.checked_add(range.count)?;
        }
        None
    }

    /// Returns the host's user and group for those of a container.
    ///
    /// # Errors
    /// Fails like [`Self::to_host`].
    pub fn to_host_owner(&self, uid: u32, gid: u32) -> Result<(u32, u32), IdMappingError> {
        Ok((self.to_host(IdKind::User, uid)?, self.to_host(IdKind::Group, gid)?))
    }

    fn ranges(&self, kind: IdKind) -> Option<&[HostRange]> {
        let remapping = self.0.as_ref()?;
        Some(match kind {
            IdKind::User => &remapping.users,
            IdKind::Group => &remapping.groups,
        })
    }
}

/// A remapping engine works in a directory such as `/var/lib/docker/100000.100000`.
fn parse_root_ids(directory: &str) -> Option<(u32, u32)> {
    let (uid, gid) = directory.rsplit('/').next()?.split_once('.')?;
    Some((uid.parse().ok()?, gid.parse().ok()?))
}

fn read_ranges(path: &'static str, root: u32) -> Result<Vec<HostRange>, IdMappingError> {
    let text = fs::read_to_string(path).map_err(|source| IdMappingError::Read { path, source })?;
    select_ranges(&text, root).ok_or(IdMappingError::NoRange { path, root })
}

/// Returns all ranges of the account whose first range begins at `root`.
fn select_ranges(file: &str, root: u32) -> Option<Vec<HostRange>> {
    let lines = Vec::from_iter(file.lines().filter_map(parse_line));

    for (account, _) in lines.iter().filter(|(_, range)| range.first == root) {
        let of_account = lines.iter().filter(|(name, _)| name == account);
        let ranges = Vec::from_iter(of_account.map(|(_, range)| *range));
        if ranges[0].first == root {
            return Some(ranges);
        }
    }
    None
}

/// Parses `ACCOUNT:FIRST:COUNT`, and skips a comment.
fn parse_line(line: &str) -> Option<(&str, HostRange)> {
    let [account, first, count] = Vec::from_iter(line.trim().split(':'))[..] else { return None };
    let range = HostRange { first: first.parse().ok()?, count: count.parse().ok()? };

    let overflows = range.first.checked_add(range.count).is_none();
    if account.starts_with('#') || overflows { None } else { Some((account, range)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_count_through_all_ranges_of_the_account() {
        let file = "#old:500000:9\nops:100000:65536\nremap:500000:10\nremap:200000:1000\n";

        let users = select_ranges(file, 500_000).unwrap();
        let ids = IdMapping(Some(Remapping { users, groups: Vec::new() }));

        for (id, host_id) in [(0, 500_000), (9, 500_009), (10, 200_000), (1009, 200_999)] {
            assert_eq!(ids.to_host(IdKind::User, id).unwrap(), host_id);
            assert_eq!(ids.to_container(IdKind::User, host_id), Some(id));
        }
        assert!(ids.to_host(IdKind::User, 1010).is_err());
        assert_eq!(ids.to_container(IdKind::User, 500_010), None);
        assert_eq!(select_ranges(file, 200_000), None);
    }
}
