//! Admits login links and the sessions of browsers. `Principal::of_session` decides how long they
//! last.

use crate::{ApiError, resolve, status::ApiResult};
use std::{cmp::Reverse, collections::BTreeMap, iter::successors, sync::Arc, time::Duration};
use swarm_access::{
    ClientGroup, Denial, DeploymentAuthors, Principal, PrincipalName, View, credential_rights,
    users_behind,
};
use swarm_protocol::Subject;
use swarm_state::{
    BrowserSession, Change, Guard, Key, Object, SessionIssuer, SessionStage, State, Table,
};
use swarm_types::{
    BrowserSessionId, CredentialId, Timestamp, UserId, Version,
    access::{Credential, Right},
};

const LINK_VALIDITY: Duration = Duration::from_secs(5 * 60);
const SESSION_VALIDITY: Duration = Duration::from_secs(12 * 3600);
/// A user has this many links, and as many sessions. A further one ends the oldest.
const USER_SESSIONS_MAX: usize = 16;
/// One batch can delete them all. A further link ends a session of the group that has the most, and
/// last one of the cluster's admins.
const SESSIONS_MAX: usize = 4096;
/// A session can request the link for another one. Each request checks the whole chain.
const CHAIN_LENGTH_MAX: usize = 4;

/// Returns the credential behind the sessions of the user `name`. An empty name is the client, and
/// `None` is the admin of a local socket.
pub fn resolve_owner(
    view: &View,
    subject: Subject,
    name: &str,
) -> ApiResult<Option<(UserId, CredentialId)>> {
    let own = match issuer_of(subject)? {
        SessionIssuer::Local => None,
        SessionIssuer::User(user, credential) => Some((user, credential)),
        SessionIssuer::Session(id) => {
            view.state.access().session(id).expect("the view has authorized the session").user
        }
    };

    let is_own_name =
        matches!(&view.principal.name, PrincipalName::User(own_name) if own_name == name);
    if name.is_empty() || is_own_name {
        return Ok(own);
    }

    view.principal.require(Right::Users)?;
    let user = &resolve::user(view, name)?.api;

    // A valid credential with all rights of the user ranks first, then one that its issuer limits.
    // Among equals, the one that expires last wins.
    let now = crate::now();
    let best = user.credentials.iter().max_by_key(|credential| {
        let (is_valid, has_all_rights) = match credential_rights(&view.state, user, credential) {
            Ok(rights) if credential.expires_at > now => (true, rights == user.rights),
            _ => (false, false),
        };
        (is_valid, has_all_rights, credential.expires_at)
    });
    let credential = best.ok_or_else(|| no_credential(name))?;
    Ok(Some((user.id, credential.id)))
}

fn no_credential(name: &str) -> Denial {
    Denial(format!(
        "user {name} has no valid credential; issue one with `swarm user rotate {name}`"
    ))
}

fn issuer_of(subject: Subject) -> Result<SessionIssuer, Denial> {
    match subject {
        Subject::Local => Ok(SessionIssuer::Local),
        Subject::User(user, credential) => Ok(SessionIssuer::User(user, credential)),
        Subject::Browser(id) => Ok(SessionIssuer::Session(id)),
        Subject::Task(_) | Subject::Anonymous => {
            Err(Denial("a service account cannot log in to the web UI".to_owned()))
        }
    }
}

/// Returns the link without its digest, and the user that it logs in.
pub fn new_link(
    view: &View,
    subject: Subject,
    name: &str,
    now: Timestamp,
) -> ApiResult<(BrowserSession, Principal)> {
    let state = &view.state;
    let mut link = BrowserSession {
        id: BrowserSessionId::from_random(rand::random()),
        version: Version::default(),
        user: resolve_owner(view, subject, name)?,
        issuer: issuer_of(subject)?,
        stage: SessionStage::Link,
        digest: String::new(),
        expires_at: now,
    };

    state.api_port().ok_or(ApiError::PortOff)?;
    if issuer_chain(state, &link).count() > CHAIN_LENGTH_MAX {
        return Err(Denial(
            "this browser has logged in through too many other browsers; request the link with \
             `swarm ui`"
                .to_owned(),
        )
        .into());
    }

    link.expires_at = limit_expiry(state, &link, now.after(LINK_VALIDITY));
    let owner = Principal::of_session(state, &link, now).ok_or_else(|| no_credential(name))?;
    Ok((link, owner))
}

/// Returns a link without its digest, for a credential that the same batch stores.
pub fn new_own_link(user: UserId, credential: &Credential) -> BrowserSession {
    BrowserSession {
        id: BrowserSessionId::from_random(rand::random()),
        version: Version::default(),
        user: Some((user, credential.id)),
        issuer: SessionIssuer::User(user, credential.id),
        stage: SessionStage::Link,
        digest: String::new(),
        expires_at: credential.created_at.after(LINK_VALIDITY).min(credential.expires_at),
    }
}

