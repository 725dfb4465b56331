//! Looks up the current rights of an authenticated client.

use std::fmt;
use swarm_protocol::Subject;
use swarm_state::{BrowserSession, SessionIssuer, SessionStage, State};
use swarm_types::{
    TaskId, TaskState, Timestamp,
    access::{
        API_LABEL, CLUSTER_ADMIN_WARNING, Credential, Right, Rights, ServiceAccount, User, UserRole,
    },
};

/// A client with its rights in one state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    pub name: PrincipalName,
    pub rights: Rights,
    /// Whether the user has rights that an issuer of its credential lacks.
    pub is_limited: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrincipalName {
    /// A client of an agent's socket.
    Local,
    /// A browser that has logged in with the link of such a client.
    LocalBrowser,
    User(String),
    /// A task of this service.
    ServiceAccount(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCredential {
    #[error(
        "this port needs a client certificate or a token; an admin issues one with \
         `swarm user create`"
    )]
    Missing,
    #[error(
        "the credential is unknown or revoked; an admin issues one with `swarm user create` or \
         `swarm user rotate`, and `swarm login` renews a single sign-on"
    )]
    Unknown,
    #[error(
        "the credential of user {user} expired at {at}; an admin issues a new one with \
         `swarm user rotate {user}`"
    )]
    Expired { user: String, at: Timestamp },
    #[error(
        "the credential of user {user} has ended with the rights of its issuer {issuer}; \
         an admin issues a new one with `swarm user rotate {user}`"
    )]
    Issuer { user: String, issuer: String },
    #[error(
        "a restore or a forced cluster has suspended the credential of user {0}; \
         unless it was revoked, an admin of the cluster runs `swarm user resume {0}`"
    )]
    Suspended(String),
    #[error("the task has ended, or its service no longer has this service account")]
    ServiceAccount,
    #[error("this browser is not logged in; `swarm ui` prints a login link")]
    Session,
    #[error("the login link is used, expired or revoked; `swarm ui` prints a new one")]
    LoginLink,
    #[error("the login of {user} expired at {at}; renew it with `swarm login {url}`")]
    LoginExpired { user: String, at: Timestamp, url: String },
    #[error(
        "the login of {user} has ended with the author of its rule, or with a recovery of the \
         cluster; run `swarm login {url}`"
    )]
    LoginEnded { user: String, url: String },
    /// The reason why a single sign-on has failed.
    #[error("the login is refused: {0}")]
    Login(String),
}

/// A refusal for the client and for the audit log. It names the right or the field, and the command
/// that grants it. It never has the value of an environment variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denial(pub String);

impl Principal {
    /// Returns the client of a local socket, which may do everything.
    #[must_use]
    pub fn local() -> Self {
        Self {
            name: PrincipalName::Local,
            rights: Rights { role: UserRole::Admin, cluster: true, ..Rights::default() },
            is_limited: false,
        }
    }

    pub(crate) fn deployer(name: &str, stack: &str) -> Self {
        let rights = Rights {
            role: UserRole::Deployer,
            stacks: [stack.to_owned()].into(),
            ..Rights::default()
        };
        Self { name: PrincipalName::User(name.to_owned()), rights, is_limited: false }
    }

    /// Returns the name that marks the writes of this client as [user data](crate::user_data).
    #[must_use]
    pub fn limited_author(&self) -> Option<String> {
        if self.is_cluster_admin() { None } else { Some(self.name.to_string()) }
    }

