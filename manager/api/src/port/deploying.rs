//! Lets a command that has begun to deploy outlast the expiry of its login.
//!
//! Example: `docker stack deploy` updates three services, one request after the other, and the
//! login of the job expires after the first. The command keeps its connection, so it finishes and
//! waits for its tasks. The next command has a new connection, and is refused.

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
    FollowsDeployment,
    Other,
}

impl RequestPurpose {
    pub(super) fn of(request: &Request<Body>) -> Self {
        let Ok((_, path)) = split_version(request.uri().path()) else { return Self::Other };
        let is_below = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));

        match request.method().is_safe() {
            false if is_below(&WRITTEN_PATHS) => Self::Deploys,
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
        if let Subject::User(id, _) = subject
            && state.access().user(id).is_some_and(|user| user.api.sso.is_some())
        {
            self.0.get_or_init(|| subject);
        }
    }

    pub(super) fn grace(&self, subject: Subject, purpose: RequestPurpose) -> ExpiryGrace {
        if self.0.get() == Some(&subject) && purpose != RequestPurpose::Other {
            ExpiryGrace::Command
        } else {
            ExpiryGrace::None
        }
    }
}
