//! Detects the changes that other clients make to a service during a deployment.

use swarm_planner::revisions::is_same_revision;
use swarm_state::{Service, ServiceBaseline, State};

/// Returns the revision index that a staged service gets when its batch is committed on `stored`.
pub(super) fn staged_revision_index(stored: &State, staged: &Service) -> u64 {
    let Some(old) = stored.service(staged.id) else { return 0 };

    if is_same_revision(&old.current, &staged.current) {
        old.revision.index
    } else {
        old.revision.index + 1
    }
}

/// Returns the client that has changed more than the count. The managers' own revisions, such as a
/// rollback, have no author.
pub(super) fn find_other_author<'a>(
    state: &'a State,
    service: &'a Service,
    baseline: ServiceBaseline,
) -> Option<&'a str> {
    let former = state
        .former_revisions(service.id)
        .iter()
        .map(|former| (former.api.number - 1, &*former.api.created_by));
    let mut authors = former.chain([(service.revision.index, &*service.revision.created_by)]);

    authors
        .rfind(|(index, author)| *index > baseline.revision_index && !author.is_empty())
        .map(|(_, author)| author)
}
