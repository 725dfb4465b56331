//! Admits new cluster networks.

use super::{StatefulSteps, StatelessSteps};
use crate::api::{Context, commit::WritePlan, request::ApiRequest, status::ApiResult, unsupported};
use swarm_access::View;
use swarm_planner::new_network;
use swarm_state::State;
use swarm_types::{
    NetworkCreate, NetworkId,
    validate::{CheckedNetwork, InvalidNetwork, check_network},
};
use tokio::sync::Mutex;

pub(in crate::api) struct CreateNetwork {
    spec: NetworkCreate,
}

impl StatelessSteps for CreateNetwork {
    type Valid = CheckedNetwork;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        Ok(Self { spec: request.json()? })
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<CheckedNetwork> {
        unsupported::reject(unsupported::NETWORK, &self.spec)?;
        Ok(check_network(self.spec)?)
    }
}

impl StatefulSteps for CheckedNetwork {
    type Resolved = ();
    type Output = NetworkId;

    fn lock<'a>(&self, context: &'a Context) -> Option<&'a Mutex<()>> {
        Some(&context.networks_lock)
    }

    fn resolve(&self, view: &View, _: &str) -> ApiResult<()> {
        let driver = &self.spec.driver_configuration.name;
        if self.spec.is_node_local() && !view.state.nodes().any(|node| node.api.description.engine.has_plugin("Network", driver)) {
            return Err(InvalidNetwork::PluginNotFound(driver.clone()).into());
        }
        Ok(())
    }

    /// The allocator checks the name, the subnets and the VNI while it allocates them.
    fn plan(&self, state: &State, (): ()) -> ApiResult<WritePlan<NetworkId>> {
        let (id, guards, changes) = new_network(state, self, crate::now(), &mut rand::random::<[u8; 16]>)?;
        Ok(WritePlan { guards, ..WritePlan::new(changes, id) })
    }
}
