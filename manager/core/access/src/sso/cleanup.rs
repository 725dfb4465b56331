//! Ends the logins of a removed rule, and deletes what logins leave behind.

use crate::{DeploymentAuthors, expiry::COMMAND_GRACE};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_state::{Change, LimitedClient, Object, Requester, State};
use swarm_types::{
    SsoProviderId, SsoRuleId, Timestamp, UserId,
    access::{Rights, User},
};

/// A person keeps the name over a holiday.
const PERSON_RETENTION: Duration = Duration::from_secs(30 * 86_400);
/// The clock of the next leader may be behind.
const TOKEN_RETENTION: Duration = Duration::from_secs(600);

/// Takes all rights and credentials from the users of one rule, or of all rules of a provider.
///
/// The users stay, because a person may return through another rule. What that person has issued
/// then works again.
#[must_use]
pub fn plan_logouts(
    state: &State,
    provider: SsoProviderId,
    rule: Option<SsoRuleId>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (user, identity) in state.access().sso_users(provider) {
        if rule.is_some_and(|rule| !identity.rules.contains(&rule)) {
            continue;
        }

        let mut user = swarm_state::User::clone(user);
        user.api.rights = Rights::default();
        user.api.credentials.clear();
        user.digests.clear();
        changes.push(Change::update(Object::User(Arc::new(user))));
    }
    changes
}

/// Deletes the expired tokens, and the users whose logins have ended and on whom nothing depends.
#[must_use]
pub fn plan_cleanup(state: &State, now: Timestamp) -> Vec<Change> {
    let access = state.access();
    let mut changes: Vec<_> = access
        .spent_tokens()
        .filter(|token| token.expires_at.after(TOKEN_RETENTION) <= now)
        .map(|token| Change::delete(&Object::SpentToken(Arc::clone(token))))
        .collect();

    let issuers = list_issuers(state, now);
    let requesters = list_requesters(state);
    let deploying = DeploymentAuthors::of(state).credentials;
    for user in access.users().filter(|user| has_lapsed(&user.api, now)) {
        let is_needed = issuers.contains(&user.api.id)
            || requesters.contains(user.api.name.as_str())
            || user.api.credentials.iter().any(|credential| deploying.contains(&credential.id));
        if !is_needed {
            changes.push(Change::delete(&Object::User(Arc::clone(user))));
        }
    }
    changes
}

fn has_lapsed(user: &User, now: Timestamp) -> bool {
    let retention = match &user.sso {
        Some(identity) if identity.is_job => COMMAND_GRACE,
        Some(_) => PERSON_RETENTION,
        None => return false,
    };
    user.credentials.iter().all(|credential| credential.expires_at.after(retention) <= now)
}

/// Returns the users whose removal would end a credential or a rule.
fn list_issuers(state: &State, now: Timestamp) -> BTreeSet<UserId> {
    let credentials = state.access().users().flat_map(|user| user.api.unexpired_credentials(now));
    let rules = state.access().sso_providers().flat_map(|provider| &provider.rules);

    let origins =
        credentials.map(|credential| &credential.origin).chain(rules.map(|rule| &rule.origin));
    origins.flat_map(|origin| &origin.issuers).map(|issuer| issuer.id).collect()
}

/// Returns the users whose removal would end a running backup or restore.
fn list_requesters(state: &State) -> BTreeSet<&str> {
    let of_backups = state.backups().active_runs().map(|run| &run.requester);
    let restores = state.volumes().active_moves().filter_map(|moving| moving.restore.as_ref());

    of_backups
        .chain(restores.map(|restore| &restore.requester))
        .filter_map(|requester| match requester {
            Requester::Limited { client: LimitedClient::User(name), .. } => Some(name.as_str()),
            _ => None,
        })
        .collect()
}
