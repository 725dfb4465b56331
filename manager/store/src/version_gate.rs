//! Decides whether the managers' releases allow a new kind of object or label, and whether a
//! manager's release allows it to join.
//!
//! An older manager cannot decode a newer kind of object, and ignores a newer label. So all members
//! must report a sufficient release before the first use, and `Cluster::min_release` then keeps
//! older managers out. These functions are pure.
//!
//! Invariants:
//! - The minimum is in the state and never decreases, so a new leader or a manager that is down
//!   blocks no feature in use.
//! - A restore needs no response from a manager whose node is down
//!   ([`Requirement::ignores_lost_managers`]).
//! - The leader adds no member below the minimum. One lock serializes joins and the gate.
//! - A manager stops when its snapshot or its log has a minimum above its release, because it would
//!   ignore or drop data.
//! - A label that its service already has passes admission and the gate, so every stored service
//!   can be scaled and rolled back.

use swarm_state::Requirement;
use swarm_types::Release;

/// The response of a Raft member, voter or learner, to the leader's query.
pub(crate) struct MemberVersion {
    /// The name of the node, for errors.
    pub(crate) node: String,
    /// `None` if the member did not respond.
    pub(crate) version: Option<String>,
    pub(crate) is_node_down: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} needs release {} or later on all managers, but {}; upgrade, start or demote these managers",
    requirement.feature, requirement.release, obstacles.join(", and ")
)]
pub struct FeatureUnavailable {
    requirement: Requirement,
    obstacles: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the managers of this swarm need release {min_release} or later, but this node {obstacle}; \
     upgrade it to release {min_release} first"
)]
pub struct ManagerTooOld {
    min_release: Release,
    obstacle: String,
}

/// A member that does not respond counts as too old, because the operator may have downgraded it
/// since its last response. A requirement may ignore it if its node is down too.
pub(crate) fn check_members(
    requirement: &Requirement,
    members: &[MemberVersion],
) -> Result<(), FeatureUnavailable> {
    let describe = |member: &MemberVersion| {
        let is_lost = member.version.is_none() && member.is_node_down;
        if is_lost && requirement.ignores_lost_managers() {
            return None;
        }

        let reason = obstacle(requirement.release, member.version.as_deref())?;
        Some(format!("{} {reason}", member.node))
    };
    let obstacles: Vec<String> = members.iter().filter_map(describe).collect();

    if obstacles.is_empty() {
        Ok(())
    } else {
        Err(FeatureUnavailable { requirement: requirement.clone(), obstacles })
    }
}

pub fn check_joining_manager(min_release: Release, version: &str) -> Result<(), ManagerTooOld> {
    match obstacle(min_release, Some(version)) {
        Some(obstacle) => Err(ManagerTooOld { min_release, obstacle }),
        None => Ok(()),
    }
}

/// Refuses a new member that is older than [`Release::OLDEST_PEER`]. A present member stays, because
/// the quorum may depend on it.
pub fn check_new_member(version: &str) -> Result<(), ManagerTooOld> {
    match Release::of_version(version) {
        Some(_) => check_joining_manager(Release::OLDEST_PEER, version),
        // Each release reports a valid version, so this is no outdated one.
        None => Ok(()),
    }
}

/// Returns why a manager with this version may lack the release.
fn obstacle(required: Release, version: Option<&str>) -> Option<String> {
    if required <= Release::FIRST {
        return None;
    }

    match version.map(Release::of_version) {
        Some(Some(release)) if release < required => Some(format!("runs {release}")),
        Some(Some(_)) => None,
        Some(None) => Some("reports no valid version".into()),
        None => Some("does not respond".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::{Feature, Table};

    const REQUIRED: Release = Release::new(0, 9);

    #[test]
    fn a_feature_needs_a_sufficient_version_from_every_member() {
        let requirement =
            Requirement { release: REQUIRED, feature: Feature::Table(Table::Configs) };
        let cases: [(&[Option<&str>], &[&str]); 9] = [
            (&[Some("0.9.0")], &[]),
            (&[Some("0.9.7"), Some("0.10.0"), Some("1.0.0")], &[]),
            (&[Some("0.9.0-rc.1"), Some("0.9.0+build.5")], &[]),
            (&[Some("0.9.0"), Some("0.8.99"), Some("0.9.0")], &["m1 runs 0.8"]),
            (&[Some("0.9.0"), Some("0.9.0"), None], &["m2 does not respond"]),
            (&[Some("")], &["m0 reports no valid version"]),
            (
                &[Some("0.9"), Some("v0.9.0")],
                &["m0 reports no valid version", "m1 reports no valid version"],
            ),
            (
                &[Some("0.9.x"), Some("0.99999999999.0")],
                &["m0 reports no valid version", "m1 reports no valid version"],
            ),
            (&[None, Some("0.1.0")], &["m0 does not respond", "m1 runs 0.1"]),
        ];
        for (versions, expected) in cases {
            let member = |(n, version): (usize, &Option<&str>)| MemberVersion {
                node: format!("m{n}"),
                version: version.map(str::to_owned),
                is_node_down: false,
            };
            let members: Vec<_> = versions.iter().enumerate().map(member).collect();
            let obstacles =
                check_members(&requirement, &members).err().map(|error| error.obstacles);
            assert_eq!(obstacles.unwrap_or_default(), expected, "{versions:?}");
        }
    }

    #[test]
    fn a_manager_below_the_oldest_peer_becomes_no_member() {
        let refusal = check_new_member("0.2.0").expect_err("refused").to_string();

        assert!(
            refusal.ends_with("this node runs 0.2; upgrade it to release 0.3 first"),
            "{refusal}"
        );
        assert_eq!(check_new_member("0.3.0"), Ok(()));
    }

    #[test]
    fn a_joining_manager_needs_the_minimum_release() {
        for (min_release, version, is_admitted) in [
            (Release::FIRST, "0.1.0", true),
            (Release::FIRST, "", true),
            (REQUIRED, "0.9.0", true),
            (REQUIRED, "0.10.0", true),
            (REQUIRED, "0.8.3", false),
            (REQUIRED, "", false),
            (REQUIRED, "next", false),
        ] {
            assert_eq!(
                check_joining_manager(min_release, version).is_ok(),
                is_admitted,
                "{min_release} {version}"
            );
        }
    }
}
