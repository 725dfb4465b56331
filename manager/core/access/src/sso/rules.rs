//! Checks new rules, and chooses the rights of a login.

use super::{
    Claims, LoginRefusal,
    claims::{Verdict, describe_failure, judge_condition, judge_rule},
};
use std::{cmp::Reverse, collections::BTreeSet};
use swarm_state::{SsoProvider, State};
use swarm_types::{
    SsoRuleId, Timestamp, UserId,
    access::{ClaimCondition, CredentialOrigin, Rights, SsoRule},
};

/// A provider is one object with all its rules.
const CONDITION_BYTES_MAX: usize = 1024;
const CONDITIONS_MAX: usize = 16;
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
    zoneinfo phone_number_verified ver scope xms_edov hasgroups acct";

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

    let mut possible = Vec::new();
    let mut inactive = None;
    for rule in candidates.clone() {
        match (judge_rule(claims, rule), check_rule_admits(state, rule, holder, now)) {
            (Verdict::Met | Verdict::Unknown, Ok(())) => possible.push(rule),
            (Verdict::Met, Err(reason)) => inactive = Some(reason),
            (Verdict::Unknown, Err(_)) | (Verdict::Failed, _) => {}
        }
    }
    possible.sort_by_key(|rule| Reverse(precedence(rule)));

    let mut matching = possible.clone();
    matching.retain(|rule| judge_rule(claims, rule) == Verdict::Met);
    let entitlement = combine_rules(state, &matching);

    // A login sets the rights of all logins of the person, so a guess could demote an admin.
    if let Some(claim) = find_unknown_claim(&possible, claims) {
        let certain_rights = entitlement.as_ref().map(|certain| &certain.rights);
        let possible_rights = combine_rules(state, &possible).map(|widest| widest.rights);
        if certain_rights != possible_rights.as_ref() {
            return Err(LoginRefusal::UnknownClaim(claim.to_owned()));
        }
    }

    match (entitlement, inactive) {
        (Some(entitlement), _) => Ok(entitlement),
        (None, Some(reason)) => Err(LoginRefusal::Inactive(reason)),
        (None, None) => Err(explain_mismatch(&provider.name, candidates, claims)),
    }
}

fn check_rule_admits(
    state: &State,
    rule: &SsoRule,
    holder: UserId,
    now: Timestamp,
) -> Result<(), InactiveRule> {
    check_rule_is_active(state, rule, now)?;

    // Otherwise a person could keep the rights of a group after leaving it.
    let is_own = rule.origin.issuers.iter().any(|author| author.id == holder);
    if is_own { Err(InactiveRule::OwnRule) } else { Ok(()) }
}

fn find_unknown_claim<'a>(rules: &[&'a SsoRule], claims: &Claims) -> Option<&'a str> {
    rules
        .iter()
        .flat_map(|&rule| &rule.spec.conditions)
        .find(|condition| judge_condition(claims, condition) == Verdict::Unknown)
        .map(|condition| condition.claim.as_str())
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

/// `rules` are sorted by their precedence. Returns `None` without a rule.
fn combine_rules(state: &State, rules: &[&SsoRule]) -> Option<Entitlement> {
    let (first, others) = rules.split_first()?;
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
    Some(entitlement)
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
    rule.spec
        .conditions
        .iter()
        .filter(|condition| judge_condition(claims, condition) != Verdict::Met)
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
