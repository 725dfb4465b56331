//! Checks new rules, and chooses the rights of a login.

use super::{Claims, LoginRefusal};
use serde_json::Value;
use std::{cmp::Reverse, collections::BTreeSet};
use swarm_state::{SsoProvider, State};
use swarm_types::{
    SsoRuleId, Timestamp, UserId,
    access::{ClaimCondition, CredentialOrigin, Rights, SsoRule},
};

/// A provider is one object with all its rules.
const CONDITION_BYTES_MAX: usize = 1024;
const CONDITIONS_MAX: usize = 16;
/// A refusal quotes this much of a claim.
const QUOTED_CHARS_MAX: usize = 120;
/// A stranger gets a token with any value of these. For example, every repository on GitHub can
/// have a branch `main` and an environment `production`. The actor of a job is among them, because
/// your comment in the repository of a stranger starts a job there in your name.
const FREELY_CHOSEN_CLAIMS: &str = "iss aud azp typ acr amr nonce email_verified name given_name \
    family_name nickname locale ref ref_path ref_type ref_protected base_ref head_ref sha \
    environment environment_protected environment_action deployment_tier event_name \
    pipeline_source workflow workflow_sha job_workflow_ref job_workflow_sha run_number \
    run_attempt runner_environment repository_visibility project_visibility user_access_level \
    job_source runner_id ci_config_ref_uri ci_config_sha issuer_scope actor actor_id user_id \
    user_login user_email groups_direct middle_name picture profile website gender birthdate \
    zoneinfo phone_number_verified ver scope";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRule {
    #[error(
        "a rule needs a condition, because strangers get tokens from a provider such as GitHub or \
         Google; add --group or --claim"
    )]
    NoCondition,
    #[error(
        "a stranger can get a token that meets these conditions; add one that names yours, such as \
         a group, repository_id or project_id"
    )]
    NoIdentity,
    #[error("a condition needs a claim and a value, without control characters")]
    Malformed,
    #[error(
        "a rule has at most {CONDITIONS_MAX} conditions, with {CONDITION_BYTES_MAX} bytes in all"
    )]
    TooLarge,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InactiveRule {
    #[error("it expired with the credential of its author, at {0}")]
    Expired(Timestamp),
    #[error("its author {0} is removed, is suspended, or has lost these rights")]
    AuthorLost(String),
    #[error("it does not apply to its own author")]
    OwnRule,
}

pub fn check_conditions(conditions: &BTreeSet<ClaimCondition>) -> Result<(), InvalidRule> {
    if conditions.is_empty() {
        return Err(InvalidRule::NoCondition);
    }

    let texts = || conditions.iter().flat_map(|condition| [&condition.claim, &condition.value]);
    if texts().any(|text| text.is_empty() || text.contains(char::is_control)) {
        return Err(InvalidRule::Malformed);
    }
    let bytes: usize = texts().map(String::len).sum();
    if conditions.len() > CONDITIONS_MAX || bytes > CONDITION_BYTES_MAX {
        return Err(InvalidRule::TooLarge);
    }

    let is_freely_chosen = |claim: &str| FREELY_CHOSEN_CLAIMS.split(' ').any(|name| name == claim);
    if conditions.iter().all(|condition| is_freely_chosen(&condition.claim)) {
        return Err(InvalidRule::NoIdentity);
    }
    Ok(())
}

/// A rule admits logins only while its author has all the rights that it gives.
pub fn check_rule_is_active(
    state: &State,
    rule: &SsoRule,
    now: Timestamp,
) -> Result<(), InactiveRule> {
    if let Some(end) = rule.expires_at
        && end <= now
    {
        return Err(InactiveRule::Expired(end));
    }

    check_authors(state, &rule.origin, &rule.spec.rights)
}

fn check_authors(
    state: &State,
    origin: &CredentialOrigin,
    rights: &Rights,
) -> Result<(), InactiveRule> {
    for author in &origin.issuers {
        let has_rights = state.access().user(author.id).is_some_and(|user| {
            let is_suspended = user.api.credentials.iter().any(|credential| credential.suspended);
            !is_suspended && user.api.rights.includes(rights)
        });
        if !has_rights {
            return Err(InactiveRule::AuthorLost(author.name.clone()));
        }
    }
    Ok(())
}

/// What the matching rules give to one login.
#[derive(Clone)]
pub(super) struct Entitlement {
    pub(super) rights: Rights,
    pub(super) rules: BTreeSet<SsoRuleId>,
    pub(super) origin: CredentialOrigin,
    pub(super) expires_at: Option<Timestamp>,
    /// The rights of the matching rules that one role cannot also express.
    pub(super) omitted: Vec<Rights>,
}

