//! Handles the endpoints for the grants and the quotas of stacks.

use crate::{Context, stacks::plan::STACK_OBJECTS_MAX};
use http::StatusCode;
use std::sync::Arc;
use swarm_access::{
    PolicyError, View, check_stack, describe_update, proofs::TaskProof, stack_host_access,
    update_policy, user_data::check_user_data,
};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    resolve::ResolveError,
    services::service_spec,
    stack_policy,
    status::{ApiResult, SsoError, empty, json},
};
use swarm_state::{Change, Guard, Object, State, Table, find_primary};
use swarm_summary::stacks::{describe_stack, find_stack, group_services};
use swarm_types::{
    access::{GrantKind, Right, Rights, StackCheck, StackPolicyUpdate},
    members::PRIMARY_LABEL,
};

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let stacks: Vec<_> =
        group_services(view).into_keys().map(|name| describe_stack(&view.state, name)).collect();
    json(StatusCode::OK, &stacks)
}

pub(crate) fn inspect(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &find_stack(view, &request.target)?)
}

pub(crate) fn check(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let stack = visible_stack(view, request)?;
    let mut objects: StackCheck = request.json()?;

    let object_count = objects.services.len()
        + objects.networks.len()
        + objects.secrets.len()
        + objects.configs.len();
    if object_count > STACK_OBJECTS_MAX {
        return Err(ApiError::TooManyItems {
            items: "objects in a check",
            limit: STACK_OBJECTS_MAX,
        });
    }

    objects.services = objects.services.into_iter().map(service_spec::complete).collect();
    json(StatusCode::OK, &check_stack(view, stack, &objects))
}

pub(crate) fn host_access(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    json(StatusCode::OK, &stack_host_access(view, visible_stack(view, request)?))
}

pub(crate) async fn update(context: &Context, request: &ApiRequest) -> ApiResult {
    let update: StackPolicyUpdate = request.json()?;

    let plan_write = |view @ View { state, .. }: &View| {
        let mut policy = stack_policy::stored_or_new(state, &request.target);
        let mut warnings = update_policy(state, Arc::make_mut(&mut policy), &update)?;

        let adds_bind = update.grant.values(GrantKind::Bind).next().is_some();
        let mut guards = Vec::new();
        if adds_bind {
            guards
                .push(Guard::Unchanged(Table::StackPolicies, state.changed(Table::StackPolicies)));
        }

        let changes = vec![Change::update(Object::StackPolicy(policy))];
        let after = stack_policy::state_after(view, &changes);
        warnings.extend(describe_held_services(&after, &request.target));
        warnings.extend(describe_refused_probes(&after, &request.target));
        Ok(WritePlan {
            guards,
            detail: describe_update(&update),
            ..WritePlan::new(changes, warnings)
        })
    };

    let warnings = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::OK, &serde_json::json!({"Warnings": warnings}))
}

/// Names the services whose user data exceeds the changed policy.
fn describe_held_services(after: &State, stack: &str) -> Option<String> {
    let specs =
        after.stack_objects(stack).filter_map(|object| Some(object.as_service()?.current.clone()));
    let mut names = Vec::from_iter(
        specs
            .filter(|stored| check_user_data(after, stored).is_err())
            .map(|stored| stored.spec.name.clone()),
    );
    if names.is_empty() {
        return None;
    }

    names.sort();
    let effect = "they keep their tasks, and get no further replica and no run until they are \
        deployed within it";
    Some(format!("these services exceed the policy: {}; {effect}", names.join(", ")))
}

/// Names the services that lose their clients, because their probe needs the rights of an exec.
fn describe_refused_probes(after: &State, stack: &str) -> Option<String> {
    let mut names = Vec::new();
    for object in after.stack_objects(stack) {
        if let Some(service) = object.as_service()
            && let Some(primary) = find_primary(after, service)
            && TaskProof::for_service_label(after, primary, PRIMARY_LABEL).is_err()
        {
            names.push(service.current.spec.name.clone());
        }
    }
    if names.is_empty() {
        return None;
    }

    names.sort();
    let effect = "their names, ports and routes lead to no task until they are within it again";
    Some(format!(
        "the policy refuses the probe of {PRIMARY_LABEL} in: {}; {effect}",
        names.join(", ")
    ))
}

pub(crate) async fn reset(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |View { state, .. }: &View| {
        let stack = &request.target;
        let policy =
            state.access().policy(stack).ok_or_else(|| not_found("policy of stack", request))?;

        let may_deploy =
            |rights: &Rights| rights.has(Right::Deploy) && rights.stacks.contains(stack);
        let deployer = state.access().users().find(|user| may_deploy(&user.api.rights));
        if let Some(user) = deployer {
            return Err(PolicyError::HasDeployer {
                stack: stack.clone(),
                user: user.api.name.clone(),
            }
            .into());
        }

        let mut rules = state.access().sso_providers().flat_map(|provider| &provider.rules);
        if let Some(rule) = rules.find(|rule| may_deploy(&rule.spec.rights)) {
            return Err(SsoError::AdmitsDeployers { stack: stack.clone(), rule: rule.id }.into());
        }

        // The guards conflict with a concurrent write that gives the stack a deployer. One on an
        // unused table would raise the minimum release, which needs a response of each manager.
        let mut guards = vec![Guard::Unchanged(Table::Users, state.changed(Table::Users))];
        if state.access().sso_providers().next().is_some() {
            guards.push(Guard::Unchanged(Table::Sso, state.changed(Table::Sso)));
        }
        Ok(WritePlan {
            guards,
            ..WritePlan::new(vec![Change::delete(&Object::StackPolicy(Arc::clone(policy)))], ())
        })
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

fn visible_stack<'a>(view: &View, request: &'a ApiRequest) -> ApiResult<&'a str> {
    require_cluster(&view.state)?;
    if view.principal.rights.covers(Some(&request.target)) {
        Ok(&request.target)
    } else {
        Err(not_found("stack", request))
    }
}

pub(super) fn not_found(kind: &'static str, request: &ApiRequest) -> ApiError {
    ResolveError::NotFound { kind, input: request.target.clone() }.into()
}
