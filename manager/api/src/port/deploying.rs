//! Lets a command that has begun to deploy outlast the expiry of its login.
//!
//! Example: `docker stack deploy` updates three services, one request after the other, and the
//! login of the job expires after the first. The command keeps its connection, so it finishes and
//! waits for its tasks. The next command starts after that connection has closed, and is refused.
//!
//! A command may have several connections, as `swarm service update` has while it waits. It counts
//! as running on this manager until the last of them closes.
//!
//! `swarm stack deploy` only waits for the leader, and connects anew if its manager restarts. The
//! author of a deployment therefore reads the progress on any connection.

use super::path_version::split_version;
use axum::body::Body;
use http::Request;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, Weak},
};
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

/// The logins with a deploying command on this manager. Clones share them.
#[derive(Clone, Default)]
pub(super) struct RunningCommands(Arc<Mutex<HashMap<Subject, Weak<Subject>>>>);

impl RunningCommands {
    fn find(&self, subject: Subject) -> Option<Arc<Subject>> {
        self.lock().get(&subject)?.upgrade()
    }

    /// The command runs until all clones of the result are dropped.
    fn begin(&self, subject: Subject) -> Arc<Subject> {
        let mut commands = self.lock();
        if let Some(running) = commands.get(&subject).and_then(Weak::upgrade) {
            return running;
        }

        commands.retain(|_, command| command.strong_count() > 0);
        let command = Arc::new(subject);
        commands.insert(subject, Arc::downgrade(&command));
        command
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Subject, Weak<Subject>>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// The login whose deploying command uses one connection.
pub(super) struct DeployingLogin {
    commands: RunningCommands,
    command: OnceLock<Arc<Subject>>,
}

impl DeployingLogin {
    pub(super) fn new(commands: RunningCommands) -> Self {
        Self { commands, command: OnceLock::new() }
    }

    /// Ignores a credential that does not come from a login, because that lasts for months.
    pub(super) fn record(&self, state: &State, subject: Subject) {
        if is_login(state, subject) {
            self.command.get_or_init(|| self.commands.begin(subject));
        }
    }

    pub(super) fn grace(
        &self,
        state: &State,
        subject: Subject,
        purpose: RequestPurpose,
    ) -> ExpiryGrace {
        if !is_login(state, subject) {
            return ExpiryGrace::None;
        }

        let continues_command = match purpose {
            RequestPurpose::Deploys | RequestPurpose::FollowsDeployment => self.join(subject),
            RequestPurpose::AwaitsOutcome => self.join(subject) || is_author(state, subject),
            RequestPurpose::Other => false,
        };
        if continues_command { ExpiryGrace::Command } else { ExpiryGrace::None }
    }

    /// Returns `false` if the login has no running command. Otherwise this connection keeps the
    /// command running too, because the pool of a client may close the first one.
    fn join(&self, subject: Subject) -> bool {
        let Some(command) = self.commands.find(subject) else { return false };

        self.command.get_or_init(|| command);
        true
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_until_its_last_connection_closes() {
        let commands = RunningCommands::default();
        let connect = || DeployingLogin::new(commands.clone());
        let first = commands.begin(Subject::Local);
        let second = connect();

        assert!(second.join(Subject::Local));
        assert!(!connect().join(Subject::Anonymous));
        drop(first);
        assert!(connect().join(Subject::Local));
        drop(second);

        assert!(!connect().join(Subject::Local));
    }
}
