//! Handles the endpoints for the stored logins to registries. No response has a password.
//!
//! `lookups` uses those logins to resolve the names of images.

mod grants;
mod image_ports;
mod lookups;

pub(crate) use grants::{check_image, check_registry};
pub(crate) use image_ports::read_image_ports;
pub(crate) use lookups::{ImageAccess, find_node_image, resolve_image};

use crate::Context;
use http::StatusCode;
use std::sync::Arc;
use swarm_access::{View, check_login_scope};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, linearizable_state, require_cluster},
    registries::{LoginVerdict, check_login},
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, empty, json},
};
use swarm_health::LoginOwner;
use swarm_nodes::registries::current_credentials;
use swarm_state::{Change, Guard, Object, RegistryLogin, Table};
use swarm_types::{
    RegistryAuth, RegistryLoginRequest, RegistryLoginStatus, parse_registry,
    validate::NAME_CHARS_MAX,
};

/// Of the cluster, and of each stack. The leader checks each login regularly.
const LOGINS_MAX: usize = 32;
/// Of the registry, the user and the password together. The key of a cloud's service account has
/// about 3 KiB.
const LOGIN_BYTES_MAX: usize = 8 << 10;

pub(crate) fn list(context: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;

    let failures = context.status.login_failures.borrow();
    let describe = |login: &Arc<RegistryLogin>| {
        let failure = failures.iter().find(|failure| {
            failure.registry == login.registry && failure.owner == LoginOwner::of(login)
        });
        RegistryLoginStatus {
            registry: login.registry.clone(),
            stack: login.stack.clone().unwrap_or_default(),
            username: login.auth.field("username").unwrap_or_default(),
            helper: login.auth.helper().unwrap_or_default(),
            updated_at: login.updated_at,
            error: failure.map(|failure| failure.error.clone()).unwrap_or_default(),
        }
    };

    let visible = view
        .state
        .access()
        .registry_logins()
        .filter(|login| view.principal.rights.covers(login.stack.as_deref()));
    let mut logins: Vec<_> = visible.map(describe).collect();
    logins.sort_by(|one, other| (&one.registry, &one.stack).cmp(&(&other.registry, &other.stack)));
    json(StatusCode::OK, &logins)
}

pub(crate) async fn log_in(context: &Context, request: &ApiRequest) -> ApiResult {
    let body: RegistryLoginRequest = request.json()?;
    let admit = |view: &View| -> ApiResult<RegistryLogin> {
        let (registry, stack) = read_scope(view, request, !body.helper.is_empty())?;
        // The leader's engine contacts the registry.
        check_registry(view, &registry)?;
        Ok(RegistryLogin::new(&registry, stack, read_auth(&registry, &body)?, crate::now()))
    };
    let login = admit(&request.authorize(linearizable_state(&context.store).await?)?)?;

    let credentials =
        current_credentials(&login.registry, &login.auth).await.map_err(ApiError::bad_request)?;
    let warning = match check_login(&context.local_engine(), &login.registry, &credentials).await {
        LoginVerdict::Accepted => None,
        LoginVerdict::Refused(reason) => {
            return Err(ApiError::bad_request(format!(
                "{} refuses the login: {reason}",
                login.registry
            )));
        }
        LoginVerdict::Unknown(reason) => {
            Some(format!("the login is stored, but the leader could not check it: {reason}"))
        }
    };

    let plan_write = |view: &View| {
        let mut login = admit(view)?;
        let access = view.state.access();

        let mut guards = Vec::new();
        if let Some(stored) = access.registry_login(&login.registry, login.stack.as_deref()) {
            login.version = stored.version;
        } else {
            let count = access.registry_logins().filter(|other| other.stack == login.stack).count();
            if count >= LOGINS_MAX {
                return Err(ApiError::bad_request(format!(
                    "the cluster and each stack have at most {LOGINS_MAX} logins"
                )));
            }

            // Concurrent new logins must conflict, because together they could exceed the limit.
            guards.push(Guard::Unchanged(
                Table::RegistryLogins,
                view.state.changed(Table::RegistryLogins),
            ));
        }

        let detail = if body.helper.is_empty() {
            format!("user {}", body.username)
        } else {
            format!("helper {}", body.helper)
        };
        Ok(WritePlan {
            guards,
            detail,
            ..WritePlan::new(vec![Change::update(Object::RegistryLogin(Arc::new(login)))], ())
        })
    };
    commit(&context.committer, request, plan_write).await?;

    let warnings = Vec::from_iter(warning);
    json(StatusCode::OK, &serde_json::json!({"Warnings": warnings}))
}

pub(crate) async fn log_out(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let (registry, stack) = read_scope(view, request, false)?;
        let login = view.state.access().registry_login(&registry, stack);
        let login = login.ok_or(ResolveError::NotFound { kind: "login to", input: registry })?;
        Ok(WritePlan::new(vec![Change::delete(&Object::RegistryLogin(Arc::clone(login)))], ()))
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns the registry and the stack of a write that the client may make.
fn read_scope<'a>(
    view: &View,
    request: &'a ApiRequest,
    has_helper: bool,
) -> ApiResult<(String, Option<&'a str>)> {
    let stack = Some(request.query.get("stack")).filter(|stack| !stack.is_empty());
    check_login_scope(&view.principal, stack, has_helper)?;

    if stack.is_some_and(|stack| !is_plain_name(stack)) {
        return Err(ApiError::bad_request(format!(
            "the name of a stack has up to {NAME_CHARS_MAX} letters, digits, `-`, `_` and `.`"
        )));
    }

    let invalid = || {
        ApiError::bad_request(
            "a registry needs a host name with a dot or a port, such as docker.io",
        )
    };
    Ok((parse_registry(&request.target).ok_or_else(invalid)?, stack))
}

fn read_auth(
    registry: &str,
    RegistryLoginRequest { username, password, helper }: &RegistryLoginRequest,
) -> ApiResult<RegistryAuth> {
    if registry.len() + username.len() + password.len() > LOGIN_BYTES_MAX {
        return Err(ApiError::bad_request(format!("a login has at most {LOGIN_BYTES_MAX} bytes")));
    }

    let has_username = !username.is_empty();
    let has_password = !password.is_empty();
    let has_helper = !helper.is_empty();
    match (has_username, has_password, has_helper) {
        (true, true, false) => Ok(RegistryAuth::of_password(registry, username, password)),
        (false, false, true) if is_plain_name(helper) => Ok(RegistryAuth::of_helper(helper)),
        (false, false, true) => Err(ApiError::bad_request(
            "a helper is named by what follows docker-credential-, such as ecr-login",
        )),
        _ => Err(ApiError::bad_request(
            "a login needs either a user name and a password, or a helper",
        )),
    }
}

fn is_plain_name(name: &str) -> bool {
    name.len() <= NAME_CHARS_MAX
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
