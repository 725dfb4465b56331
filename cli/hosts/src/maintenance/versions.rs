//! Applies the rules of `docs/guides/upgrade.md` to the versions of the hosts.

use super::members::RoleOrder;
use semver::Version;
use swarm_types::Release;

#[derive(Debug, Clone)]
pub struct HostVersion {
    pub name: String,
    pub version: String,
    pub is_manager: bool,
    /// Whether the host gets the package.
    pub is_selected: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    #[error("{name} has the invalid version {version:?}")]
    Invalid { name: String, version: String },
    #[error(
        "{name} has version {version}, but this command needs release {oldest} or later; upgrade \
         to {oldest} first, with the `swarm` of that release",
        oldest = Release::OLDEST_PEER
    )]
    TooOld { name: String, version: String },
    #[error(
        "{name} runs {version}, and a swarm may mix only two consecutive minor releases; install \
         the releases in between first"
    )]
    Gap { name: String, version: Version },
    #[error("{name} runs {version}, which is newer than the package; --allow-downgrade goes back")]
    Downgrade { name: String, version: Version },
    #[error("worker {worker} would run a newer release than manager {manager}; name both hosts")]
    WorkerAhead { worker: String, manager: String },
}

/// Refuses the programs of a release that this one cannot work with.
pub fn require_peer_version(name: &str, version: &str) -> Result<(), VersionError> {
    let (name, version) = (name.to_owned(), version.to_owned());

    match Release::of_version(&version) {
        None => Err(VersionError::Invalid { name, version }),
        Some(release) if release < Release::OLDEST_PEER => {
            Err(VersionError::TooOld { name, version })
        }
        Some(_) => Ok(()),
    }
}

/// Returns the order in which the selected hosts get the version `package`.
pub fn plan_upgrade(
    hosts: &[HostVersion],
    package: &str,
    allow_downgrade: bool,
) -> Result<RoleOrder, VersionError> {
    let package = parse_version("the package", package)?;

    let mut order = RoleOrder::ManagersFirst;
    let mut releases = Vec::new();
    for host in hosts {
        let version = parse_version(&host.name, &host.version)?;
        if !can_mix(&version, &package) {
            return Err(VersionError::Gap { name: host.name.clone(), version });
        }

        let is_downgrade = host.is_selected && version.cmp_precedence(&package).is_gt();
        if is_downgrade {
            if !allow_downgrade {
                return Err(VersionError::Downgrade { name: host.name.clone(), version });
            }
            order = RoleOrder::WorkersFirst;
        }

        let result = if host.is_selected { &package } else { &version };
        releases.push(((result.major, result.minor), host));
    }

    // A worker that is ahead of a manager is an error only if this upgrade includes one of them.
    for (release, manager) in releases.iter().filter(|(_, host)| host.is_manager) {
        let mut ahead = releases.iter().filter(|(other, host)| !host.is_manager && other > release);
        if let Some((_, worker)) =
            ahead.find(|(_, worker)| worker.is_selected || manager.is_selected)
        {
            return Err(VersionError::WorkerAhead {
                worker: worker.name.clone(),
                manager: manager.name.clone(),
            });
        }
    }

    Ok(order)
}

fn parse_version(name: &str, version: &str) -> Result<Version, VersionError> {
    require_peer_version(name, version)?;

    Version::parse(version)
        .map_err(|_| VersionError::Invalid { name: name.to_owned(), version: version.to_owned() })
}

/// The numbers do not show which minor release is the last of its major release, so each may
/// precede the next `X.0`.
fn can_mix(first: &Version, second: &Version) -> bool {
    match first.major.abs_diff(second.major) {
        0 => first.minor.abs_diff(second.minor) <= 1,
        1 => first.max(second).minor == 0,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first host is the manager. A version after `!` is not selected.
    fn plan(versions: &str, package: &str, allow_downgrade: bool) -> String {
        let host = |(index, text): (usize, &str)| HostVersion {
            name: format!("h{index}"),
            version: text.trim_start_matches('!').to_owned(),
            is_manager: index == 0,
            is_selected: !text.starts_with('!'),
        };
        format!(
            "{:?}",
            plan_upgrade(
                &Vec::from_iter(versions.split(' ').enumerate().map(host)),
                package,
                allow_downgrade
            )
        )
    }

    #[test]
    fn versions_decide_the_order_or_the_refusal() {
        for (versions, package, allow_downgrade, expected) in [
            ("7.1.0 7.1.0", "7.1.0", false, "ManagersFirst"),
            ("7.2.0-rc.1 7.1.3", "7.2.0", false, "ManagersFirst"),
            ("7.9.0 !7.9.0", "8.0.0", false, "ManagersFirst"),
            ("!7.1.0 7.1.0", "7.1.1", false, "ManagersFirst"),
            ("7.2.0 !7.1.0", "7.3.0", false, "Gap"),
            ("7.3.0", "7.1.0", true, "Gap"),
            ("7.9.0", "8.1.0", false, "Gap"),
            ("7.1.10", "7.1.9", false, "Downgrade"),
            ("7.2.0 7.1.0", "7.1.0", true, "WorkersFirst"),
            ("!7.1.0 7.1.0", "7.2.0", false, "WorkerAhead"),
            ("7.2.0 !7.2.0", "7.1.0", true, "WorkerAhead"),
            ("new", "7.1.0", false, "Invalid"),
        ] {
            let result = plan(versions, package, allow_downgrade);
            assert!(result.contains(expected), "{versions} to {package}: {result}");
        }
    }

    #[test]
    fn a_release_before_the_oldest_peer_is_refused_on_any_host_and_as_the_package() {
        let oldest = format!("{}.0", Release::OLDEST_PEER);
        let mut earlier = Version::parse(&oldest).unwrap();
        earlier.minor -= 1;

        let selected = plan(&earlier.to_string(), &oldest, false);
        let unselected = plan(&format!("{oldest} !{earlier}"), &oldest, false);
        let package = plan(&oldest, &earlier.to_string(), true);

        assert!(selected.contains(r#"TooOld { name: "h0""#), "{selected}");
        assert!(unselected.contains(r#"TooOld { name: "h1""#), "{unselected}");
        assert!(package.contains(r#"TooOld { name: "the package""#), "{package}");
        assert_eq!(plan(&oldest, &oldest, false), "Ok(ManagersFirst)");
    }
}
