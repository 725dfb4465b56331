//! Decides whether the image of a node may replace what services run, while their registry gives no
//! verdict. Does no I/O.
//!
//! For example, `db` runs the registry's `postgres:17`, and a manager has an older image under that
//! tag. The registry responds with 429. To the agent that looks like a cluster without a registry,
//! whose operator has loaded the image. The difference is in what `db` runs: a build makes way for
//! another build, and a registry's image only for a later act of the operator.

use std::collections::BTreeMap;
use swarm_protocol::images::{FindImageResponse, ImageName};
use swarm_types::Timestamp;

/// What the services with one tag run.
#[derive(Debug, Default)]
pub struct DeployedImages {
    /// The last time at which a service got each image.
    pinned: BTreeMap<ImageName, Timestamp>,
    /// Whether the leader has read the manifest of one of `pinned` from a registry.
    is_confirmed: bool,
    has_unpinned: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Replacement<'a> {
    Allowed,
    Refused,
    /// Allowed if the nodes have each of these as a build.
    OfBuilds(Vec<&'a ImageName>),
}

impl DeployedImages {
    pub(super) fn of(search: &FindImageResponse) -> Self {
        let with_time = |pinned: &ImageName| {
            (pinned.clone(), search.deployed_at.get(pinned).copied().unwrap_or_default())
        };

        Self {
            pinned: search.deployed.iter().map(with_time).collect(),
            is_confirmed: !search.recorded_configs.is_empty(),
            has_unpinned: search.is_deployed_unpinned,
        }
    }

    /// `named_at` is the time at which the operator built or tagged the `candidate`. It is `None`
    /// for an image that may be pulled.
    pub(super) fn judge(
        &self,
        candidate: &ImageName,
        named_at: Option<Timestamp>,
    ) -> Replacement<'_> {
        // Nothing tells where the tasks of a tag without a digest have their image from.
        let has_only_unpinned = self.has_unpinned && self.pinned.is_empty();
        if has_only_unpinned && named_at.is_none() {
            return Replacement::Refused;
        }

        // The operator has chosen the candidate over each image that was deployed before it.
        let contested: Vec<_> = self
            .pinned
            .iter()
            .filter(|(pinned, since)| *pinned != candidate && named_at <= Some(**since))
            .map(|(pinned, _)| pinned)
            .collect();

        if contested.is_empty() {
            Replacement::Allowed
        } else if self.is_confirmed {
            Replacement::Refused
        } else {
            Replacement::OfBuilds(contested)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Replacement::{Allowed, OfBuilds, Refused};

    #[test]
    fn only_a_later_act_of_the_operator_replaces_an_image_that_may_be_pulled() {
        let [old, new] = ["1", "2"]
            .map(|digit| ImageName::parse(&format!("db@sha256:{}", digit.repeat(64))).unwrap());
        let pinning = |image: &ImageName| DeployedImages {
            pinned: [(image.clone(), Timestamp::from_nanos(5))].into(),
            ..DeployedImages::default()
        };
        let confirmed = || DeployedImages { is_confirmed: true, ..pinning(&old) };
        let unpinned = || DeployedImages { has_unpinned: true, ..DeployedImages::default() };
        let mut partly_updated = pinning(&old);
        partly_updated.pinned.insert(new.clone(), Timestamp::from_nanos(7));

        for (deployed, named_at, expected) in [
            (DeployedImages::default(), None, Allowed),
            (pinning(&new), None, Allowed),
            (partly_updated, Some(6), Allowed),
            (pinning(&old), None, OfBuilds(vec![&old])),
            (pinning(&old), Some(4), OfBuilds(vec![&old])),
            (pinning(&old), Some(6), Allowed),
            (confirmed(), None, Refused),
            (confirmed(), Some(4), Refused),
            (confirmed(), Some(6), Allowed),
            (unpinned(), None, Refused),
            (unpinned(), Some(4), Allowed),
        ] {
            let replacement = deployed.judge(&new, named_at.map(Timestamp::from_nanos));

            assert_eq!(replacement, expected, "{deployed:?} {named_at:?}");
        }
    }
}
