//! The manager's end of an operation on the volumes of a node ([`swarm_protocol::volumes`]).

mod copier;
pub mod orders;
mod requests;

pub use requests::ProvenRequest;

use super::{NodeStreams, OpenError, byte_stream, chunk_channel};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use http::{StatusCode, header};
use hyper::{client::conn::http1, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use swarm_access::proofs::TaskProof;
use swarm_protocol::{
    node_stream::OpenStreamQuery,
    volumes::{ListedVolume, MESSAGE_FRAMING, Message, Request, STREAM_PATH, VolumeError},
};
use swarm_rpc::{FrameCodec, node_stream::ByteStream};
use swarm_types::{
    NodeId,
    deploy::{NodeSurvey, SurveyRequest},
    limits::truncate_status_text,
};
use tokio::{
    io::{ReadHalf, WriteHalf},
    time::timeout,
};
use tokio_util::codec::{FramedRead, FramedWrite};

/// A node is silent while it syncs its disk or walks a volume. The pings of its connection detect a
/// dead node much earlier.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(900);
/// A node measures its volumes for five seconds at most.
pub const LIST_TIMEOUT: Duration = Duration::from_secs(12);
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);

/// The operation ends when both halves are dropped.
pub struct VolumeStream {
    pub reader: MessageReader,
    pub writer: MessageWriter,
}

impl VolumeStream {
    /// Only a list and a survey work while the cluster forbids remote access, because they reach no
    /// data.
    pub async fn open(streams: &NodeStreams, request: ProvenRequest) -> Result<Self, VolumeError> {
        let node = request.node();
        let request = request.into_request();

        let (chunks_tx, to_node) = chunk_channel();
        let query = OpenStreamQuery { node, wait: true };
        let from_node = match request {
            Request::List { .. } | Request::Survey(_) => streams.call(query, None, to_node).await,
            _ => streams.open(query, to_node).await,
        };

        let hostname = streams.store.state().hostname(node);
        let connection = byte_stream(from_node.map_err(classify)?, chunks_tx, |_| ());
        let stream = match timeout(UPGRADE_TIMEOUT, upgrade(connection)).await {
            Ok(Ok(Some(stream))) => stream,
            Ok(Ok(None)) => {
                return Err(VolumeError::Refused(format!(
                    "the agent of node {hostname} has refused the stream for its volumes"
                )));
            }
            Ok(Err(_)) | Err(_) => return Err(broken(&hostname)),
        };

        let (input, output) = tokio::io::split(TokioIo::new(stream));
        let codec = FrameCodec(MESSAGE_FRAMING);
        let mut writer = MessageWriter(FramedWrite::new(output, codec));
        writer.send(&Message::Request(request)).await;
        Ok(Self {
            reader: MessageReader { frames: FramedRead::new(input, codec), hostname },
            writer,
        })
    }
}

/// Returns `None` if the agent refuses the upgrade.
async fn upgrade(stream: Box<dyn ByteStream>) -> hyper::Result<Option<Upgraded>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The loop ends with the upgrade, or when the request is dropped. The request reports its
    // error.
    tokio::spawn(connection.with_upgrades());

    let request = http::Request::post(STREAM_PATH)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "tcp")
        .header(header::HOST, "docker")
        .body(Body::empty())
        .expect("the parts are valid");
    let response = sender.send_request(request).await?;

    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        hyper::upgrade::on(response).await.map(Some)
    } else {
        Ok(None)
    }
}

fn classify(error: OpenError) -> VolumeError {
    match error {
        OpenError::Down(_) | OpenError::NoSession(_) | OpenError::Timeout(_) => {
            VolumeError::Interrupted(error.to_string())
        }
        OpenError::ClusterForbids | OpenError::NodeForbids(_) | OpenError::UnknownNode(_) => {
            VolumeError::Refused(error.to_string())
        }
    }
}

fn broken(hostname: &str) -> VolumeError {
    VolumeError::Interrupted(format!("the connection to node {hostname} broke"))
}

pub fn silent(hostname: &str) -> VolumeError {
    VolumeError::Interrupted(format!("node {hostname} did not respond in time"))
}

