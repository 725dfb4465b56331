//! Opens the streams of clients to the nodes, and limits how many a group of clients holds.

use crate::context::Context;
use std::io;
use swarm_access::{ClientGroup, View, proofs::TaskProof};
use swarm_admission::{ApiError, status::ApiResult};
use swarm_nodes::streams::{NodeReport, NodeStreams};
use swarm_rpc::{exec_stream::BrokenExecs, node_stream::ByteStream};
use swarm_store::connection_limits::Quota;
use swarm_types::NodeId;

/// A quarter of the streams that a node serves. Further requests get status 429.
const STACK_STREAMS_MAX: usize = 128;
/// Each list takes a stream of every node. Further lists of a group get status 429.
const VOLUME_LISTS_MAX: usize = 4;

/// A break of the stream fails the given `exec`.
pub(crate) async fn enter_task(
    context: &Context,
    view: &View,
    proof: &TaskProof,
    exec: Option<String>,
) -> ApiResult<Box<dyn ByteStream>> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, proof.node(), exec)?;
    Ok(access.streams.enter_task(proof, on_break).await?)
}

/// Returns the stream, and the path of the report.
pub(crate) async fn open_report(
    context: &Context,
    view: &View,
    node: NodeId,
    report: NodeReport<'_>,
) -> ApiResult<(Box<dyn ByteStream>, String)> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, node, None)?;
    Ok(access.streams.open_report(node, report, on_break).await?)
}

pub(crate) async fn connect_own_node(
    context: &Context,
    view: &View,
) -> ApiResult<Box<dyn ByteStream>> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, context.node_id, None)?;
    Ok(access.streams.connect_own_node(context.node_id, on_break).await?)
}

#[derive(Clone)]
pub(crate) struct NodeAccess {
    pub(crate) streams: NodeStreams,
    open_streams: Quota<(NodeId, ClientGroup)>,
    pub(crate) volume_lists: Quota<ClientGroup>,
    pub(crate) broken_execs: BrokenExecs,
}

impl NodeAccess {
    pub(crate) fn new(streams: NodeStreams) -> Self {
        Self {
            streams,
            open_streams: Quota::new(STACK_STREAMS_MAX),
            volume_lists: Quota::new(VOLUME_LISTS_MAX),
            broken_execs: BrokenExecs::default(),
        }
    }

    /// Returns the handler for a break of the stream. It holds the reservation, because it lives as
    /// long as the node may send.
    fn reserve_stream(
        &self,
        view: &View,
        node: NodeId,
        exec: Option<String>,
    ) -> ApiResult<impl FnOnce(&io::Error) + use<>> {
        let group = ClientGroup::of(&view.state, &view.principal);
        let reservation = self
            .open_streams
            .reserve((node, group), 1)
            .ok_or(ApiError::TooMany("open requests to one node"))?;

        let broken_execs = self.broken_execs.clone();
        Ok(move |_: &io::Error| {
            drop(reservation);
            if let Some(id) = exec {
                broken_execs.insert(id);
            }
        })
    }
}

pub(crate) fn streams(context: &Context) -> ApiResult<&NodeStreams> {
    Ok(&context.node_access.as_ref().ok_or(ApiError::NotReady)?.streams)
}
