//! Records the client of a request that the leader serves later, and finds what is left of its
//! rights by then.
//!
//! Example: `ann` starts a restore, and an admin removes that user during the download. The next
//! pass of the restore is refused.

use super::refusal::ProofRefusal;
use crate::{Principal, PrincipalName};
use swarm_state::{LimitedClient, Requester, State};
use swarm_types::access::{Rights, ServiceAccount};

#[must_use]
pub fn requester_of(principal: &Principal) -> Requester {
    let client = match &principal.name {
        PrincipalName::Local | PrincipalName::LocalBrowser => return Requester::Cluster,
        _ if principal.is_cluster_admin() => return Requester::Cluster,
        PrincipalName::User(name) => LimitedClient::User(name.clone()),
        PrincipalName::ServiceAccount(service) => LimitedClient::ServiceAccount(service.clone()),
    };
    Requester::Limited { client, rights: principal.rights.clone() }
}

/// Returns the client with the rights that it had at its request and still has.
///
/// Its credential or its task may have ended, because the work continues without the client.
pub(super) fn current_principal(
    state: &State,
    client: &LimitedClient,
    at_request: &Rights,
) -> Result<Principal, ProofRefusal> {
    let (name, current) = match client {
        LimitedClient::User(name) => (
            PrincipalName::User(name.clone()),
            state.access().user_named(name).map(|user| user.api.rights.clone()),
        ),
        LimitedClient::ServiceAccount(name) => {
            let rights = state
                .service_named(name)
                .and_then(|service| ServiceAccount::rights(&service.current.spec.labels));
            (PrincipalName::ServiceAccount(name.clone()), rights)
        }
    };

    match current.and_then(|current| current.intersect(at_request)) {
        Some(rights) => Ok(Principal { name, rights, is_limited: false }),
        None => Err(ProofRefusal::RightsLost(name.to_string())),
    }
}
