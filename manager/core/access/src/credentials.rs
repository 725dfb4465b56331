//! Records the issuers of a credential, and suspends the credentials of a state that may be
//! outdated.
//!
//! An issuer sees the credential and may keep a copy. So may the issuer of the issuer's own
//! credential, who can act in its name.

use crate::{Denial, View, principal::session_issuer};
use std::sync::Arc;
use swarm_protocol::Subject;
use swarm_state::{Change, Object, State};
use swarm_types::{
    Timestamp, UserId,
    access::{Credential, CredentialOrigin, Issuer, Rights, User},
};

/// Each request looks up all issuers.
const ISSUERS_MAX: usize = 8;

/// Returns the origin of a credential that the client issues to `holder`. A rule of single sign-on
/// has no holder.
///
/// An admin of the cluster starts a new chain, because it can also use the socket of a manager.
/// The users of single sign-on stay in the chain, because their provider decides on their access.
pub fn plan_origin(
    View { state, principal }: &View,
    subject: Subject,
    holder: Option<UserId>,
) -> Result<CredentialOrigin, Denial> {
    let mut origin = CredentialOrigin { issuers: Vec::new(), complete: true };
    for (user, credential) in credentials_behind(state, subject) {
        let mut issuers = vec![Issuer { id: user.id, name: user.name.clone() }];
        if principal.is_cluster_admin() {
            let earlier = credential.origin.issuers.iter();
            issuers.extend(earlier.filter(|issuer| is_from_login(state, issuer.id)).cloned());
        } else {
            issuers.extend_from_slice(&credential.origin.issuers);
            origin.complete &= credential.origin.complete;
        }

        issuers.retain(|issuer| Some(issuer.id) != holder && !origin.issuers.contains(issuer));
        origin.issuers.extend(issuers);
    }

    if origin.issuers.len() > ISSUERS_MAX {
        return Err(Denial(format!(
            "the credential would have a chain of more than {ISSUERS_MAX} issuers; an admin of the \
             cluster can issue it"
        )));
    }

    Ok(origin)
}

/// Returns the users on whose rights those of a client depend.
pub fn users_behind(state: &State, subject: Subject) -> impl Iterator<Item = UserId> {
    let credentials = credentials_behind(state, subject).into_iter();
    credentials.flat_map(|(user, credential)| {
        credential.origin.issuers.iter().map(|issuer| issuer.id).chain([user.id])
    })
}

/// Whether the client, or an issuer of its credential, has its rights from single sign-on.
#[must_use]
pub fn depends_on_login(state: &State, subject: Subject) -> bool {
    users_behind(state, subject).any(|user| is_from_login(state, user))
}

fn is_from_login(state: &State, user: UserId) -> bool {
    state.access().user(user).is_some_and(|user| user.api.sso.is_some())
}

/// A session also rests on the client that has requested its link.
pub(crate) fn credentials_behind(state: &State, subject: Subject) -> Vec<(&User, &Credential)> {
    match subject {
        Subject::User(user, id) => {
            let Some(user) = state.access().user(user) else { return Vec::new() };
            match user.api.credentials.iter().find(|credential| credential.id == id) {
                Some(credential) => vec![(&user.api, credential)],
                None => Vec::new(),
            }
        }
        Subject::Browser(id) => {
            let Some(session) = state.access().session(id) else { return Vec::new() };
            let own = session
                .user
                .map_or(Subject::Local, |(user, credential)| Subject::User(user, credential));
            [own, session_issuer(session)]
                .into_iter()
                .flat_map(|subject| credentials_behind(state, subject))
                .collect()
        }
        Subject::Local | Subject::Task(_) | Subject::Anonymous => Vec::new(),
    }
}

/// Refuses the rights that the unknown issuer of a credential may lack. That issuer was at least an
/// admin of the user's stacks.
pub fn check_promotion(user: &User, rights: &Rights, now: Timestamp) -> Result<(), Denial> {
    let may_exceed = !user.rights.includes(rights)
        && (rights.cluster || !rights.stacks.is_subset(&user.rights.stacks));
    if may_exceed && user.unexpired_credentials(now).any(|credential| !credential.origin.complete) {
        let name = &user.name;
        return Err(Denial(format!(
            "a credential of user {name} has an unknown issuer, who would gain these rights too; \
             an admin of the cluster first replaces it with `swarm user rotate {name}`"
        )));
    }

    Ok(())
}

/// Suspends all credentials and providers, and ends all login links and sessions. A restored or
/// forced state may lack their revocation.
#[must_use]
pub fn plan_suspension(state: &State) -> Vec<Change> {
    let active = state
        .access()
        .users()
        .filter(|user| user.api.credentials.iter().any(|credential| !credential.suspended));
    let users = active.cloned().map(|mut user| {
        for credential in &mut Arc::make_mut(&mut user).api.credentials {
            credential.suspended = true;
        }
        Change::update(Object::User(user))
    });

    let sessions = state
        .access()
        .sessions()
        .map(|session| Change::delete(&Object::BrowserSession(Arc::clone(session))));

    let providers = state.access().sso_providers().cloned().map(|mut provider| {
        Arc::make_mut(&mut provider).suspended = true;
        Change::update(Object::SsoProvider(provider))
    });

    users.chain(sessions).chain(providers).collect()
}
