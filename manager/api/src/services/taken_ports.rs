//! Refuses a new published port on which another program of a host answers.
//!
//! For example, nginx listens on port 8080 of `h2`. After `service create -p 8080:80` all tasks
//! would run, and the clients of `h2` would reach nginx.
//!
//! A silent node refuses nothing. It reports the port in its status once it fails to open it.

use crate::Context;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::linearizable_state,
    pipeline::{StatefulSteps, plan_write},
    request::ApiRequest,
    status::ApiResult,
};
use swarm_health::{find_new_taken_port, list_new_ports};
use swarm_protocol::questions::{Selection, TakenPorts};
use swarm_types::{
    NodeId, ServiceSpec,
    causes::{TakenPort, bound_taken_ports},
};
use tokio::time::timeout;

/// Bounds the delay of a write by a manager that does not respond.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// Bounds the size of the question. The nodes report further ports in their status.
const PORTS_MAX: usize = 1024;

/// What the nodes say about the ports that a write adds.
#[derive(Default)]
pub(crate) struct PortSurvey(BTreeMap<NodeId, Vec<TakenPort>>);

impl PortSurvey {
    /// Asks no node if the specs add no fixed port.
    pub(crate) async fn gather(context: &Context, specs: &[&ServiceSpec]) -> Self {
        let state = context.store.state();
        let ports = BTreeSet::from_iter(specs.iter().flat_map(|spec| list_new_ports(&state, spec)));
        if ports.is_empty() {
            return Self::default();
        }

        let ports = Vec::from_iter(ports.into_iter().take(PORTS_MAX));
        let question = context.nodes.ask::<TakenPorts>(Selection::All, &ports);
        let Ok(mut responses) = timeout(SURVEY_TIMEOUT, question).await else {
            return Self::default();
        };

        responses.by_node.values_mut().for_each(bound_taken_ports);
        Self(responses.by_node)
    }

    /// The spec must have passed admission, so that a client learns only of its granted ports.
    pub(crate) fn check(&self, view: &View, spec: &ServiceSpec) -> ApiResult<()> {
        match find_new_taken_port(&view.state, spec, &self.0) {
            Some(port) => Err(ApiError::failed_precondition(port.describe(view))),
            None => Ok(()),
        }
    }
}

/// Checks the `spec` of a creation or an update.
pub(super) async fn check_new_ports(
    context: &Context,
    request: &ApiRequest,
    write: &(impl StatefulSteps + Sync),
    spec: &ServiceSpec,
) -> ApiResult<()> {
    let survey = PortSurvey::gather(context, &[spec]).await;
    if find_new_taken_port(&context.store.state(), spec, &survey.0).is_none() {
        return Ok(());
    }

    // Admission reports its own refusals afterwards.
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    if plan_write(write, &context.committer, &view, &request.target).is_err() {
        return Ok(());
    }

    survey.check(&view, spec)
}
