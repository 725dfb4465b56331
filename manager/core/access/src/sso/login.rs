//! Plans the user and the credential of one login.

use super::{
    Claims, LoginRefusal,
    names::choose_name,
    rules::{Entitlement, choose_rights},
};
use crate::DeploymentAuthors;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_state::{Change, Guard, Key, Object, SpentToken, SsoProvider, State, User};
use swarm_types::{
    CredentialId, SpentTokenId, SsoProviderId, Timestamp, UserId, Version,
    access::{self, Credential, CredentialKind, Rights, SsoIdentity},
};

/// A further login of a person ends the oldest.
const CREDENTIALS_MAX: usize = 16;
/// These two count for each stack, so that the jobs of one stack lock no other out.
const STACK_USERS_MAX: usize = 1000;
const STACK_TOKENS_MAX: usize = 4000;

/// A token whose signature, issuer and audience a manager has checked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VerifiedToken {
    /// Derives from the signed part, so another signature of it is the same token.
    pub id: SpentTokenId,
    pub provider: SsoProviderId,
    /// The address of the cluster for which the client has requested it.
    pub url: String,
    pub subject: String,
    pub claims: Claims,
    pub issued_at: Timestamp,
    /// Includes the allowance for clocks that differ.
    pub expires_at: Timestamp,
}

/// Chosen once for each request, so that a manager can repeat the login after an election.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct LoginIds {
    pub user: UserId,
    pub credential: CredentialId,
}

pub struct LoginPlan {
    /// The caller adds `credential` with its digest, and stores the user.
    pub user: User,
    pub credential: Credential,
    pub guards: Vec<Guard>,
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
}

/// With a `stack`, only the rules that reach it count.
pub fn plan_login(
    state: &State,
    token: &VerifiedToken,
    stack: Option<&str>,
    ids: LoginIds,
    now: Timestamp,
) -> Result<LoginPlan, LoginRefusal> {
    let provider =
        state.access().sso_provider(token.provider).ok_or(LoginRefusal::ProviderRemoved)?;
    if provider.suspended {
        return Err(LoginRefusal::Suspended(provider.name.clone()));
    }
    if token.expires_at <= now {
        return Err(LoginRefusal::Expired);
    }

    let is_job = provider.spec.serves_jobs();
    let stored =
        if is_job { find_job(state, provider, token, ids)? } else { find_person(state, token) };
    let holder = stored.map_or(ids.user, |user| user.api.id);
    let entitlement = choose_rights(state, provider, &token.claims, holder, stack, now)?;

    let mut changes = Vec::new();
    let mut user = match stored {
        Some(user) => User::clone(user),
        None => {
            let first_stack = entitlement.rights.stacks.first();
            check_user_limit(state, provider, first_stack)?;
            if is_job {
                changes.push(spend_token(state, token, holder, first_stack)?);
            }
            new_user(holder, choose_name(state, provider, &token.claims, holder), now)
        }
    };
    update_earlier_credentials(state, &mut user, &entitlement, ids.credential);

    let Entitlement { rights, rules, origin, expires_at: rule_end, omitted } = entitlement;
    user.api.rights = rights;
    user.api.updated_at = now;
    user.api.sso = Some(SsoIdentity {
        provider: provider.id,
        subject: token.subject.clone(),
        is_job,
        rules,
        url: token.url.clone(),
    });

    let full_term = now.after(Duration::from_nanos(provider.spec.expiry.unsigned_abs()));
    let credential = Credential {
        id: ids.credential,
        kind: CredentialKind::Certificate,
        created_at: now,
        expires_at: rule_end.map_or(full_term, |end| end.min(full_term)),
        origin,
        suspended: false,
    };

    // No login follows the removal of its rule in the log.
    let guards = vec![Guard::At(Key::SsoProvider(provider.id), provider.version)];
    let warnings = omitted.iter().map(describe_omission).collect();
    Ok(LoginPlan { user, credential, guards, changes, warnings })
}

/// Finds a user only if a former leader has already stored this very request.
fn find_job<'a>(
    state: &'a State,
    provider: &SsoProvider,
    token: &VerifiedToken,
    ids: LoginIds,
) -> Result<Option<&'a Arc<User>>, LoginRefusal> {
    if provider.resumed_at.is_some_and(|resumed_at| token.issued_at < resumed_at) {
        return Err(LoginRefusal::BeforeRecovery);
    }

    match (state.access().spent_token(token.id), state.access().user(ids.user)) {
        (None, _) => Ok(None),
        (Some(spent), Some(user)) if spent.user == ids.user => Ok(Some(user)),
        (Some(_), _) => Err(LoginRefusal::Replayed),
    }
}

fn find_person<'a>(state: &'a State, token: &VerifiedToken) -> Option<&'a Arc<User>> {
    let mut users = state.access().sso_users(token.provider);
    users.find(|(_, identity)| identity.subject == token.subject).map(|(user, _)| user)
}

fn check_user_limit(
    state: &State,
    provider: &SsoProvider,
    stack: Option<&String>,
) -> Result<(), LoginRefusal> {
    let users = state.access().sso_users(provider.id);
    let count = users.filter(|(user, _)| user.api.rights.stacks.first() == stack).count();
    if count < STACK_USERS_MAX { Ok(()) } else { Err(LoginRefusal::TooMany) }
}

fn spend_token(
    state: &State,
    token: &VerifiedToken,
    user: UserId,
    stack: Option<&String>,
) -> Result<Change, LoginRefusal> {
    let count = state.access().spent_tokens().filter(|spent| spent.stack.as_ref() == stack).count();
    if count >= STACK_TOKENS_MAX {
        return Err(LoginRefusal::TooMany);
    }

    Ok(Change::create(Object::SpentToken(Arc::new(SpentToken {
        id: token.id,
        version: Version::default(),
        user,
        stack: stack.cloned(),
        expires_at: token.expires_at,
    }))))
}

fn new_user(id: UserId, name: String, now: Timestamp) -> User {
    let api = access::User {
        id,
        version: Version::default(),
        created_at: now,
        updated_at: now,
        name,
        rights: Rights::default(),
        credentials: Vec::new(),
        sso: None,
    };
    User { api, digests: BTreeMap::new() }
}

/// Makes space for the credential `new`. An expired one stays, so that its client learns the
/// command that renews it.
fn update_earlier_credentials(
    state: &State,
    user: &mut User,
    entitlement: &Entitlement,
    new: CredentialId,
) {
    let credentials = &mut user.api.credentials;
    credentials.retain(|credential| !credential.suspended && credential.id != new);

    if credentials.len() >= CREDENTIALS_MAX {
        let deploying = DeploymentAuthors::of(state).credentials;
        if let Some(oldest) = credentials.iter().position(|old| !deploying.contains(&old.id)) {
            credentials.remove(oldest);
        }
    }
    user.digests.retain(|id, _| credentials.iter().any(|credential| credential.id == *id));

    // They get the new rights of the user, and therefore also the limits of these rights.
    for credential in credentials {
        credential.origin = entitlement.origin.clone();
        if let Some(end) = entitlement.expires_at {
            credential.expires_at = credential.expires_at.min(end);
        }
    }
}

fn describe_omission(rights: &Rights) -> String {
    format!(
        "a user has one role, so this login lacks the rights of another rule ({rights}); \
         `swarm login --stack STACK` chooses among the rules"
    )
}
