//! Serves the requests that change this host's membership: init, restore, join, reconnect, leave
//! and unlock.

use super::{HostApi, engine_check::require_usable_engine};
use crate::http::{
    body,
    reply::{self, Body},
    status::{self, ApiError},
    target::query_pairs,
};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use std::collections::BTreeSet;
use swarm_backup_job::{
    Access, BackupProcess, Job, Operation, Report, Repository, STATE_REPOSITORY, Transfer,
    program_path,
};
use swarm_engine_api::Query;
use swarm_host::{
    blocking::run_blocking,
    membership::{InitError, ManagerView},
};
use swarm_protocol::{CLUSTER_PORT, UnlockRequest, volumes::VolumeError};
use swarm_types::{
    InitRequest, Timestamp,
    backups::{BackupHeader, ClusterRestore, HOSTS_GONE},
    limits::STATE_BACKUP_BYTES_MAX,
};

impl HostApi {
    pub(crate) async fn init(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let is_adoption = is_adoption(&request);
        let params = body::read_json(request.into_body()).await?;
        if !is_adoption {
            require_usable_engine(&self.engine, &self.membership.view()).await?;
        }

        let node_id = self.membership.init(params, None).await?;
        Ok(reply::json(StatusCode::OK, &node_id))
    }

    /// Buffers the backup stream, so that a broken upload changes nothing on the host. The query
    /// holds the node's fields of an init request.
    pub(crate) async fn restore(
        &self,
        request: Request<Incoming>,
        query: &str,
    ) -> Result<Response<Body>, ApiError> {
        let backup = body::read_up_to(request.into_body(), STATE_BACKUP_BYTES_MAX).await?;
        self.restore_stream(backup, query).await
    }

    /// Reads a state from a target. Nothing on the host changes before all of it has arrived.
    pub(crate) async fn restore_from_target(
        &self,
        request: Request<Incoming>,
        query: &str,
    ) -> Result<Response<Body>, ApiError> {
        let request = body::read(request.into_body()).await?;
        let ClusterRestore { target, key, at, .. } = serde_json::from_slice(&request)
            .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
        if self.membership.view().node_id.is_some() {
            return Err(InitError::AlreadyInSwarm.into());
        }

        let repository = Repository {
            target,
            key,
            path: STATE_REPOSITORY.to_owned(),
            is_read_only: true,
            epoch: None,
        };
        let mut backup = download_state(&repository, at).await.map_err(|error| match error {
            VolumeError::Refused(text) => ApiError::new(StatusCode::BAD_REQUEST, text),
            VolumeError::Interrupted(text) => ApiError::new(StatusCode::BAD_GATEWAY, text),
        })?;

        // The manager reads the request after the stream. The init file would put the key on the
        // disk.
        backup.extend_from_slice(&request);
        self.restore_stream(backup, query).await
    }

    async fn restore_stream(
        &self,
        mut backup: Vec<u8>,
        query: &str,
    ) -> Result<Response<Body>, ApiError> {
        BackupHeader::read(&mut &backup[..])
            .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;

        if Query::parse(query.trim_start_matches('?')).lenient_flag("HostsGone") {
            backup.extend_from_slice(HOSTS_GONE);
        }

        let mut fields = serde_json::json!({"ListenAddr": format!("0.0.0.0:{CLUSTER_PORT}")});
        for (name, value) in query_pairs(query).into_iter().filter(|(_, value)| !value.is_empty()) {
            fields[&*name] = value.into();
        }
        let params: InitRequest = body::decode(fields.to_string().as_bytes())?;

        require_usable_engine(&self.engine, &self.membership.view()).await?;
        let node_id = self.membership.init(params, Some(backup)).await?;
        Ok(reply::json(StatusCode::OK, &node_id))
    }

    pub(crate) async fn reconnect(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        self.membership.reconnect(body::read_json(request.into_body()).await?).await?;
        Ok(reply::ok())
    }

    pub(crate) async fn join(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let is_adoption = is_adoption(&request);
        let params = body::read_json(request.into_body()).await?;
        if !is_adoption {
            require_usable_engine(&self.engine, &self.membership.view()).await?;
        }

        self.membership.join(params).await?;
        Ok(reply::ok())
    }

    pub(crate) async fn leave(&self, query: &str) -> Result<Response<Body>, ApiError> {
        self.membership.leave(Query::parse(query).lenient_flag("force")).await?;
        Ok(reply::ok())
    }

    pub(crate) async fn unlock(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let view = self.membership.view();
        match view.manager {
            ManagerView::Ready => Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked")),
            ManagerView::Locked => {
                let params: UnlockRequest = body::read_json(request.into_body()).await?;
                self.membership.unlock(params.unlock_key).await?;
                Ok(reply::ok())
            }
            ManagerView::NotReady | ManagerView::None => Err(status::no_manager(&view)),
        }
    }
}

async fn download_state(
    repository: &Repository,
    at: Option<Timestamp>,
) -> Result<Vec<u8>, VolumeError> {
    let (report, _) = read_target(repository, Operation::Survey { known: BTreeSet::new() }).await?;
    let chosen =
        report.survey.choose_state(at).map_err(|error| VolumeError::Refused(error.to_string()))?;

    // One more byte than the limit reveals a larger stream.
    let bytes_max = STATE_BACKUP_BYTES_MAX as u64;
    let operation = Operation::Local(
        Access::Read { snapshot: chosen.id.clone() },
        Transfer::RestoreRange(0..bytes_max + 1),
    );
    let (_, stream) = read_target(repository, operation).await?;

    if stream.len() as u64 > bytes_max {
        return Err(VolumeError::Refused(format!(
            "the backup of the state exceeds {bytes_max} bytes"
        )));
    }
    Ok(stream)
}

/// Returns the report and the output of the operation.
async fn read_target(
    repository: &Repository,
    operation: Operation,
) -> Result<(Report, Vec<u8>), VolumeError> {
    let job = Job::Manager(Box::new(repository.clone()), Box::new(operation));
    let process = BackupProcess::start(&program_path()?, &job, None)?;
    let _guard = process.cancel_guard()?;

    let mut output = Vec::new();
    run_blocking(move || process.wait(&mut output, &mut |_| {}).map(|report| (report, output)))
        .await
}

fn is_adoption(request: &Request<Incoming>) -> bool {
    Query::parse(request.uri().query().unwrap_or_default()).lenient_flag("adopt")
}
