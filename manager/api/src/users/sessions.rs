//! Issues login links, turns them into the sessions of browsers, and ends those.

use super::credentials::{SessionProof, new_secret, plan_certificate};
use crate::Context;
use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use swarm_access::{ClientGroup, InvalidCredential, Principal, PrincipalName, View};
use swarm_admission::{
    ApiError, audit,
    commit::{WritePlan, commit, linearizable_state, require_cluster},
    port_addresses::{port_addresses, proxy_address},
    request::ApiRequest,
    session_admission::{
        delete_session, guard_sessions, new_link, plan_session, redeem_link, resolve_owner,
    },
    status::{ApiResult, empty, json},
};
use swarm_protocol::Subject;
use swarm_state::{BrowserSession, Change, Cluster, Guard, Key, Object, State};
use swarm_types::{
    Timestamp,
    access::{AuditRecord, LoginLink, LoginLinkRequest},
};

const SECRET_BYTES: usize = 16;

#[derive(Default, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct SessionCreate {
    pub(crate) code: String,
}

/// A request needs both secrets.
#[derive(Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct IssuedSession {
    pub(crate) key: String,
    pub(crate) cookie: String,
    pub(crate) expires_at: Timestamp,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SessionKey {
    pub(crate) key: String,
}

pub(crate) async fn create_link(context: &Context, request: &ApiRequest) -> ApiResult {
    let LoginLinkRequest { user } = request.json()?;

    let plan_write = |view: &View| {
        let state = &view.state;
        let now = crate::now();
        let (mut link, owner) = new_link(view, request.subject, &user, now)?;
        let code = issue_link_code(&mut link)?;

        let cluster = require_cluster(state)?;
        let certificate =
            plan_certificate(state, cluster, cluster.user_ca.as_ref().ok_or(ApiError::PortOff)?)?;
        let addresses = proxy_address(state).into_iter().chain(port_addresses(&context.store));
        let issued = LoginLink {
            urls: addresses.map(|address| format!("https://{address}/ui/login#{code}")).collect(),
            expires_at: link.expires_at,
            user: owner.name.to_string(),
            uses_proxy: state.ui_host().is_some(),
            fingerprint: certificate.fingerprint.clone(),
        };

        let record = describe(state, request, &link);
        let mut changes = plan_session(state, link, now);
        if cluster.api_certificate.as_ref() != Some(&certificate) {
            changes.push(Change::update(Object::Cluster(Arc::new(Cluster {
                api_certificate: Some(certificate),
                ..Cluster::clone(cluster)
            }))));
        }
        complete_plan(state, changes, Some(record), json(StatusCode::CREATED, &issued)?)
    };

    let _lock = context.sessions_lock.lock().await;
    commit(&context.committer, request, plan_write).await
}

/// Returns a new code, and gives its digest to the link.
pub(crate) fn issue_link_code(link: &mut BrowserSession) -> ApiResult<String> {
    let code = format!("{}-{}", link.id, new_secret::<SECRET_BYTES>()?);
    link.digest = SessionProof::of_code(&code).digest;
    Ok(code)
}

/// The API port calls this for a browser, which has no credential yet.
pub(crate) async fn create(context: &Context, request: &ApiRequest) -> ApiResult {
    let proof = SessionProof::of_code(&request.json::<SessionCreate>()?.code);

    let plan_write = |View { state, .. }: &View| {
        let now = crate::now();
        let (link, owner) = proof.verify(state).ok_or(InvalidCredential::LoginLink)?;

        let key = format!("{}-{}", link.id, new_secret::<SECRET_BYTES>()?);
        let cookie = new_secret::<SECRET_BYTES>()?;
        let session =
            redeem_link(state, &link, SessionProof::of_session(&key, &cookie).digest, now);
        let response = json(
            StatusCode::CREATED,
            &IssuedSession { key, cookie, expires_at: session.expires_at },
        )?;

        let group = ClientGroup::of(state, &owner).to_string();
        let record = AuditRecord {
            user: owner.name.to_string(),
            group,
            ..describe(state, request, &session)
        };
        complete_plan(state, plan_session(state, session, now), Some(record), response)
    };

    let _lock = context.sessions_lock.lock().await;
    commit(&context.committer, request, plan_write).await
}

/// Has no effect for a client without a session.
pub(crate) async fn log_out(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        plan_removal(&view.state, request, |session| {
            request.subject == Subject::Browser(session.id)
        })
    };

    let _lock = context.sessions_lock.lock().await;
    commit(&context.committer, request, plan_write).await
}

/// Ends all links and sessions of one user, except those with more rights than the client.
pub(crate) async fn remove_all(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let owner = resolve_owner(view, request.subject, request.query.get("user"))?;
        let may_end = |session: &BrowserSession| {
            Principal::of_session(&view.state, session, crate::now())
                .is_none_or(|owner| view.principal.rights.includes(&owner.rights))
        };

        plan_removal(&view.state, request, |session| {
            let is_of_owner = session.user.map(|(id, _)| id) == owner.map(|(id, _)| id);
            is_of_owner && may_end(session)
        })
    };

    let _lock = context.sessions_lock.lock().await;
    // A deposed leader would find nothing to delete, and report success.
    linearizable_state(&context.store).await?;
    commit(&context.committer, request, plan_write).await
}

fn plan_removal(
    state: &State,
    request: &ApiRequest,
    ends: impl Fn(&BrowserSession) -> bool,
) -> ApiResult<WritePlan<Response>> {
    let ended: Vec<_> = state.access().sessions().filter(|session| ends(session)).collect();
    let detail = format!("ended {}", ended.len());
    let record =
        ended.first().map(|session| AuditRecord { detail, ..describe(state, request, session) });

    let changes = ended.into_iter().map(delete_session).collect();
    complete_plan(state, changes, record, empty(StatusCode::NO_CONTENT))
}

/// The id in the detail connects a login with the request for its link.
fn describe(state: &State, request: &ApiRequest, session: &BrowserSession) -> AuditRecord {
    let user = session.user.and_then(|(id, _)| state.access().user(id));
    let stacks = user.map(|user| &user.api.rights.stacks).filter(|stacks| stacks.len() == 1);

    AuditRecord {
        object: user
            .map_or_else(|| PrincipalName::LocalBrowser.to_string(), |user| user.api.name.clone()),
        stack: stacks.and_then(|stacks| stacks.first().cloned()).unwrap_or_default(),
        detail: format!("session {}", session.id),
        ..audit::new_record(state, request.subject, &request.caller, request.action)
    }
}

pub(crate) fn complete_plan<T>(
    state: &State,
    mut changes: Vec<Change>,
    record: Option<AuditRecord>,
    output: T,
) -> ApiResult<WritePlan<T>> {
    let cluster = require_cluster(state)?;
    if let Some(record) = record
        && audit::is_on(cluster, false)
    {
        changes.push(audit::to_change(record));
    }

    Ok(WritePlan {
        guards: vec![Guard::At(Key::Cluster, cluster.api.version), guard_sessions(state)],
        ..WritePlan::new(changes, output)
    })
}
