//! Decides which build a client's tag names. Does no I/O.

use swarm_protocol::images::{ImageCopy, SearchKind};

/// Whether the builds that services have pinned compete with the tags of the nodes.
///
/// A silent node may have the newest build. Without any tag, the alternative to the deployed build is a service that cannot start.
pub(super) fn considers_deployed(kind: SearchKind, is_search_incomplete: bool, has_tag: bool) -> bool {
    is_search_incomplete || (kind == SearchKind::ForService && !has_tag)
}

/// Whether a deployed build takes precedence over the best tag of the nodes.
pub(super) fn prefers_deployed(deployed: &ImageCopy, tagged: Option<&ImageCopy>) -> bool {
    tagged.is_none_or(|tagged| !tagged.has_name || tagged.tagged_at < deployed.created_at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{Platform, Timestamp};

    #[test]
    fn a_deployed_build_is_replaced_only_by_a_tag_that_is_known_to_be_the_newest() {
        use SearchKind::{ForClient, ForService};
        let copy = |has_name, nanos| {
            let time = Timestamp::from_nanos(nanos);
            ImageCopy { platform: Platform::default(), has_name, is_in_registry: false, created_at: time, tagged_at: time }
        };
        for (kind, is_incomplete, tagged, keeps_deployed) in [
            (ForService, false, None, true),
            (ForService, false, Some(copy(false, 9)), true),
            (ForService, false, Some(copy(true, 1)), false),
            (ForService, true, Some(copy(true, 1)), true),
            (ForService, true, Some(copy(true, 9)), false),
            (ForClient, false, None, false),
            (ForClient, true, None, true),
            (ForClient, true, Some(copy(true, 1)), true),
        ] {
            let has_tag = tagged.as_ref().is_some_and(|tagged| tagged.has_name);
            let result = considers_deployed(kind, is_incomplete, has_tag) && prefers_deployed(&copy(false, 5), tagged.as_ref());
            assert_eq!(result, keeps_deployed, "{kind:?} {is_incomplete} {tagged:?}");
        }
    }
}
