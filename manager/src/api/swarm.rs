//! Handles the endpoints of the cluster object.

use super::{
    ApiError, Context,
    commit::{Decision, commit, newest},
    request::Call,
    status::{empty, json},
};
use crate::ca::rotation::{self, Wanted};
use axum::body::Body;
use http::{Response, StatusCode};
use serde::Serialize;
use std::{sync::Arc, time::SystemTime};
use swarm_pki::{JoinToken, RootBundle, UnlockKey};
use swarm_state::{Autolock, Change, Cluster, Object, State};
use swarm_types::{
    Actor, Swarm, SwarmSpec,
    validate::{check_swarm, complete_swarm},
};

/// Returns the cluster object, or [`ApiError::NotReady`] until this manager has received it.
pub(super) fn required(state: &State) -> Result<&Arc<Cluster>, ApiError> {
    state.cluster().ok_or(ApiError::NotReady)
}

pub(super) fn shown(cluster: &Cluster, tokens: bool) -> Swarm {
    let mut swarm = cluster.api.clone();
    if !tokens {
        swarm.join_tokens = None;
    }
    swarm
}

pub(super) fn inspect(state: &State) -> Result<Response<Body>, ApiError> {
    json(StatusCode::OK, &shown(required(state)?, true))
}

/// The key is empty while autolock is off.
pub(super) fn unlock_key(state: &State) -> Result<Response<Body>, ApiError> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct UnlockKey {
        unlock_key: String,
    }
    let unlock_key = required(state)?.autolock.key.clone().unwrap_or_default();
    json(StatusCode::OK, &UnlockKey { unlock_key })
}

pub(super) async fn update(context: &Context, call: &Call) -> Result<Response<Body>, ApiError> {
    let spec: SwarmSpec = call.json()?;
    let version = call.query.version("swarm")?;
    let rotate_worker = call.query.flag("rotateWorkerToken")?.unwrap_or(false);
    let rotate_manager = call.query.flag("rotateManagerToken")?.unwrap_or(false);
    let rotate_unlock_key = call.query.flag("rotateManagerUnlockKey")?.unwrap_or(false);
    let mut spec = complete_swarm(spec);
    check_swarm(&spec)?;
    let asked = spec.ca_config.clone();
    spec.ca_config.signing_ca_cert.clear();
    spec.ca_config.signing_ca_key.clear();
    let now = SystemTime::now();
    let state = newest(&context.store).await?;
    let cluster = required(&state)?;
    let wanted = rotation::wanted(&cluster.api.spec.ca_config, &asked, now)?;
    if version != cluster.api.version {
        return Err(ApiError::OutOfSequence);
    }
    let vouched = rotation::prepare(&context.external, cluster, &asked, &wanted).await?;
    let decide = |state: &State| {
        let cluster = required(state)?;
        if version != cluster.api.version {
            return Err(ApiError::OutOfSequence);
        }
        let mut updated = (**cluster).clone();
        let join_timeout = spec.dispatcher.join_timeout.or(cluster.api.spec.dispatcher.join_timeout);
        updated.api.spec = spec.clone();
        updated.api.spec.dispatcher.join_timeout = join_timeout;
        updated.api.updated_at = Context::now();
        rotate_tokens(&mut updated.api, rotate_worker, rotate_manager)?;
        lock(&mut updated, rotate_unlock_key);
        if let Wanted::Root(root) = &wanted {
            rotation::begin(&mut updated, root, vouched.clone(), now)?;
        }
        let changes = vec![Change::update(Object::Cluster(Arc::new(updated)))];
        Ok(Decision { by: Actor::Operator, guards: Vec::new(), changes, answer: () })
    };
    commit(&context.store, decide).await?;
    Ok(empty(StatusCode::OK))
}

/// Creates, rotates or removes the unlock key to match the spec. `rotate` has no effect while autolock is off.
fn lock(cluster: &mut Cluster, rotate: bool) {
    let (is_wanted, autolock) = (cluster.api.spec.encryption_config.auto_lock_managers, &mut cluster.autolock);
    let key = match (is_wanted, &autolock.key) {
        (true, Some(_)) if !rotate => return,
        (false, None) => return,
        (true, _) => Some(UnlockKey::new(rand::random()).to_string()),
        (false, Some(_)) => None,
    };
    *autolock = Autolock { key, version: autolock.version + 1 };
}

fn rotate_tokens(swarm: &mut Swarm, worker: bool, manager: bool) -> Result<(), ApiError> {
    if !worker && !manager {
        return Ok(());
    }
    let roots = RootBundle::from_pem(&swarm.tls_info.trust_root).map_err(|error| {
        tracing::error!(error = crate::chain(&error), "the cluster's root certificate cannot be read");
        ApiError::RootCa
    })?;
    let token = || JoinToken::new(roots.digest(), rand::random()).to_string();
    let tokens = swarm.join_tokens.get_or_insert_default();
    if worker {
        tokens.worker = token();
    }
    if manager {
        tokens.manager = token();
    }
    Ok(())
}
