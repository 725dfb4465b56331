//! Passes the requests of the relay to the nodes that have a session on this manager.

use crate::{Dispatcher, questions, usage_reports};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use swarm_protocol::{
    DiagnoseRequest, FromManager, LogSubscription,
    images::{ImageSearch, ImageSearchRequest},
    node_stream::{CallDelivery, StreamCall},
    questions::{EncodedValue, QuestionRelay},
    usage::{NodeReport, UsageRequest},
};
use swarm_store::sessions::OwnSessions;
use swarm_types::{NodeDiagnosis, NodeId};

impl OwnSessions for Dispatcher {
    fn ask<'a>(
        &'a self,
        relay: &'a QuestionRelay,
    ) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        Box::pin(questions::ask(&self.shared, relay))
    }

    fn diagnose(&self, request: DiagnoseRequest) -> BoxFuture<'_, Vec<NodeDiagnosis>> {
        Box::pin(questions::diagnose(&self.shared, request))
    }

    fn find_image<'a>(&'a self, request: &'a ImageSearchRequest) -> BoxFuture<'a, ImageSearch> {
        Box::pin(questions::find_image(&self.shared, request))
    }

    fn request_logs(&self, nodes: &[NodeId], subscription: &LogSubscription) -> Vec<NodeId> {
        let sessions = self.shared.sessions.lock().expect("the lock is not poisoned");
        let mut elsewhere = nodes.to_vec();
        elsewhere.retain(|node| match sessions.get(node) {
            Some(entry) => {
                // A full queue means a slow agent. The caller retries.
                let _ =
                    entry.calls_tx.try_send(Box::new(FromManager::ReadLogs(subscription.clone())));
                false
            }
            None => true,
        });
        elsewhere
    }

    fn request_stream(&self, node: NodeId, call: StreamCall) -> CallDelivery {
        let sessions = self.shared.sessions.lock().expect("the lock is not poisoned");
        let Some(session) = sessions.get(&node) else { return CallDelivery::NoSession };

        // An agent shares its images even if it forbids remote access.
        if call.image.is_none() && !session.services.remote_access {
            return CallDelivery::Forbidden;
        }

        // A full queue means a slow agent. The caller retries.
        let _ = session.calls_tx.try_send(Box::new(FromManager::OpenStream(call)));
        CallDelivery::Sent
    }

    fn request_usage(&self) {
        for session in self.shared.sessions.lock().expect("the lock is not poisoned").values_mut() {
            // A full queue means a slow agent, which then misses one sample.
            let _ = session.calls_tx.try_send(Box::new(session.usage.request()));
        }
    }

    fn usage_reports(&self, request: &UsageRequest) -> Vec<NodeReport> {
        let mut sessions = self.shared.sessions.lock().expect("the lock is not poisoned");
        if let Some(selection) = &request.selection {
            for (node, session) in sessions.iter_mut() {
                // The requests to a slow agent must not fill the queue that logs and streams share.
                if session.calls_tx.capacity() > session.calls_tx.max_capacity() / 2
                    && let Some(call) = session.usage.request_selection(selection.of_node(*node))
                {
                    let _ = session.calls_tx.try_send(Box::new(call));
                }
            }
        }

        usage_reports::collect_reports(
            sessions.iter().map(|(node, session)| (*node, &session.usage)),
            request,
        )
    }

    fn clear_usage(&self) {
        for session in self.shared.sessions.lock().expect("the lock is not poisoned").values_mut() {
            session.usage = usage_reports::SessionUsage::default();
        }
    }
}
