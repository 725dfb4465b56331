//! Lets a command that has begun to deploy outlast the expiry of its login.
//!
//! Example: `docker stack deploy` updates three services, one request after the other, and the
//! login of the job expires after the first. The command keeps its connection, so it finishes and
//! waits for its tasks. The next command has a new connection, and is refused.
//!
//! `swarm stack deploy` only waits for the leader, and connects anew if its manager restarts. The
//! author of a deployment therefore reads the progress on any connection.

use super::path_version::split_version;
use axum::body::Body;
use http::Request;
use std::sync::OnceLock;
use swarm_protocol::{ExpiryGrace, Subject};
use swarm_state::State;

/// A successful write below one of these begins a deployment.
const WRITTEN_PATHS: [&str; 6] =
    ["/services", "/networks", "/secrets", "/configs", "/swarm/stacks", "/swarm/services"];
/// What a deploying command also reads.
const READ_PATHS: [&str; 5] = ["/tasks", "/nodes", "/distribution", "/info", "/_ping"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    Deploys,
    /// Reads the progress of a deployment that the leader runs.
    AwaitsOutcome,
    FollowsDeployment,
    Other,
}

impl RequestPurpose {
    pub(super) fn of(request: &Request<Body>) -> Self {
        let Ok((_, path)) = split_version(request.uri().path()) else { return Self::Other };
        let is_below = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
        let is_progress = path.starts_with("/swarm/stacks/") && path.ends_with("/deployment");

        match request.method().is_safe() {
            false if is_below(&WRITTEN_PATHS) => Self::Deploys,
            true if is_progress => Self::AwaitsOutcome,
            true if is_below(&WRITTEN_PATHS) || is_below(&READ_PATHS) => Self::FollowsDeployment,
            _ => Self::Other,
        }
    }
}

/// The login that has deployed on one connection.
#[derive(Default)]
pub(super) struct DeployingLogin(OnceLock<Subject>);

impl DeployingLogin {
    /// Ignores a credential that does not come from a login, because that lasts for months.
    pub(super) fn record(&self, state: &State, subject: Subject) {
        if is_login(state, subject) {
            self.0.get_or_init(|| subject);
        }
    }

    pub(super) fn grace(
        &self,
        state: &State,
        subject: Subject,
        purpose: RequestPurpose,
    ) -> ExpiryGrace {
        let has_deployed_here = self.0.get() == Some(&subject);
        let continues_command = match purpose {
            RequestPurpose::Deploys | RequestPurpose::FollowsDeployment => has_deployed_here,
            RequestPurpose::AwaitsOutcome => has_deployed_here || is_author(state, subject),
            RequestPurpose::Other => false,
        };

        if continues_command && is_login(state, subject) {
            ExpiryGrace::Command
        } else {
            ExpiryGrace::None
        }
    }
}

fn is_login(state: &State, subject: Subject) -> bool {
    let Subject::User(id, _) = subject else { return false };
    state.access().user(id).is_some_and(|user| user.api.sso.is_some())
}

/// A finished deployment counts, because the command has yet to read its outcome.
fn is_author(state: &State, subject: Subject) -> bool {
    state.stacks().iter().any(|stack| {
        Subject::from_header(Some(stack.deployment.author.subject.as_bytes())) == subject
    })
}
