//! Names the client on whose behalf a request runs.

use std::sync::Arc;
use swarm_types::{BrowserSessionId, CredentialId, TaskId, UserId};

/// The subject of a certificate may be longer. The rest is cut off in the header.
const HEADER_CHARS_MAX: usize = 256;

/// The client of a request to the Engine API, as the listener of an agent has identified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    name: Arc<str>,
    /// A random number that all requests of one connection share. Zero if it is unknown.
    pub connection: u64,
    pub grace: ExpiryGrace,
}

/// Why a request may use a credential that has expired. No grace outlasts a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryGrace {
    None,
    /// The request continues a command that has begun to deploy.
    Command,
    /// The leader takes a step of the client's deployment.
    Deployment,
}

impl Caller {
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), connection: 0, grace: ExpiryGrace::None }
    }

    #[must_use]
    pub fn with_grace(self, grace: ExpiryGrace) -> Self {
        Self { grace, ..self }
    }

    #[must_use]
    pub fn on_connection(self, connection: u64) -> Self {
        Self { connection, ..self }
    }

    /// Reads [`CALLER`](crate::headers::CALLER). The header is absent if root uses the manager's
    /// socket directly.
    #[must_use]
    pub fn from_header(text: &str) -> Self {
        Self::new(if text.is_empty() { "a local process" } else { text })
    }

    /// Returns `uid 1000` for a Unix socket, the address for TCP, and `SUBJECT at ADDRESS` for a
    /// client with a certificate.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the name in printable ASCII, with all other characters escaped.
    #[must_use]
    pub fn to_header(&self) -> String {
        self.name.escape_default().take(HEADER_CHARS_MAX).collect()
    }
}

/// What the client of a request has proved to a listener. It carries no rights, because the state
/// decides them on each request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Subject {
    /// A client of an agent's socket or of the manager's private socket.
    Local,
    User(UserId, CredentialId),
    Browser(BrowserSessionId),
    /// A task with a service account.
    Task(TaskId),
    Anonymous,
}

impl Subject {
    /// Reads [`SUBJECT`](crate::headers::SUBJECT), which the local sockets omit.
    #[must_use]
    pub fn from_header(value: Option<&[u8]>) -> Self {
        match value {
            None => Self::Local,
            // A malformed header proves nothing.
            Some(value) => Self::parse_header(value).unwrap_or(Self::Anonymous),
        }
    }

    fn parse_header(value: &[u8]) -> Option<Self> {
        let words: Vec<&str> = str::from_utf8(value).ok()?.split(' ').collect();
        match words[..] {
            ["local"] => Some(Self::Local),
            ["user", user, credential] => {
                Some(Self::User(user.parse().ok()?, credential.parse().ok()?))
            }
            ["browser", session] => session.parse().ok().map(Self::Browser),
            ["task", task] => task.parse().ok().map(Self::Task),
            _ => None,
        }
    }

    #[must_use]
    pub fn to_header(self) -> String {
        match self {
            Self::Local => "local".to_owned(),
            Self::User(user, credential) => format!("user {user} {credential}"),
            Self::Browser(session) => format!("browser {session}"),
            Self::Task(task) => format!("task {task}"),
            Self::Anonymous => "anonymous".to_owned(),
        }
    }
}
