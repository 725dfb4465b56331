//! Passes the steps of a deployment through admission.

use super::staging::{ServiceStep, Staging};
use crate::{ApiError, status::ApiResult};
use std::sync::Arc;
use swarm_access::check_new_payload_data;
use swarm_deploy::StackWriter;
use swarm_state::{Change, Guard, Object, RevisionService, Service, State};
use swarm_types::{PayloadId, deploy::PayloadVersions};

impl StackWriter for Staging<'_> {
    type Error = ApiError;

    fn state(&self) -> &State {
        Staging::state(self)
    }

    fn add(&mut self, guards: Vec<Guard>, changes: Vec<Change>) -> ApiResult<()> {
        Staging::add(self, guards, changes)
    }

    fn put_services(
        &mut self,
        services: &[RevisionService],
        deployed: Option<&PayloadVersions>,
    ) -> ApiResult<()> {
        let steps = services.iter().map(|service| ServiceStep {
            spec: &service.spec,
            auth: service.registry_auth.clone(),
            restored: deployed.is_none().then_some(service),
        });

        Staging::put_services(
            self,
            &steps.collect::<Vec<_>>(),
            deployed.unwrap_or(&PayloadVersions::new()),
        )
        .map(drop)
    }

    fn remove_service(&mut self, service: &Arc<Service>) -> ApiResult<()> {
        self.remove(&Object::Service(Arc::clone(service)))
    }

    fn make_payload_current(&mut self, id: PayloadId, version: u64) -> ApiResult<()> {
        check_new_payload_data(self.view(), id)?;

        let changes =
            swarm_planner::payloads::make_payload_current(self.state(), id, version, crate::now());
        let changes = changes.ok_or_else(|| {
            ApiError::invalid_stack(format!("version {version} of secret or config {id} is gone"))
        })?;
        self.add(Vec::new(), changes)
    }
}

/// Records progress, and refuses each step that needs rights. A deployment thus reaches its verdict
/// even if its author is a task that it has replaced.
pub(super) struct ProgressWriter<'a>(pub(super) Staging<'a>);

pub(super) enum ProgressError {
    NeedsAuthor,
    Staging(ApiError),
}

impl StackWriter for ProgressWriter<'_> {
    type Error = ProgressError;

    fn state(&self) -> &State {
        self.0.state()
    }

    fn add(&mut self, guards: Vec<Guard>, changes: Vec<Change>) -> Result<(), ProgressError> {
        self.0.add(guards, changes).map_err(ProgressError::Staging)
    }

    fn put_services(
        &mut self,
        _: &[RevisionService],
        _: Option<&PayloadVersions>,
    ) -> Result<(), ProgressError> {
        Err(ProgressError::NeedsAuthor)
    }

    fn remove_service(&mut self, _: &Arc<Service>) -> Result<(), ProgressError> {
        Err(ProgressError::NeedsAuthor)
    }

    fn make_payload_current(&mut self, _: PayloadId, _: u64) -> Result<(), ProgressError> {
        Err(ProgressError::NeedsAuthor)
    }
}
