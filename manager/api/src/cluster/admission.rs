//! Admits updates of the cluster spec, with rotations of the join tokens, the unlock key and the
//! root certificate.

use super::encryption;
use crate::{Context, users::credentials::ensure_user_ca};
use std::{sync::Arc, time::SystemTime};
use swarm_access::View;
use swarm_admission::{
    ApiError, Committer, api_port,
    ca::new_root::{self, NewRoot},
    commit::{WritePlan, linearizable_state, require_cluster},
    pipeline::{StatefulSteps, StatelessSteps},
    request::ApiRequest,
    routes,
    services::host_access,
    session_admission,
    status::ApiResult,
};
use swarm_pki::{JoinToken, RootBundle, UnlockKey};
use swarm_state::{Autolock, Change, Cluster, Guard, Object, State};
use swarm_types::{
    Swarm, SwarmSpec, Version,
    validate::{check_swarm, complete_swarm},
};
use tokio::sync::Mutex;

pub(crate) struct UpdateSwarm {
    spec: SwarmSpec,
    version: Version,
    rotate_worker_token: bool,
    rotate_manager_token: bool,
    rotate_unlock_key: bool,
    now: SystemTime,
    /// Set by `prepare`: the requested root, and its cross-signed certificate if an external CA
    /// issued one.
    new_root: Option<(NewRoot, Option<String>)>,
}

impl UpdateSwarm {
    /// Returns an update that rotates nothing.
    pub(crate) fn new(spec: SwarmSpec, version: Version) -> Self {
        Self {
            spec,
            version,
            rotate_worker_token: false,
            rotate_manager_token: false,
            rotate_unlock_key: false,
            now: SystemTime::now(),
            new_root: None,
        }
    }

    /// Does the work that a conflict must not repeat, such as calls to an external CA.
    pub(super) async fn prepare(&mut self, context: &Context) -> ApiResult<()> {
        let state = linearizable_state(&context.store).await?;
        let cluster = require_cluster(&state)?;
        let root =
            new_root::requested_root(&cluster.api.spec.ca_config, &self.spec.ca_config, self.now)?;

        // An outdated request must not reach an external CA.
        self.check(&context.committer, &state, cluster)?;
        if self.spec.encrypt_data_path == Some(true) && !state.encrypts_data_path() {
            encryption::check_nodes(context).await?;
        }

        let cross_signed =
            new_root::prepare(&context.external, cluster, &self.spec.ca_config, root.as_ref())
                .await?;
        self.new_root = root.map(|root| (root, cross_signed));
        Ok(())
    }
}

impl StatelessSteps for UpdateSwarm {
    type Valid = Self;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        Ok(Self {
            spec: request.json()?,
            version: request.query.version("swarm")?,
            rotate_worker_token: request.query.flag("rotateWorkerToken")?.unwrap_or(false),
            rotate_manager_token: request.query.flag("rotateManagerToken")?.unwrap_or(false),
            rotate_unlock_key: request.query.flag("rotateManagerUnlockKey")?.unwrap_or(false),
            now: SystemTime::now(),
            new_root: None,
        })
    }

    fn complete(self) -> Self {
        Self { spec: complete_swarm(self.spec), ..self }
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<Self> {
        check_swarm(&self.spec)?;
        Ok(self)
    }
}

impl StatefulSteps for UpdateSwarm {
    type Resolved = Cluster;
    type Output = ();