pub fn redeem_link(
    state: &State,
    link: &BrowserSession,
    digest: String,
    now: Timestamp,
) -> BrowserSession {
    BrowserSession {
        stage: SessionStage::LoggedIn,
        digest,
        expires_at: limit_expiry(state, link, now.after(SESSION_VALIDITY)),
        ..*link
    }
}

fn limit_expiry(state: &State, session: &BrowserSession, desired: Timestamp) -> Timestamp {
    let of_credentials = credentials_of(session)
        .filter_map(|(user, credential)| expiry_of(state, Subject::User(user, credential)));
    let of_issuers = issuer_chain(state, session).skip(1).map(|issuer| issuer.expires_at);
    of_credentials.chain(of_issuers).fold(desired, Ord::min)
}

/// Returns the expiry of the client's credential or session.
pub fn expiry_of(state: &State, subject: Subject) -> Option<Timestamp> {
    match subject {
        Subject::User(user, id) => {
            let credentials = &state.access().user(user)?.api.credentials;
            Some(credentials.iter().find(|stored| stored.id == id)?.expires_at)
        }
        Subject::Browser(id) => Some(state.access().session(id)?.expires_at),
        Subject::Local | Subject::Task(_) | Subject::Anonymous => None,
    }
}

/// Starts with `session` itself.
fn issuer_chain<'a>(
    state: &'a State,
    session: &'a BrowserSession,
) -> impl Iterator<Item = &'a BrowserSession> {
    successors(Some(session), |session| match session.issuer {
        SessionIssuer::Session(id) => state.access().session(id).map(Arc::as_ref),
        SessionIssuer::Local | SessionIssuer::User(..) => None,
    })
}

fn credentials_of(session: &BrowserSession) -> impl Iterator<Item = (UserId, CredentialId)> {
    let of_issuer = if let SessionIssuer::User(user, credential) = session.issuer {
        Some((user, credential))
    } else {
        None
    };
    session.user.into_iter().chain(of_issuer)
}

/// Returns guards for the users and the sessions on which the rights of a client depend.
pub(crate) fn guard_rights(state: &State, subject: Subject) -> Vec<Guard> {
    let mut keys: Vec<_> = users_behind(state, subject).map(Key::User).collect();
    if let Subject::Browser(id) = subject {
        let chain =
            state.access().session(id).into_iter().flat_map(|session| issuer_chain(state, session));
        keys.extend(chain.map(|session| Key::BrowserSession(session.id)));
    }

    keys.into_iter().filter_map(|key| Some(Guard::At(key, state.version(key)?))).collect()
}

/// Stores `new`, and deletes the sessions that have ended or exceed a limit.
pub fn plan_session(state: &State, new: BrowserSession, now: Timestamp) -> Vec<Change> {
    // The new session depends on its issuers, so no limit ends them.
    let chain: Vec<_> = issuer_chain(state, &new).map(|session| session.id).collect();
    let mut stored: Vec<_> =
        state.access().sessions().filter(|session| !chain.contains(&session.id)).collect();
    stored.sort_by_key(|session| Reverse(session.version));

    // A credential that its issuer limits must not end the sessions with more rights.
    let new_owner = Principal::of_session(state, &new, now);
    let is_sibling = |session: &BrowserSession| {
        session.stage == new.stage
            && session.user.map(|(id, _)| id) == new.user.map(|(id, _)| id)
            && Principal::of_session(state, session, now) == new_owner
    };
    let mut siblings = issuer_chain(state, &new).filter(|session| is_sibling(session)).count();

    let deploying = DeploymentAuthors::of(state).sessions;
    let mut ended = Vec::new();
    let mut by_group = BTreeMap::<_, Vec<_>>::new();
    for session in stored {
        let Some(owner) = Principal::of_session(state, session, now) else {
            if !deploying.contains(&session.id) {
                ended.push(session);
            }
            continue;
        };

        if is_sibling(session) {
            // The newest come first, so the oldest exceed the limit.
            if siblings >= USER_SESSIONS_MAX {
                ended.push(session);
                continue;
            }
            siblings += 1;
        }
        by_group.entry(ClientGroup::of(state, &owner)).or_default().push(session);
    }

    let total = by_group.values().map(Vec::len).sum::<usize>() + chain.len();
    if total > SESSIONS_MAX {
        let largest = by_group
            .into_iter()
            .max_by_key(|(group, sessions)| (*group != ClientGroup::ClusterAdmins, sessions.len()));
        ended.extend(largest.and_then(|(_, mut sessions)| sessions.pop()));
    }

    ended
        .into_iter()
        .map(delete_session)
        .chain([Change::update(Object::BrowserSession(Arc::new(new)))])
        .collect()
}

pub fn delete_session(session: &Arc<BrowserSession>) -> Change {
    Change::Delete { replaces: session.version, key: Key::BrowserSession(session.id) }
}

/// `Context::sessions_lock` makes conflicts on this guard rare.
pub fn guard_sessions(state: &State) -> Guard {
    Guard::Unchanged(Table::BrowserSessions, state.changed(Table::BrowserSessions))
}
