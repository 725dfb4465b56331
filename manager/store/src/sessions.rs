//! What the relay of `manager/nodes` needs from `manager/dispatcher`. The trait lies below both,
//! so an edit of one does not compile the other again.

use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, future::ready};
use swarm_protocol::{
    DiagnoseRequest, LogSubscription,
    images::{ImageSearch, ImageSearchRequest},
    node_stream::{CallDelivery, StreamCall},
    questions::{EncodedValue, QuestionRelay},
    usage::{NodeReport, UsageRequest},
};
use swarm_types::{NodeDiagnosis, NodeId};

/// The sessions that this manager holds. Only the relay uses them, because any node may have its
/// session on another manager.
///
/// The defaults are those of a manager without sessions, so a test implements only what it needs.
pub trait OwnSessions: Send + Sync {
    /// Omits the nodes that do not respond in time, as the next two do.
    fn ask<'a>(
        &'a self,
        _relay: &'a QuestionRelay,
    ) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        Box::pin(ready(BTreeMap::new()))
    }

    fn diagnose(&self, _request: DiagnoseRequest) -> BoxFuture<'_, Vec<NodeDiagnosis>> {
        Box::pin(ready(Vec::new()))
    }

    fn find_image<'a>(&'a self, _request: &'a ImageSearchRequest) -> BoxFuture<'a, ImageSearch> {
        Box::pin(ready(ImageSearch::default()))
    }

    /// Requests that `nodes` connect to a manager and send logs. Returns the nodes without a
    /// session here. Delivery is not guaranteed.
    fn request_logs(&self, nodes: &[NodeId], _subscription: &LogSubscription) -> Vec<NodeId> {
        nodes.to_vec()
    }

    /// Requests that the node connects to a manager and serves a stream.
    fn request_stream(&self, _node: NodeId, _call: StreamCall) -> CallDelivery {
        CallDelivery::NoSession
    }

    /// Requests a usage report from each node. Its session keeps the report.
    fn request_usage(&self) {}

    /// Returns the kept reports, and requests the next ones if the request has a selection.
    fn usage_reports(&self, _request: &UsageRequest) -> Vec<NodeReport> {
        Vec::new()
    }

    /// Drops the kept reports.
    fn clear_usage(&self) {}
}