    fn lock<'a>(&self, committer: &'a Committer) -> Option<&'a Mutex<()>> {
        let may_claim_ports = self.spec.proxy.is_some() || self.spec.api.is_some();
        may_claim_ports.then_some(&committer.ports_lock)
    }

    fn resolve(&self, view: &View, _: &str) -> ApiResult<Cluster> {
        Ok(Cluster::clone(require_cluster(&view.state)?))
    }

    fn check(&self, _: &Committer, state: &State, cluster: &Cluster) -> ApiResult<Vec<Guard>> {
        if !(cluster.spec_version..=cluster.api.version).contains(&self.version) {
            return Err(ApiError::OutOfSequence);
        }

        match self.spec.proxy.as_deref() {
            Some(settings) => routes::check_settings(state, settings),
            None => Ok(Vec::new()),
        }
    }

    fn plan(&self, state: &State, mut cluster: Cluster) -> ApiResult<WritePlan<()>> {
        let mut spec = self.spec.clone();
        // The API shows the stored spec, so it must not contain the signing key.
        spec.ca_config.signing_ca_cert.clear();
        spec.ca_config.signing_ca_key.clear();

        // Docker's client drops these fields, because it does not know them.
        spec.dispatcher.join_timeout =
            spec.dispatcher.join_timeout.or(cluster.api.spec.dispatcher.join_timeout);
        spec.remote_access = spec.remote_access.or(cluster.api.spec.remote_access);
        spec.host_access = spec.host_access.or(cluster.api.spec.host_access);
        spec.encrypt_data_path = spec.encrypt_data_path.or(cluster.api.spec.encrypt_data_path);
        spec.image_sharing = spec.image_sharing.or(cluster.api.spec.image_sharing);
        spec.share_pulled_images =
            spec.share_pulled_images.or(cluster.api.spec.share_pulled_images);
        spec.sticky_volumes = spec.sticky_volumes.or(cluster.api.spec.sticky_volumes);
        if let Some(proxy) = &mut spec.proxy {
            routes::complete_settings(state, proxy)?;
        }
        spec.proxy = spec.proxy.or(cluster.api.spec.proxy.take());
        spec.api = spec.api.or(cluster.api.spec.api.take());
        spec.audit = spec.audit.or(cluster.api.spec.audit);

        let mut guards = api_port::check_settings(state, &spec)?;
        guards.extend(host_access::check_settings(state, &spec)?);
        api_port::check_ui_host(state, &spec)?;

        let mut changes = Vec::new();
        let closes_api_port =
            state.api_port().is_some() && spec.api.as_ref().is_some_and(|api| !api.enabled);
        if closes_api_port {
            changes.extend(state.access().sessions().map(session_admission::delete_session));
            guards.push(session_admission::guard_sessions(state));
            cluster.api_certificate = None;
        }

        cluster.api.spec = spec;
        ensure_user_ca(&mut cluster)?;
        cluster.spec_version = Version::default();
        cluster.api.updated_at = crate::now();

        rotate_tokens(&mut cluster.api, self.rotate_worker_token, self.rotate_manager_token)?;
        update_unlock_key(&mut cluster, self.rotate_unlock_key);
        if let Some((root, cross_signed)) = &self.new_root {
            new_root::begin(&mut cluster, root, cross_signed.clone(), self.now)?;
        }

        changes.push(Change::update(Object::Cluster(Arc::new(cluster))));
        Ok(WritePlan { guards, ..WritePlan::new(changes, ()) })
    }
}

/// Creates, rotates or removes the unlock key to match the spec. `rotate` has no effect while
/// autolock is off.
fn update_unlock_key(cluster: &mut Cluster, rotate: bool) {
    let is_enabled = cluster.api.spec.encryption_config.auto_lock_managers;
    let autolock = &mut cluster.autolock;
    let key = match (is_enabled, &autolock.key) {
        (true, Some(_)) if !rotate => return,
        (false, None) => return,
        (true, _) => Some(UnlockKey::new(rand::random()).to_string()),
        (false, Some(_)) => None,
    };

    *autolock = Autolock { key, version: autolock.version + 1 };
}

fn rotate_tokens(swarm: &mut Swarm, worker: bool, manager: bool) -> ApiResult<()> {
    if !worker && !manager {
        return Ok(());
    }

    let roots = RootBundle::from_pem(&swarm.tls_info.trust_root).map_err(|error| {
        tracing::error!(
            error = crate::chain(&error),
            "the cluster's root certificate cannot be read"
        );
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
