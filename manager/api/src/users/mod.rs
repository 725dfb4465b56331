//! Handles the endpoints of users. A client sees only the users whose rights its own include.

pub(crate) mod admission;
pub(crate) mod credentials;
pub(crate) mod sessions;

use crate::Context;
use admission::{check_name, plan_credential, plan_rights};
use http::StatusCode;
use std::{collections::BTreeMap, sync::Arc};
use swarm_access::{Denial, View, depends_on_login, users_behind};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    port_addresses::port_addresses,
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json, json_list},
};
use swarm_state::{Change, Object, User};
use swarm_types::{
    UserId, Version,
    access::{self, CredentialRequest, IssuedCredential, Rights, UserCreate},
};

pub(crate) fn list(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;

    let mut users: Vec<_> = view
        .state
        .access()
        .users()
        .filter(|user| view.principal.covers_user(&user.api))
        .cloned()
        .collect();
    users.sort_by(|a, b| a.api.name.cmp(&b.api.name));
    json_list(users.into_iter().map(|user| user.api.clone()))
}

pub(crate) fn inspect(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &resolve::user(view, &request.target)?.api)
}

pub(crate) async fn create(context: &Context, request: &ApiRequest) -> ApiResult {
    let UserCreate { name, rights, credential } = request.json()?;

    let plan_write = |view: &View| {
        let now = crate::now();
        let api = access::User {
            id: UserId::from_random(rand::random()),
            version: Version::default(),
            created_at: now,
            updated_at: now,
            name: name.clone(),
            rights: Rights::default(),
            credentials: Vec::new(),
            sso: None,
        };
        let mut user = User { api, digests: BTreeMap::new() };

        let plan = plan_rights(view, request, &mut user, &rights)?;
        check_name(&view.state, &name)?;
        plan_credential(view, request.subject, user, &credential, plan)
    };

    let issued = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::CREATED, &complete_credential(context, issued))
}

pub(crate) async fn rotate(context: &Context, request: &ApiRequest) -> ApiResult {
    let credential: CredentialRequest = request.json()?;

    let plan_write = |view: &View| {
        let user = User::clone(resolve::user(view, &request.target)?);
        let detail =
            format!("earlier credentials {}", if credential.keep { "kept" } else { "revoked" });
        let plan = WritePlan { detail, ..WritePlan::new(Vec::new(), Vec::new()) };
        plan_credential(view, request.subject, user, &credential, plan)
    };

    let issued = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::OK, &complete_credential(context, issued))
}

/// Adds the addresses of the port, and the version of the stored user.
fn complete_credential(context: &Context, mut issued: IssuedCredential) -> IssuedCredential {
    let state = context.store.state();
    issued.addresses = port_addresses(&context.store);

    if let Some(stored) =
        state.access().user(issued.user.id).filter(|stored| stored.api.rights == issued.user.rights)
    {
        issued.user.version = stored.api.version;
    }
    issued
}

pub(crate) async fn update(context: &Context, request: &ApiRequest) -> ApiResult {
    let rights: Rights = request.json()?;
    let version = request.query.version("user")?;

    let plan_write = |view: &View| {
        let mut user = User::clone(resolve::user(view, &request.target)?);
        if user.api.version != version {
            return Err(ApiError::OutOfSequence);
        }

        let mut plan = plan_rights(view, request, &mut user, &rights)?;
        user.api.updated_at = crate::now();
        plan.changes.push(Change::update(Object::User(Arc::new(user))));
        Ok(plan)
    };

    let warnings = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::OK, &serde_json::json!({"Warnings": warnings}))
}

pub(crate) async fn resume(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let mut user = User::clone(resolve::user(view, &request.target)?);
        for credential in &mut user.api.credentials {
            credential.suspended = false;
        }

        Ok(WritePlan::new(
            vec![Change::update(Object::User(Arc::new(user)))],
            empty(StatusCode::NO_CONTENT),
        ))
    };

    commit(&context.committer, request, plan_write).await
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let user = resolve::user(view, &request.target)?;
        let own_name = view.principal.name.to_string();

        // The last admin with a credential may have no login on a manager.
        let removes_own_issuer = view.principal.is_cluster_admin()
            && user.api.name != own_name
            && users_behind(&view.state, request.subject).any(|id| id == user.api.id);
        if removes_own_issuer {
            let advice = if depends_on_login(&view.state, request.subject) {
                "run this command on a manager".to_owned()
            } else {
                format!("first run `swarm user rotate {own_name}`")
            };
            let reason =
                format!("your own access would end with its issuer {}; {advice}", user.api.name);
            return Err(Denial(reason).into());
        }

        let user = Object::User(Arc::clone(user));
        Ok(WritePlan::new(vec![Change::delete(&user)], empty(StatusCode::NO_CONTENT)))
    };

    commit(&context.committer, request, plan_write).await
}
