//! Streams a snapshot from the leader to a follower, without holding its encoding in memory.

use crate::{SnapshotMeta, StateSnapshot, TypeConfig};
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use openraft::{errors::Fatal, raft::SnapshotResponse};
use std::{io, sync::Arc};
use swarm_raftlog::Vote;
use swarm_rpc::RpcError;
use swarm_store::{
    blocking,
    body_writer::{CHUNK_BYTES, CHUNKS_QUEUED_MAX, write_body},
    peer::Peers,
};
use swarm_types::framing::Framing;
use tokio::sync::mpsc;

pub(crate) type SnapshotHeader = swarm_protocol::raft::SnapshotHeader<Vote, SnapshotMeta>;

/// A vote and a membership are far smaller.
const HEADER_FRAMING: Framing = Framing::with_max(CHUNK_BYTES);

pub(crate) async fn send_snapshot(
    peers: Arc<Peers>,
    addr: String,
    path: String,
    header: SnapshotHeader,
    snapshot: StateSnapshot,
) -> Result<Result<SnapshotResponse<TypeConfig>, Fatal<TypeConfig>>, RpcError> {
    if blocking::is_inline() {
        let mut bytes = Vec::new();
        let encoded = write_snapshot(&header, &snapshot, &mut bytes);
        encoded.map_err(|e| RpcError::codec(&addr, e))?;
        return post_snapshot(&peers, &addr, path, Body::from(bytes)).await;
    }

    let body = write_body(move |out| write_snapshot(&header, &snapshot, out));
    post_snapshot(&peers, &addr, path, body).await
}

async fn post_snapshot(
    peers: &Peers,
    addr: &str,
    path: String,
    body: Body,
) -> Result<Result<SnapshotResponse<TypeConfig>, Fatal<TypeConfig>>, RpcError> {
    let request = http::Request::post(path).body(body).map_err(|e| RpcError::codec(addr, e))?;
    let response = peers.send(addr, request).await?;
    let bytes = swarm_rpc::read_response(addr, response, CHUNK_BYTES).await?;
    rmp_serde::from_slice(&bytes).map_err(|e| RpcError::codec(addr, e))
}

fn write_snapshot(
    header: &SnapshotHeader,
    snapshot: &StateSnapshot,
    out: &mut impl io::Write,
) -> io::Result<()> {
    let encoded = swarm_types::msgpack::to_vec(header).map_err(io::Error::other)?;
    HEADER_FRAMING.write(&encoded, out)?;

    snapshot.0.write_to(out).map_err(io::Error::other)
}

fn read_snapshot(input: &mut impl io::Read) -> io::Result<(SnapshotHeader, StateSnapshot)> {
    let header = HEADER_FRAMING.read(input)?;
    let header: SnapshotHeader = rmp_serde::from_slice(&header).map_err(io::Error::other)?;

    let state = swarm_state::State::read_from(input).map_err(io::Error::other)?;
    Ok((header, StateSnapshot(state)))
}

/// Decodes a snapshot stream from the leader.
pub(crate) async fn receive_snapshot(body: Body) -> io::Result<ReceivedSnapshot> {
    if blocking::is_inline() {
        let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
        let (header, state) = read_snapshot(&mut &bytes[..])?;
        return Ok(ReceivedSnapshot { header, state, bytes: bytes.len() as u64 });
    }

    let (sender, receiver) = mpsc::channel::<io::Result<Bytes>>(CHUNKS_QUEUED_MAX);
    let decoder = tokio::task::spawn_blocking(move || {
        let mut input = io::BufReader::with_capacity(
            CHUNK_BYTES,
            ChunkReader { receiver, chunk: Bytes::new() },
        );
        read_snapshot(&mut input)
    });

    let mut stream = body.into_data_stream();
    let mut bytes = 0;
    while let Some(chunk) = stream.next().await {
        bytes += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if sender.send(chunk.map_err(io::Error::other)).await.is_err() {
            break;
        }
    }

    drop(sender);
    let (header, state) = decoder.await.map_err(io::Error::other)??;
    Ok(ReceivedSnapshot { header, state, bytes })
}

pub(crate) struct ReceivedSnapshot {
    pub(crate) header: SnapshotHeader,
    pub(crate) state: StateSnapshot,
    /// The size on the wire.
    pub(crate) bytes: u64,
}

struct ChunkReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl io::Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                None => return Ok(0),
                Some(chunk) => self.chunk = chunk?,
            }
        }

        let length = out.len().min(self.chunk.len());
        out[..length].copy_from_slice(&self.chunk.split_to(length));
        Ok(length)
    }
}