/// Takes the matching rule with the highest role, and adds the stacks of those with the same role.
pub(super) fn choose_rights(
    state: &State,
    provider: &SsoProvider,
    claims: &Claims,
    holder: UserId,
    stack: Option<&str>,
    now: Timestamp,
) -> Result<Entitlement, LoginRefusal> {
    let candidates =
        provider.rules.iter().filter(|rule| stack.is_none() || rule.spec.rights.covers(stack));

    let mut active = Vec::new();
    let mut inactive = None;
    for rule in candidates.clone().filter(|rule| failed_conditions(rule, claims).count() == 0) {
        // Otherwise a person could keep the rights of a group after leaving it.
        let is_own = rule.origin.issuers.iter().any(|author| author.id == holder);
        match check_rule_is_active(state, rule, now) {
            Ok(()) if is_own => inactive = Some(InactiveRule::OwnRule),
            Ok(()) => active.push(rule),
            Err(reason) => inactive = Some(reason),
        }
    }

    active.sort_by_key(|rule| Reverse(precedence(rule)));
    match (active.split_first(), inactive) {
        (Some((first, others)), _) => Ok(combine_rules(state, first, others)),
        (None, Some(reason)) => Err(LoginRefusal::Inactive(reason)),
        (None, None) => Err(explain_mismatch(&provider.name, candidates, claims)),
    }
}

/// The rules of the admins of stacks come last, the oldest first. Otherwise one of them could take
/// a person away from another stack by offering a higher role.
fn precedence(rule: &SsoRule) -> Option<impl Ord + use<>> {
    let Rights { role, cluster, allow, .. } = &rule.spec.rights;
    match rule.expires_at {
        None => Some((*role, *cluster, allow.len())),
        Some(_) => None,
    }
}

fn combine_rules(state: &State, first: &SsoRule, others: &[&SsoRule]) -> Entitlement {
    let mut entitlement = Entitlement {
        rights: first.spec.rights.clone(),
        rules: BTreeSet::from([first.id]),
        origin: first.origin.clone(),
        expires_at: first.expires_at,
        omitted: Vec::new(),
    };

    for rule in others {
        if entitlement.rights.includes(&rule.spec.rights) {
            continue;
        }
        match add_stacks(state, &entitlement, rule) {
            Some(wider) => entitlement = wider,
            None => entitlement.omitted.push(rule.spec.rights.clone()),
        }
    }
    entitlement
}

/// Returns `None` if the sum would exceed one of the rules or one of their authors.
fn add_stacks(state: &State, entitlement: &Entitlement, rule: &SsoRule) -> Option<Entitlement> {
    let (held, added) = (&entitlement.rights, &rule.spec.rights);
    let differs_only_in_stacks =
        held.role == added.role && held.allow == added.allow && held.cluster == added.cluster;
    if !differs_only_in_stacks || entitlement.expires_at != rule.expires_at {
        return None;
    }

    let mut wider = entitlement.clone();
    wider.rules.insert(rule.id);
    wider.rights.stacks.extend(added.stacks.iter().cloned());
    wider.origin.complete &= rule.origin.complete;
    for author in &rule.origin.issuers {
        if !wider.origin.issuers.contains(author) {
            wider.origin.issuers.push(author.clone());
        }
    }

    check_authors(state, &wider.origin, &wider.rights).ok()?;
    Some(wider)
}

fn failed_conditions<'a>(
    rule: &'a SsoRule,
    claims: &'a Claims,
) -> impl Iterator<Item = &'a ClaimCondition> {
    rule.spec.conditions.iter().filter(|ClaimCondition { claim, value }| {
        is_unverified(claims, claim) || !has_value(claims.get(claim), value)
    })
}

/// Many providers let a person enter any address.
fn is_unverified(claims: &Claims, claim: &str) -> bool {
    claim == "email" && !has_value(claims.get("email_verified"), "true")
}

/// Compares texts, because one provider sends `4711` and `true` as strings and another does not.
fn has_value(claim: Option<&Value>, expected: &str) -> bool {
    match claim {
        Some(Value::String(text)) => text == expected,
        Some(Value::Number(number)) => number.to_string() == expected,
        Some(Value::Bool(flag)) => flag.to_string() == expected,
        Some(Value::Array(items)) => items.iter().any(|item| has_value(Some(item), expected)),
        Some(Value::Null | Value::Object(_)) | None => false,
    }
}

fn explain_mismatch<'a>(
    provider: &str,
    rules: impl Iterator<Item = &'a SsoRule>,
    claims: &Claims,
) -> LoginRefusal {
    let closest = rules.min_by_key(|rule| {
        (failed_conditions(rule, claims).count(), Reverse(rule.spec.conditions.len()))
    });
    let Some(closest) = closest else { return LoginRefusal::NoRule(provider.to_owned()) };

    let mut failures: Vec<_> = failed_conditions(closest, claims)
        .map(|condition| describe_failure(claims, &condition.claim))
        .collect();
    failures.dedup();
    LoginRefusal::Mismatch { provider: provider.to_owned(), failures }
}

fn describe_failure(claims: &Claims, claim: &str) -> String {
    match claims.get(claim) {
        None | Some(Value::Null) => format!("the claim {claim} is missing"),
        Some(_) if is_unverified(claims, claim) => "the claim email_verified is not true".into(),
        Some(value) => {
            let quoted: String = value.to_string().chars().take(QUOTED_CHARS_MAX).collect();
            format!("the claim {claim} fails with {quoted}")
        }
    }
}
