//! Holds what the port knows of an authenticated client.

use std::net::IpAddr;
use swarm_access::{ClientGroup, InvalidCredential, Principal, expiry_cutoff};
use swarm_protocol::{Caller, Subject};
use swarm_state::State;

/// A client whose credential is valid in the state of this manager, which may lag.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) subject: Subject,
    pub(super) principal: Principal,
    pub(super) group: ClientGroup,
    pub(super) caller: Caller,
    /// `None` for a service account.
    pub(super) source: Option<IpAddr>,
}

impl Client {
    /// Returns the rights of the client in a newer state.
    pub(super) fn principal_in(&self, state: &State) -> Result<Principal, InvalidCredential> {
        Principal::of(state, self.subject, expiry_cutoff(&self.caller, crate::now()))
    }
}
