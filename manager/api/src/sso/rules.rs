//! Adds and removes rules. Like a credential, a rule gives away no more rights than its author has,
//! and for no longer.

use super::{resolve_provider, store_provider};
use crate::{
    Context,
    users::admission::{check_delegation, expiry_max, restrict_stacks},
};
use http::StatusCode;
use swarm_access::{
    View, check_leftovers, plan_origin,
    sso::{check_conditions, check_rule_is_active, plan_logouts},
};
use swarm_admission::{
    commit::{WritePlan, commit},
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, SsoError, empty, json},
};
use swarm_state::{Guard, SsoProvider, State, Table};
use swarm_types::{
    SsoRuleId,
    access::{CLUSTER_ADMIN_WARNING, Right, Rights, SsoRule, SsoRuleCreated, SsoRuleSpec},
};

/// The admins of the cluster have this many rules at a provider, and those of stacks as many.
const RULES_MAX: usize = 256;
/// The admins of one stack leave space for those of others.
const STACK_RULES_MAX: usize = 16;

pub(crate) async fn create(context: &Context, request: &ApiRequest) -> ApiResult {
    let spec: SsoRuleSpec = request.json()?;
    check_conditions(&spec.conditions)?;

    let plan_write = |view: &View| {
        check_delegation(&view.principal, &spec.rights)?;
        let mut provider = resolve_provider(&view.state, &request.target)?;

        // A repeated rule admits no further user.
        if provider.rules.iter().all(|rule| rule.spec != spec) {
            check_leftovers(view, &Rights::default(), &spec.rights)?;
        }

        // A rule is no key that its author keeps, so that of a cluster's admin outlasts a login.
        let expires_at = if view.principal.is_cluster_admin() {
            None
        } else {
            expiry_max(view, request.subject)
        };
        let new = SsoRule {
            id: SsoRuleId::from_random(rand::random()),
            spec: spec.clone(),
            origin: plan_origin(view, request.subject, None)?,
            expires_at,
        };
        let rule = insert_rule(&view.state, &mut provider, new)?;

        let mut plan = WritePlan::new(vec![store_provider(provider)], list_warnings(&rule));
        restrict_stacks(view, request, &spec.rights, &mut plan)?;

        let created = SsoRuleCreated { id: rule.id, warnings: plan.output };
        Ok(WritePlan {
            guards: plan.guards,
            detail: describe_rule(&rule),
            ..WritePlan::new(plan.changes, created)
        })
    };

    json(StatusCode::CREATED, &commit(&context.committer, request, plan_write).await?)
}

/// Renews an equal rule instead of adding a second one, which a later removal would overlook.
fn insert_rule(
    state: &State,
    provider: &mut SsoProvider,
    new: SsoRule,
) -> Result<SsoRule, SsoError> {
    if let Some(equal) = provider.rules.iter_mut().find(|rule| rule.spec == new.spec) {
        let would_shorten = match (equal.expires_at, new.expires_at) {
            // The rule would end with its new author.
            (None, None) => !new.origin.issuers.is_empty(),
            (Some(_), None) => false,
            (None, Some(_)) => true,
            (Some(old_end), Some(new_end)) => new_end < old_end,
        };
        if !would_shorten || check_rule_is_active(state, equal, crate::now()).is_err() {
            *equal = SsoRule { id: equal.id, ..new };
        }
        return Ok(equal.clone());
    }

    let is_delegated = new.expires_at.is_some();
    let peers = provider.rules.iter().filter(|rule| rule.expires_at.is_some() == is_delegated);
    if peers.clone().count() >= RULES_MAX {
        return Err(SsoError::Rules(RULES_MAX));
    }
    let stacks = &new.spec.rights.stacks;
    let of_stacks = peers.filter(|rule| !rule.spec.rights.stacks.is_disjoint(stacks));
    if is_delegated && of_stacks.count() >= STACK_RULES_MAX {
        return Err(SsoError::Rules(STACK_RULES_MAX));
    }

    provider.rules.push(new.clone());
    Ok(new)
}

fn list_warnings(rule: &SsoRule) -> Vec<String> {
    let mut warnings = Vec::new();
    if rule.spec.rights.has(Right::Cluster) {
        warnings.push(CLUSTER_ADMIN_WARNING.to_owned());
    }

    match (rule.expires_at, rule.origin.issuers.first()) {
        (Some(end), _) => warnings.push(format!(
            "the rule expires with the credential of its author, at {end}; an admin of the cluster \
             can add a lasting one"
        )),
        (None, Some(author)) => warnings.push(format!(
            "the rule ends with the rights of user {}; a rule from the socket of a manager has no \
             author",
            author.name
        )),
        (None, None) => {}
    }
    warnings
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |View { state, principal }: &View| {
        let is_target = |rule: &SsoRule| {
            rule.id.as_str() == request.target && principal.rights.includes(&rule.spec.rights)
        };
        let (provider, position) = state
            .access()
            .sso_providers()
            .find_map(|provider| Some((provider, provider.rules.iter().position(is_target)?)))
            .ok_or_else(|| ResolveError::NotFound {
                kind: "rule",
                input: request.target.clone(),
            })?;

        let mut provider = SsoProvider::clone(provider);
        let rule = provider.rules.remove(position);
        let logouts = plan_logouts(state, provider.id, Some(rule.id));

        let mut changes = vec![store_provider(provider)];
        changes.extend(logouts);
        Ok(WritePlan {
            // The guard conflicts with a concurrent login.
            guards: vec![Guard::Unchanged(Table::Users, state.changed(Table::Users))],
            detail: describe_rule(&rule),
            ..WritePlan::new(changes, empty(StatusCode::NO_CONTENT))
        })
    };

    let _lock = context.sessions_lock.lock().await;
    commit(&context.committer, request, plan_write).await
}

fn describe_rule(SsoRule { id, spec, .. }: &SsoRule) -> String {
    format!("rule {id}: {} for {}", spec.rights, spec.describe_conditions())
}
