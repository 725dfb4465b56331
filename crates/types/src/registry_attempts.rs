//! Tries the credentials for a registry one after the other, and last none.
//!
//! For example, the registry has revoked the login of the cluster. A service with working
//! credentials of its own then pulls with those, and a public image is pulled without a login.
//!
//! Invariant: a stored login fails no request that would succeed without it. Each pull, look-up and
//! read of a manifest therefore goes through [`try_credentials`].

use crate::RegistryAuth;
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// With these words the engine reports a failure that no other credentials would change.
const NO_VERDICT: [&str; 6] = [
    "dial tcp",
    "Client.Timeout",
    "handshake timeout",
    "i/o timeout",
    "deadline exceeded",
    "no space left",
];

/// The owner of credentials, as an error names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CredentialSource {
    /// The stored login of this stack.
    Stack(String),
    /// The stored login of the cluster.
    Cluster,
    /// A client has sent them, with this request or with the service.
    Client,
    /// No manager has told the node whose credentials it got.
    Unknown,
}

impl CredentialSource {
    /// Only a stored login may name a helper, because that program runs as root.
    #[must_use]
    pub fn is_stored_login(&self) -> bool {
        matches!(self, Self::Stack(_) | Self::Cluster)
    }
}

impl fmt::Display for CredentialSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stack(stack) => write!(f, "the login of the stack {stack}"),
            Self::Cluster => f.write_str("the login of the cluster"),
            Self::Client => f.write_str("the credentials of --with-registry-auth"),
            Self::Unknown => f.write_str("the stored credentials"),
        }
    }
}

/// The credentials for one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RegistryCredentials {
    pub source: CredentialSource,
    /// An error says why a credential helper has provided none.
    pub auth: Result<Arc<RegistryAuth>, String>,
}

impl RegistryCredentials {
    /// Reads an `X-Registry-Auth`. Like the engine, it takes a malformed header for an empty one.
    #[must_use]
    pub fn of_header(header: &str) -> Option<Self> {
        let auth = RegistryAuth::parse(header).ok()??;
        Some(Self { source: CredentialSource::Client, auth: Ok(Arc::new(auth)) })
    }
}

/// No attempt has succeeded.
#[derive(Debug, Clone)]
pub struct RegistryFailure<E> {
    /// The failure that was no refusal, or else the first refusal.
    pub error: E,
    /// Each attempt with its cause. Empty if there were no credentials to try.
    attempts: Vec<String>,
}

impl<E> RegistryFailure<E> {
    /// Returns a clause such as "tried the login of the cluster (denied), then no login (denied)".
    #[must_use]
    pub fn describe_attempts(&self) -> Option<String> {
        if self.attempts.is_empty() {
            return None;
        }
        Some(format!("tried {}", self.attempts.join(", then ")))
    }
}

impl<E> From<E> for RegistryFailure<E> {
    fn from(error: E) -> Self {
        Self { error, attempts: Vec::new() }
    }
}

impl<E: fmt::Display> fmt::Display for RegistryFailure<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.describe_attempts() {
            Some(attempts) => write!(f, "{}; {attempts}", self.error),
            None => self.error.fmt(f),
        }
    }
}

/// Calls `attempt` with each of the `candidates` and then with `None`, until one call succeeds. A
/// candidate is a future, so that its helper runs only after the earlier ones have failed.
///
/// # Errors
/// Ends at the first error that is no refusal, so an unreachable registry costs one timeout.
pub async fn try_credentials<T, E: fmt::Display, F: Future<Output = Result<T, E>>>(
    candidates: Vec<impl Future<Output = RegistryCredentials>>,
    is_refusal: fn(&E) -> bool,
    attempt: impl Fn(Option<Arc<RegistryAuth>>) -> F,
) -> Result<T, RegistryFailure<E>> {
    let mut attempts = Vec::new();
    let mut first_refusal = None;

    for candidate in candidates {
        let RegistryCredentials { source, auth } = candidate.await;
        let auth = match auth {
            Ok(auth) => auth,
            Err(reason) => {
                attempts.push(format!("{source} ({reason})"));
                continue;
            }
        };

        let error = match attempt(Some(auth)).await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        attempts.push(format!("{source} ({})", root_cause(&error.to_string())));
        if !is_refusal(&error) {
            return Err(RegistryFailure { error, attempts });
        }
        first_refusal.get_or_insert(error);
    }

    let error = match attempt(None).await {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    if !attempts.is_empty() {
        attempts.push(format!("no login ({})", root_cause(&error.to_string())));
    }

    match first_refusal {
        Some(first) if is_refusal(&error) => Err(RegistryFailure { error: first, attempts }),
        _ => Err(RegistryFailure { error, attempts }),
    }
}

/// Whether other credentials may succeed after this error of the engine. Any response of a registry
/// counts: some hide a private repository behind "not found", and a pull limit is one account's.
#[must_use]
pub fn is_registry_refusal(engine_error: &str) -> bool {
    !NO_VERDICT.iter().any(|words| engine_error.contains(words))
}

/// The engine's errors start with the request and end with the cause. A link may follow.
#[must_use]
pub fn root_cause(text: &str) -> &str {
    let first_line = text.lines().next().unwrap_or_default();
    let is_cause = |part: &&str| {
        !part.is_empty() && !part.starts_with(['"', '<', '{']) && !part.starts_with("http")
    };
    first_line.rsplit(": ").map(str::trim).find(is_cause).unwrap_or(first_line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        future::ready,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    /// The helper of the stack fails. Returns the user that succeeded, or the error.
    fn pull(accepted_user: &str, error: &'static str) -> String {
        let account = |user| Ok(Arc::new(RegistryAuth::of_password("r.test", user, "secret")));
        let candidates = [
            (CredentialSource::Stack("shop".into()), Err("no helper".to_owned())),
            (CredentialSource::Cluster, account("cluster")),
            (CredentialSource::Client, account("client")),
        ];
        let candidates =
            Vec::from(candidates.map(|(source, auth)| ready(RegistryCredentials { source, auth })));

        let attempts = try_credentials(
            candidates,
            |error: &&str| is_registry_refusal(error),
            |auth| {
                let user = auth.and_then(|auth| auth.field("username")).unwrap_or_default();
                ready(if user == accepted_user { Ok(user) } else { Err(error) })
            },
        );
        match pin!(attempts).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result.unwrap_or_else(|failure| failure.to_string()),
            Poll::Pending => unreachable!("all futures are ready"),
        }
    }

    #[test]
    fn a_refused_login_hides_neither_other_credentials_nor_a_public_image() {
        for user in ["cluster", "client", ""] {
            for refusal in ["unauthorized", "manifest unknown", "toomanyrequests"] {
                assert_eq!(pull(user, refusal), user);
            }
        }
    }

    #[test]
    fn the_error_names_each_attempt() {
        assert_eq!(
            pull("other", "Head r.test: denied"),
            "Head r.test: denied; tried the login of the stack shop (no helper), then the login of \
             the cluster (denied), then the credentials of --with-registry-auth (denied), then no \
             login (denied)"
        );
    }

    #[test]
    fn an_unreachable_registry_gets_one_attempt() {
        let error = pull("client", "dial tcp: no route");

        assert!(error.ends_with("the login of the cluster (no route)"), "{error}");
    }
}
