//! Admits new cluster networks.

use crate::{
    Committer,
    commit::WritePlan,
    pipeline::{StatefulSteps, StatelessSteps},
    request::ApiRequest,
    stack_policy::restriction_warning,
    status::ApiResult,
    unsupported,
};
use swarm_access::{Admission, View};
use swarm_planner::allocator::new_network;
use swarm_state::State;
use swarm_types::{
    NetworkCreate, NetworkId,
    validate::{CheckedNetwork, InvalidNetwork, check_network},
};
use tokio::sync::Mutex;

pub struct CreateNetwork {
    spec: NetworkCreate,
}

impl StatelessSteps for CreateNetwork {
    type Valid = ValidNetwork;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        Ok(Self { spec: request.json()? })
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<ValidNetwork> {
        ValidNetwork::new(self.spec)
    }
}

pub struct ValidNetwork {
    request: NetworkCreate,
    checked: CheckedNetwork,
}

impl ValidNetwork {
    pub(crate) fn new(request: NetworkCreate) -> ApiResult<Self> {
        unsupported::reject(unsupported::NETWORK, &request)?;
        Ok(Self { checked: check_network(request.clone())?, request })
    }
}

impl StatefulSteps for ValidNetwork {
    /// A warning for the client.
    type Resolved = Option<String>;
    type Output = (NetworkId, Option<String>);

    fn lock<'a>(&self, committer: &'a Committer) -> Option<&'a Mutex<()>> {
        Some(&committer.networks_lock)
    }

    fn resolve(&self, view: &View, _: &str) -> ApiResult<Self::Resolved> {
        let spec = &self.checked.spec;
        if let Some(admission) = Admission::of(view, &spec.labels, None)? {
            admission.admit_network(&self.request)?;
        }

        let driver = &spec.driver_configuration.name;
        if spec.is_node_local() {
            let is_installed = view
                .state
                .nodes()
                .any(|node| node.api.description.engine.has_plugin("Network", driver));
            if !is_installed {
                return Err(InvalidNetwork::PluginNotFound(driver.clone()).into());
            }
        }

        Ok(restriction_warning(view, &spec.labels))
    }

    /// The allocator checks the name, the subnets and the VNI while it allocates them.
    fn plan(&self, state: &State, warning: Self::Resolved) -> ApiResult<WritePlan<Self::Output>> {
        let (id, guards, changes) =
            new_network(state, &self.checked, crate::now(), &mut rand::random::<[u8; 16]>)?;
        Ok(WritePlan { guards, ..WritePlan::new(changes, (id, warning)) })
    }
}
