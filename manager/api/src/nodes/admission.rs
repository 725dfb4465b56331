//! Admits node updates, and protects the quorum against demotions.

use serde::Deserialize;
use std::sync::Arc;
use swarm_access::View;
use swarm_admission::{
    ApiError, Committer,
    commit::WritePlan,
    pipeline::{StatefulSteps, StatelessSteps},
    request::ApiRequest,
    resolve,
    status::ApiResult,
};
use swarm_specs::predicates::is_desired;
use swarm_state::{Change, Guard, Node, Object, State, Table};
use swarm_store::Peer;
use swarm_types::{
    Availability, InvalidWord, Labels, NodeSpec, REBOOT_LABEL, Role, Version, record_lasting_drain,
};

pub(crate) struct UpdateNode {
    spec: NodeSpec,
    version: Version,
}

/// Role and availability are required: a missing role must not default to "worker".
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeUpdate {
    name: String,
    labels: Labels,
    role: String,
    availability: String,
}

impl StatelessSteps for UpdateNode {
    type Valid = Self;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        let NodeUpdate { name, labels, role, availability } = request.json()?;
        let version = request.query.version("node")?;

        let invalid = |error: InvalidWord| {
            ApiError::bad_request(format!("invalid {}: {:?}", error.kind, error.word))
        };
        let spec = NodeSpec {
            name,
            labels,
            role: role.parse().map_err(invalid)?,
            availability: availability.parse().map_err(invalid)?,
        };
        Ok(Self { spec, version })
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<Self> {
        Ok(self)
    }
}

impl StatefulSteps for UpdateNode {
    type Resolved = Node;
    type Output = ();

    fn resolve(&self, view: &View, target: &str) -> ApiResult<Node> {
        Ok(Node::clone(resolve::node(view, target)?))
    }

    fn check(&self, committer: &Committer, state: &State, node: &Node) -> ApiResult<Vec<Guard>> {
        check_role_change(state, &committer.store.peers(), node, self.spec.role)?;

        // Any version since the last spec change is accepted, so that status updates do not fail
        // the request.
        if !(node.spec_version..=node.api.version).contains(&self.version) {
            return Err(ApiError::OutOfSequence);
        }

        // Concurrent demotions must conflict, because together they could leave no manager.
        let demotes = node.api.spec.role == Role::Manager && self.spec.role == Role::Worker;
        Ok(if demotes { vec![Guard::Unchanged(Table::Nodes, state.applied())] } else { Vec::new() })
    }

    fn plan(&self, state: &State, mut node: Node) -> ApiResult<WritePlan<()>> {
        let mut spec = self.spec.clone();
        if spec.availability != Availability::Drain {
            node.drained_slots.clear();
        } else if node.api.spec.availability != Availability::Drain {
            // The drain begins with this update.
            let replicas = state
                .tasks_of_node(node.id())
                .filter(|task| is_desired(task) && task.slot > 0 && task.job_iteration.is_none());
            node.drained_slots =
                replicas.filter_map(|task| Some((task.service_id?, task.slot))).collect();

            // A reboot writes its record together with its drain. An older record is left from an
            // interrupted one, and must keep no task on the node.
            if let Some(record) = spec.labels.get_mut(REBOOT_LABEL)
                && node.api.spec.labels.get(REBOOT_LABEL) == Some(&*record)
                && let Some(lasting) = record_lasting_drain(record)
            {
                *record = lasting;
            }
        }

        node.api.spec = spec;
        node.api.updated_at = crate::now();
        node.spec_version = Version::default();
        Ok(WritePlan::new(vec![Change::update(Object::Node(Arc::new(node)))], ()))
    }
}

/// Rejects the promotion of a node with a wrong clock, and a demotion that leaves no manager or no
/// reachable quorum.
///
/// Managers with a pending demotion count as workers. Demoting a node that is no voter cannot
/// affect the quorum.
fn check_role_change(state: &State, peers: &[Peer], node: &Node, desired: Role) -> ApiResult<()> {
    let promotes = node.api.spec.role == Role::Worker && desired == Role::Manager;
    if promotes && let Some(fault) = &node.causes.clock_fault {
        return Err(ApiError::failed_precondition(format!(
            "node {} cannot be promoted, it reports: {fault}",
            node.id()
        )));
    }

    if node.api.spec.role == Role::Worker || desired == Role::Manager {
        return Ok(());
    }

    let stays = |other: &Node| other.id() != node.id() && other.api.spec.role == Role::Manager;
    if !state.nodes().any(|other| stays(other)) {
        return Err(ApiError::failed_precondition(
            "attempting to demote the last manager of the swarm",
        ));
    }

    if !peers.iter().any(|peer| peer.voter && peer.node_id == node.id()) {
        return Ok(());
    }

    let remaining = || {
        peers
            .iter()
            .filter(|peer| peer.voter && state.node(peer.node_id).is_some_and(|other| stays(other)))
    };
    let reachable = remaining().filter(|peer| peer.leader || peer.reachable != Some(false)).count();
    let quorum = remaining().count() / 2 + 1;
    if reachable < quorum {
        Err(ApiError::failed_precondition(
            "can't remove member from the raft: this would result in a loss of quorum",
        ))
    } else {
        Ok(())
    }
}
