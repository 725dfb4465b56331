//! Connects the modules that serve requests.

use crate::{ca, leader_client::LeaderClient, recovery::runs, server::Handlers};
use std::{path::Path, sync::Arc};
use swarm_admission::ca::external::ExternalCaClient;
use swarm_dispatcher::{Dispatcher, Timing};
use swarm_nodes::{events::EventLog, logs::Logs, relay::Nodes, streams::NodeStreams};
use swarm_raft::{RaftNode, membership::Membership, routes::RaftRoutes};
use swarm_store::peer::Peers;
use swarm_types::{ClusterId, NodeId};

pub(super) struct Modules {
    pub(super) handlers: Handlers,
    pub(super) leader_client: Arc<LeaderClient>,
    pub(super) nodes: Nodes,
    pub(super) events: EventLog,
    pub(super) context: swarm_api::Context,
}

impl Modules {
    /// Also starts the loops of the dispatcher.
    pub(super) fn start(
        state_dir: &Path,
        raft: &RaftNode,
        peers: &Arc<Peers>,
        node_id: NodeId,
        cluster_id: ClusterId,
        web_files: &'static [swarm_api::WebFile],
    ) -> Self {
        let store = raft.store();
        let membership = Membership::new(raft.clone());
        let leader_client = Arc::new(LeaderClient::new(
            store.clone(),
            Arc::clone(peers),
            node_id,
            membership.clone(),
        ));
        let dispatcher = Dispatcher::start(
            store.clone(),
            Arc::clone(&leader_client) as Arc<_>,
            Timing::default(),
            runs::open(state_dir, raft),
        );
        leader_client.set_dispatcher(dispatcher.clone());

        let events = EventLog::default();
        let nodes =
            Nodes::new(store.clone(), Arc::clone(peers), node_id, Arc::new(dispatcher.clone()));
        let logs = Logs::new(store.clone(), nodes.clone());
        let context = swarm_api::Context::new(
            store.clone(),
            Arc::clone(&leader_client) as Arc<_>,
            node_id,
            events.clone(),
            logs.clone(),
            nodes.clone(),
        );
        let clock = raft.clone();
        let context = context
            .with_external_ca(ExternalCaClient::new(Arc::clone(peers)))
            .with_clock(move || clock.clock_fault());

        let authority = ca::Authority::new(store.clone(), Arc::clone(peers), raft.raft_id);
        let context = context.with_renewal_window(authority.renewal_window.clone());
        let streams = NodeStreams::new(store.clone(), nodes.clone(), events.clone());
        let context = context.with_node_streams(streams.clone());

        let handlers = Handlers {
            raft: RaftRoutes { node: raft.clone(), membership, node_id },
            ca: authority,
            dispatcher,
            logs,
            port: swarm_api::Port::new(context.clone()).with_web_files(web_files),
            streams,
            api: swarm_api::router(context.clone()),
            store,
            cluster_id: cluster_id.to_string(),
            node_id,
        };
        Self { handlers, leader_client, nodes, events, context }
    }
}
