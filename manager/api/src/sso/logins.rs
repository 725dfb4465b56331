//! Stores a verified login on the leader, and issues its certificate or its login link.

use crate::{
    Context,
    users::{
        credentials::user_ca,
        sessions::{complete_plan, issue_link_code},
    },
};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::SystemTime};
use swarm_access::{
    ClientGroup, Principal, PrincipalName, View,
    sso::{LoginIds, LoginPlan, LoginRefusal, VerifiedToken, plan_login},
};
use swarm_admission::{
    ApiError, audit,
    commit::{commit, require_cluster},
    port_addresses::port_addresses,
    request::ApiRequest,
    session_admission::{new_own_link, plan_session},
    status::{ApiResult, json},
};
use swarm_state::{Change, Guard, Object, State, Table};
use swarm_types::access::{AuditRecord, Credential, CredentialKind, SsoLogin, User};

/// What the manager of the client sends to the leader. Sending it twice stores one login.
#[derive(Serialize, Deserialize)]
pub(crate) struct VerifiedLogin {
    pub(crate) token: VerifiedToken,
    pub(crate) ids: LoginIds,
    pub(crate) stack: Option<String>,
    /// `None` for a browser.
    pub(crate) public_key: Option<String>,
}

impl VerifiedLogin {
    pub(crate) fn plan(&self, state: &State) -> Result<LoginPlan, LoginRefusal> {
        plan_login(state, &self.token, self.stack.as_deref(), self.ids, crate::now())
    }
}

pub(crate) async fn store(context: &Context, request: &ApiRequest) -> ApiResult {
    let login: VerifiedLogin = request.json()?;

    let plan_write = |View { state, .. }: &View| {
        let root = require_cluster(state)?.user_ca.as_ref().ok_or(ApiError::PortOff)?;
        let LoginPlan { mut user, mut credential, guards, mut changes, warnings } =
            login.plan(state)?;
        let mut issued = SsoLogin {
            user: user.api.name.clone(),
            rights: user.api.rights.clone(),
            expires_at: credential.expires_at,
            addresses: port_addresses(&context.store),
            ca_certificate: root.chain.clone(),
            certificate: String::new(),
            link_code: String::new(),
            warnings,
        };

        if let Some(public_key) = &login.public_key {
            let validity = credential.expires_at.since(credential.created_at);
            let (certificate, digest) = user_ca(root).certify_client(
                user.api.id.as_str(),
                public_key,
                SystemTime::now(),
                validity,
            )?;
            user.digests.insert(credential.id, digest);
            issued.certificate = certificate;
        } else {
            // The credential has no digest, so only the session of this link can use it.
            credential.kind = CredentialKind::Token;
            let mut link = new_own_link(user.api.id, &credential);
            issued.link_code = issue_link_code(&mut link)?;
            changes.extend(plan_session(state, link, crate::now()));
        }

        let record = describe_login(state, request, &login.token, &user.api, &credential);
        user.api.credentials.push(credential);
        changes.push(Change::update(Object::User(Arc::new(user))));

        let mut plan = complete_plan(state, changes, Some(record), issued)?;
        plan.guards.extend(guards);
        // Two first logins of one person must not become two users.
        plan.guards.push(Guard::Unchanged(Table::Users, state.changed(Table::Users)));
        Ok(plan)
    };

    let _lock = context.sessions_lock.lock().await;
    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn describe_login(
    state: &State,
    request: &ApiRequest,
    token: &VerifiedToken,
    User { name, rights, .. }: &User,
    credential: &Credential,
) -> AuditRecord {
    let principal = Principal {
        name: PrincipalName::User(name.clone()),
        rights: rights.clone(),
        is_limited: false,
    };
    let only_stack = if rights.stacks.len() == 1 { rights.stacks.first() } else { None };

    AuditRecord {
        user: name.clone(),
        group: ClientGroup::of(state, &principal).to_string(),
        object: name.clone(),
        stack: only_stack.cloned().unwrap_or_default(),
        detail: format!("subject {}, {rights}, until {}", token.subject, credential.expires_at),
        ..audit::new_record(state, request.subject, &request.caller, request.action)
    }
}