    /// The listener must have verified that the client is `subject`.
    pub fn of(state: &State, subject: Subject, now: Timestamp) -> Result<Self, InvalidCredential> {
        match subject {
            Subject::Local => Ok(Self::local()),
            Subject::Anonymous => Err(InvalidCredential::Missing),
            Subject::Task(id) => Self::of_task(state, id).ok_or(InvalidCredential::ServiceAccount),
            Subject::Browser(id) => {
                let session = state
                    .access()
                    .session(id)
                    .filter(|session| session.stage == SessionStage::LoggedIn);
                session
                    .and_then(|session| Self::of_session(state, session, now))
                    .ok_or(InvalidCredential::Session)
            }
            Subject::User(user, credential) => {
                let user = &state.access().user(user).ok_or(InvalidCredential::Unknown)?.api;
                let credential = user
                    .credentials
                    .iter()
                    .find(|stored| stored.id == credential)
                    .ok_or(InvalidCredential::Unknown)?;
                Self::of_credential(state, user, credential, now)
                    .map_err(|error| advise_login(user, error))
            }
        }
    }

    fn of_credential(
        state: &State,
        user: &User,
        credential: &Credential,
        now: Timestamp,
    ) -> Result<Self, InvalidCredential> {
        if credential.expires_at <= now {
            return Err(InvalidCredential::Expired {
                user: user.name.clone(),
                at: credential.expires_at,
            });
        }

        let rights = credential_rights(state, user, credential)?;
        Ok(Self {
            name: PrincipalName::User(user.name.clone()),
            is_limited: rights != user.rights,
            rights,
        })
    }

    /// Returns `None` if the link or the session has ended. It lasts only while its issuer could
    /// request it again.
    #[must_use]
    pub fn of_session(state: &State, session: &BrowserSession, now: Timestamp) -> Option<Self> {
        let own = match session.user {
            Some((user, credential)) => {
                Self::of(state, Subject::User(user, credential), now).ok()?
            }
            None => Self { name: PrincipalName::LocalBrowser, ..Self::local() },
        };
        let issuer = Self::of(state, session_issuer(session), now).ok()?;

        let may_issue = issuer == own
            || (issuer.rights.has(Right::Users) && issuer.rights.includes(&own.rights));
        (may_issue && now < session.expires_at).then_some(own)
    }

    /// A task loses rights with its service. It never gains any, because a user may have entered it
    /// under the earlier ones.
    fn of_task(state: &State, id: TaskId) -> Option<Self> {
        // The desired state counts too, because a node may never report the end of a task.
        let task = state.task(id).filter(|task| {
            task.status.state <= TaskState::Running && task.desired_state.is_desired()
        })?;
        let service = &state.service(task.service_id?)?.current.spec;

        let at_start = ServiceAccount::rights(&state.spec(task.spec)?.service_labels)?;
        let current = ServiceAccount::rights(&service.labels)?;
        let rights = if current.includes(&at_start) {
            at_start
        } else if at_start.includes(&current) {
            current
        } else {
            return None;
        };

        Some(Self {
            name: PrincipalName::ServiceAccount(service.name.clone()),
            rights,
            is_limited: false,
        })
    }

    /// Whether admission lets every spec of this client pass.
    #[must_use]
    pub fn is_cluster_admin(&self) -> bool {
        self.rights.has(Right::Cluster)
    }

    /// Whether the user is within the scope of this client. A person whose rule was revoked has no
    /// stack, and is thus in the scope of no stack's admin.
    #[must_use]
    pub fn covers_user(&self, user: &User) -> bool {
        let shares_scope = self.rights.cluster || !user.rights.stacks.is_empty();
        shares_scope && self.rights.includes(&user.rights)
    }

    pub fn require(&self, right: Right) -> Result<(), Denial> {
        if self.rights.has(right) {
            return Ok(());
        }

        let role = right.role();
        let advice = match &self.name {
            PrincipalName::ServiceAccount(_) if role == UserRole::Admin => {
                return Err(Denial(format!(
                    "{self} lacks the right '{right}', which no service account can have"
                )));
            }
            PrincipalName::ServiceAccount(service) => {
                format!(
                    "`swarm service update {service} --label-add {API_LABEL}={}`",
                    ServiceAccount { role, cluster: self.rights.cluster }
                )
            }
            PrincipalName::User(name) if provider_of(name).is_some() => {
                self.advise_role(role, right == Right::Cluster)
            }
            user if self.is_limited => {
                return Err(Denial(format!(
                    "{self} lacks the right '{right}'; an admin issues a new credential with \
                     `swarm user rotate {user}`"
                )));
            }
            user if Right::OPTIONAL.contains(&right) => {
                format!("`swarm user update {user} --allow-add {right}`")
            }
            _ => self.advise_role(role, right == Right::Cluster),
        };

        Err(Denial(format!("{self} lacks the right '{right}'; an admin grants it with {advice}")))
    }

