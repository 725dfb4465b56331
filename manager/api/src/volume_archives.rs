//! Relays the export and the import of a volume. Their rows of `ENDPOINTS` are transfers, which
//! are not buffered and have no deadline.
//!
//! An export uses `POST`, because proxies that give tools read-only access to the socket allow
//! `GET`.

use crate::{
    Context,
    endpoints::VOLUME_IMPORTS_PATH,
    node_access::streams,
    serve,
    volumes::{copies::require_not_moving, list::ask_nodes},
};
use axum::{body::Body, response::IntoResponse as _};
use futures_util::stream;
use http::StatusCode;
use http_body_util::BodyExt as _;
use swarm_access::{View, proofs::MountProof};
use swarm_admission::{
    ApiError, audit,
    request::discard_in_time,
    resolve,
    status::{ApiResult, BodyError, json},
};
use swarm_engine_api::Query;
use swarm_nodes::streams::volumes::{
    MessageWriter, ProvenRequest, STALL_TIMEOUT, VolumeStream, name_filters,
};
use swarm_protocol::{
    Caller, Subject,
    volumes::{CHUNK_BYTES, Message, VolumeError, check_name},
};
use swarm_types::{Labels, NodeId, access::AuditRecord, claims::CopyCondition};
use tokio::time::timeout;

/// The request of a client that has the right of the endpoint in `view`.
pub(crate) struct TransferRequest<'a> {
    pub(crate) context: &'a Context,
    /// The name in the audit log.
    pub(crate) action: &'static str,
    pub(crate) view: View,
    pub(crate) subject: Subject,
    pub(crate) caller: Caller,
    pub(crate) volume: String,
    pub(crate) query: Query,
}

/// A failure breaks the response before the end of the archive.
pub(crate) async fn export(request: TransferRequest<'_>) -> ApiResult {
    let node =
        request.locate().await?.ok_or_else(|| ApiError::NoSuchVolume(request.volume.clone()))?;

    let copy = request
        .view
        .state
        .volumes()
        .named(&request.volume)
        .and_then(|record| record.current_copies().find(|(id, _)| *id == node));
    if let Some((_, copy)) = copy
        && copy.condition == CopyCondition::Lost
        && let Some((cause, advice)) = copy.condition.explain(&request.volume, &copy.hostname)
    {
        return Err(VolumeError::Refused(format!(
            "{cause}, and a new volume with that name lacks its data: {advice}"
        ))
        .into());
    }

    let proof = MountProof::for_admin(&request.view, &request.volume, node)?;
    let (stream, is_in_use) = request.begin(ProvenRequest::export(&proof)).await?;

    let parts = stream::try_unfold(stream, async |mut stream| {
        match stream
            .reader
            .receive()
            .await
            .inspect_err(|error| tracing::warn!(%error, "the export of a volume failed"))?
        {
            Message::Archive(part) => Ok(Some((part, stream))),
            Message::Outcome(outcome) => outcome.map(|()| None),
            _ => Err(VolumeError::unexpected_message()),
        }
    });

    let headers = [
        ("content-type", "application/x-tar"),
        ("swarm-volume-in-use", if is_in_use { "true" } else { "false" }),
    ];
    Ok((headers, Body::from_stream(parts)).into_response())
}

pub(crate) async fn import(request: TransferRequest<'_>, mut body: Body) -> ApiResult {
    let result = relay_import(&request, &mut body).await;
    // A client whose upload breaks may not read the reason.
    tokio::spawn(discard_in_time(body));
    result
}

