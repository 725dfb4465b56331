//! Decides what outlasts the expiry of a credential.
//!
//! Example: the login of a CI job ends at 12:15, and its deployment migrates a database until
//! 12:20. The leader still takes the later steps with the job's rights. A revocation ends them.

use crate::credentials::credentials_behind;
use std::{collections::BTreeSet, time::Duration};
use swarm_protocol::{Caller, ExpiryGrace, Subject};
use swarm_state::{SessionIssuer, State};
use swarm_types::{BrowserSessionId, CredentialId, Timestamp};

/// Bounds the access of a person whom the provider has removed, and who keeps a connection open.
pub(crate) const COMMAND_GRACE: Duration = Duration::from_secs(30 * 60);

/// Returns the time that the credential of this caller must outlive.
#[must_use]
pub fn expiry_cutoff(caller: &Caller, now: Timestamp) -> Timestamp {
    let epoch = Timestamp::default();
    match caller.grace {
        ExpiryGrace::None => now,
        ExpiryGrace::Command => epoch.after(now.since(epoch).saturating_sub(COMMAND_GRACE)),
        ExpiryGrace::Deployment => epoch,
    }
}

/// The credentials and sessions on which running deployments rest. A cleanup must keep them,
/// because their absence counts as a revocation.
#[derive(Default)]
pub struct DeploymentAuthors {
    pub credentials: BTreeSet<CredentialId>,
    pub sessions: BTreeSet<BrowserSessionId>,
}

impl DeploymentAuthors {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut authors = Self::default();
        for stack in state.stacks().iter().filter(|stack| !stack.deployment.outcome.is_final()) {
            let subject = Subject::from_header(Some(stack.deployment.author.subject.as_bytes()));

            let credentials = credentials_behind(state, subject);
            authors.credentials.extend(credentials.iter().map(|(_, credential)| credential.id));
            if let Subject::Browser(session) = subject {
                authors.add_session(state, session);
            }
        }
        authors
    }

    fn add_session(&mut self, state: &State, id: BrowserSessionId) {
        self.sessions.insert(id);

        let issuer = state.access().session(id).map(|session| session.issuer);
        if let Some(SessionIssuer::Session(issuer)) = issuer {
            self.add_session(state, issuer);
        }
    }
}