    /// Returns the command that gives this user a role, and says if the result is root.
    pub(crate) fn advise_role(&self, role: UserRole, adds_cluster: bool) -> String {
        let flags = format!("--role {role}{}", if adds_cluster { " --cluster" } else { "" });
        let provider = match &self.name {
            PrincipalName::User(name) => provider_of(name),
            _ => None,
        };
        let command = match provider {
            Some(provider) => format!("a rule (`swarm sso allow {provider}` with `{flags}`)"),
            None => format!("`swarm user update {} {flags}`", self.name),
        };

        let is_root = role == UserRole::Admin && (adds_cluster || self.rights.cluster);
        if is_root { format!("{command}, but {CLUSTER_ADMIN_WARNING}") } else { command }
    }
}

/// Returns the provider if a login has created the user with this name, such as `company:ann`.
pub(crate) fn provider_of(user_name: &str) -> Option<&str> {
    user_name.split_once(':').map(|(provider, _)| provider)
}

/// The user of a single sign-on needs a new login, and not an admin.
fn advise_login(user: &User, error: InvalidCredential) -> InvalidCredential {
    let Some(identity) = &user.sso else { return error };

    let url = identity.url.clone();
    match error {
        InvalidCredential::Expired { user, at } => {
            InvalidCredential::LoginExpired { user, at, url }
        }
        _ => InvalidCredential::LoginEnded { user: user.name.clone(), url },
    }
}

/// Returns the rights that the user and all issuers of its credential have now. Ignores the expiry.
pub fn credential_rights(
    state: &State,
    user: &User,
    credential: &Credential,
) -> Result<Rights, InvalidCredential> {
    if credential.suspended {
        return Err(InvalidCredential::Suspended(user.name.clone()));
    }

    credential.origin.issuers.iter().try_fold(user.rights.clone(), |rights, issuer| {
        let issuing_user = state.access().user(issuer.id).map(|issuer| &issuer.api);
        if issuing_user
            .is_some_and(|issuer| issuer.credentials.iter().any(|credential| credential.suspended))
        {
            return Err(InvalidCredential::Suspended(issuer.name.clone()));
        }

        let shared = match issuing_user.map(|issuer| &issuer.rights) {
            Some(limit) if limit.includes(&rights) => Some(rights),
            Some(limit) => rights.intersect(limit),
            // The issuer was removed.
            None => None,
        };
        shared.ok_or_else(|| InvalidCredential::Issuer {
            user: user.name.clone(),
            issuer: issuer.name.clone(),
        })
    })
}

pub(crate) fn session_issuer(session: &BrowserSession) -> Subject {
    match session.issuer {
        SessionIssuer::Local => Subject::Local,
        SessionIssuer::User(user, credential) => Subject::User(user, credential),
        SessionIssuer::Session(id) => Subject::Browser(id),
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            PrincipalName::Local => f.write_str("the local client"),
            PrincipalName::LocalBrowser => f.write_str("the browser of a local client"),
            PrincipalName::User(name) if self.is_limited => {
                write!(f, "user {name} (limited by the issuer of this credential)")
            }
            PrincipalName::User(name) => write!(f, "user {name}"),
            PrincipalName::ServiceAccount(name) => write!(f, "the service account of {name}"),
        }
    }
}

/// Writes the name for the audit log.
impl fmt::Display for PrincipalName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("(local)"),
            Self::LocalBrowser => f.write_str("(local-ui)"),
            Self::User(name) => f.write_str(name),
            Self::ServiceAccount(name) => write!(f, "service:{name}"),
        }
    }
}