pub struct MessageReader {
    frames: FramedRead<ReadHalf<TokioIo<Upgraded>>, FrameCodec>,
    pub(super) hostname: String,
}

impl MessageReader {
    pub async fn receive(&mut self) -> Result<Message, VolumeError> {
        let received = timeout(STALL_TIMEOUT, self.next_frame()).await;
        let (message, _) = received.map_err(|_| silent(&self.hostname))??;
        Ok(message)
    }

    pub async fn wait_for_success(&mut self) -> Result<(), VolumeError> {
        if let Message::Outcome(outcome) = self.receive().await? {
            outcome
        } else {
            Err(VolumeError::unexpected_message())
        }
    }

    /// Returns a failed outcome as an error that names the node. Has no timeout, and is
    /// cancel-safe.
    pub async fn next_frame(&mut self) -> Result<(Message, Bytes), VolumeError> {
        let frame =
            self.frames.next().await.and_then(Result::ok).ok_or_else(|| broken(&self.hostname))?;
        match Message::decode(&frame) {
            Ok(Message::Outcome(Err(error))) | Err(error) => Err(name_node(error, &self.hostname)),
            Ok(message) => Ok((message, frame.freeze())),
        }
    }
}

fn name_node(mut error: VolumeError, hostname: &str) -> VolumeError {
    let (VolumeError::Refused(text) | VolumeError::Interrupted(text)) = &mut error;
    truncate_status_text(text);
    *text = format!("node {hostname}: {}", text.replace(char::is_control, " "));
    error
}

/// A send does not fail. The reader reports a broken stream, with the reason that the node may have
/// sent before.
pub struct MessageWriter(FramedWrite<WriteHalf<TokioIo<Upgraded>>, FrameCodec>);

impl MessageWriter {
    pub async fn send(&mut self, message: &Message) {
        self.send_frame(message.encode().into()).await;
    }

    async fn send_frame(&mut self, frame: Bytes) {
        if self.0.send(frame).await.is_err() {
            self.0.write_buffer_mut().clear();
        }
    }
}

pub async fn list_volumes(
    streams: &NodeStreams,
    node: NodeId,
    filters: &str,
    with_sizes: bool,
) -> Result<Vec<ListedVolume>, VolumeError> {
    let list = async {
        let mut stream =
            VolumeStream::open(streams, ProvenRequest::list(node, filters, with_sizes)).await?;
        let Message::Volumes(volumes) = stream.reader.receive().await? else {
            return Err(VolumeError::unexpected_message());
        };
        stream.reader.wait_for_success().await.map(|()| volumes)
    };

    timeout(LIST_TIMEOUT, list).await.map_err(|_| silent(&streams.store.state().hostname(node)))?
}

/// Asks the node whether the volumes of a task are what the proof has taken them for. No volume
/// changes while a container has it.
pub(super) async fn confirm_volumes(
    streams: &NodeStreams,
    proof: &TaskProof,
) -> Result<(), VolumeError> {
    let expected = proof.plain_volumes();
    let names = expected.name_starts();
    if names.is_empty() {
        return Ok(());
    }

    let filters = serde_json::json!({"name": names}).to_string();
    let listed = list_volumes(streams, proof.node(), &filters, false).await?;

    listed
        .iter()
        .try_for_each(|volume| expected.check(&volume.name, &volume.driver, volume.has_options))
        .map_err(VolumeError::Refused)
}

pub async fn survey_project(
    streams: &NodeStreams,
    node: NodeId,
    request: SurveyRequest,
) -> Result<NodeSurvey, VolumeError> {
    let mut stream = VolumeStream::open(streams, ProvenRequest::survey(node, request)).await?;
    let Message::Survey(survey) = stream.reader.receive().await? else {
        return Err(VolumeError::unexpected_message());
    };
    stream.reader.wait_for_success().await.map(|()| survey)
}

/// Returns the engine's filters for the local volumes whose names contain one of `names`.
pub fn name_filters(names: &[String]) -> String {
    serde_json::json!({"name": names, "driver": ["local"]}).to_string()
}