async fn relay_import(request: &TransferRequest<'_>, body: &mut Body) -> ApiResult {
    let TransferRequest { context, view, volume, .. } = request;
    let labels = match request.query.get("labels") {
        "" => Labels::new(),
        text => serde_json::from_str(text).map_err(|_| ApiError::VolumeParameter("labels"))?,
    };

    require_not_moving(&view.state, volume)?;
    let node = request.locate().await?.unwrap_or(context.node_id);
    let proof = MountProof::for_admin(view, volume, node)?;

    let (mut stream, _) = request.begin(ProvenRequest::import(&proof, labels)).await?;
    tokio::select! {
        biased;
        early = stream.reader.next_frame() => {
            return Err(early.err().unwrap_or_else(VolumeError::unexpected_message).into());
        }
        uploaded = upload(body, &mut stream.writer) => uploaded?,
    }

    send_in_time(&mut stream.writer, Message::Archive(Vec::new())).await?;
    let Message::Staged = stream.reader.receive().await? else {
        return Err(VolumeError::unexpected_message().into());
    };

    // The record comes first. After a crash between the two steps, no task starts without the data
    // on another node.
    let write = http::Request::post(format!("{VOLUME_IMPORTS_PATH}?volume={volume}&node={node}"))
        .body(Body::empty());
    let recorded = serve::serve_as(
        context,
        request.subject,
        &request.caller,
        write.map_err(ApiError::NodeRequest)?,
    )
    .await;
    if !recorded.status().is_success() {
        return Ok(recorded);
    }

    send_in_time(&mut stream.writer, Message::Install).await?;
    stream.reader.wait_for_success().await?;

    let others = request.recorded_nodes().into_iter().filter(|other| *other != node);
    let warnings = others.map(|other| {
        format!(
            "volume {volume} is also on node {}, whose tasks keep that copy",
            request.view.state.hostname(other)
        )
    });
    json(
        StatusCode::OK,
        &ImportedVolume { node: request.view.state.hostname(node), warnings: warnings.collect() },
    )
}

#[derive(serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ImportedVolume {
    /// The host name.
    node: String,
    warnings: Vec<String>,
}

async fn upload(body: &mut Body, writer: &mut MessageWriter) -> ApiResult<()> {
    while let Some(frame) =
        timeout(STALL_TIMEOUT, body.frame()).await.map_err(|_| ApiError::Deadline)?
    {
        let data = frame
            .map_err(|error| BodyError::Broken(error.to_string()))?
            .into_data()
            .unwrap_or_default();
        for part in data.chunks(CHUNK_BYTES) {
            send_in_time(writer, Message::Archive(part.to_vec())).await?;
        }
    }
    Ok(())
}

async fn send_in_time(writer: &mut MessageWriter, message: Message) -> ApiResult<()> {
    timeout(STALL_TIMEOUT, writer.send(&message)).await.map_err(|_| ApiError::Deadline)
}

impl TransferRequest<'_> {
    /// Returns the requested node, or else the only one with the volume. A kept copy does not
    /// count.
    async fn locate(&self) -> ApiResult<Option<NodeId>> {
        let Self { context, view, volume, .. } = self;
        check_name(volume)?;
        if !self.query.get("node").is_empty() {
            return Ok(Some(resolve::node(view, self.query.get("node"))?.id()));
        }

        let ambiguous = |reason: String| {
            ApiError::from(VolumeError::Refused(format!("{reason}; choose a node with --node")))
        };
        let mut nodes = self.recorded_nodes();
        if nodes.is_empty() {
            let filters = name_filters(std::slice::from_ref(volume));
            for (node, list) in ask_nodes(context, &view.state, &filters, false).await? {
                // A node without a list may have the volume too.
                let list = list.map_err(|error| ambiguous(error.to_string()))?;
                let is_listed = list.iter().any(|listed| listed.name == *volume);
                let is_kept = view
                    .state
                    .volumes()
                    .named(volume)
                    .is_some_and(|record| record.copies.contains_key(&node));
                if is_listed && !is_kept {
                    nodes.push(node);
                }
            }
        }

        if nodes.len() > 1 {
            Err(ambiguous(format!("volume {volume} is on {} nodes", nodes.len())))
        } else {
            Ok(nodes.pop())
        }
    }

    fn recorded_nodes(&self) -> Vec<NodeId> {
        self.view
            .state
            .volumes()
            .named(&self.volume)
            .iter()
            .flat_map(|record| record.current_copies())
            .map(|(node, _)| node)
            .collect()
    }

    /// Stores the audit record before the node gets the request. Also returns whether a container
    /// runs with the volume.
    async fn begin(&self, request: ProvenRequest) -> ApiResult<(VolumeStream, bool)> {
        let record = audit::new_record(&self.view.state, self.subject, &self.caller, self.action);
        let detail = format!("on node {}", self.view.state.hostname(request.node()));
        serve::record(self.context, AuditRecord { object: self.volume.clone(), detail, ..record })
            .await?;

        let mut stream = VolumeStream::open(streams(self.context)?, request).await?;
        let Message::Accepted { is_in_use } = stream.reader.receive().await? else {
            return Err(VolumeError::unexpected_message().into());
        };
        Ok((stream, is_in_use))
    }
}
