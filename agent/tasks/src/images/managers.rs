//! Sends the requests for images to the manager that holds this node's session.

use super::ImageError;
use bytes::{Buf as _, Bytes};
use http::Method;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde::de::Error as _;
use std::{collections::BTreeSet, time::Duration};
use swarm_host::{
    session::SessionState,
    streams::manager_dialer::{ManagerDialer, chunk_body},
};
use swarm_protocol::{
    Call, calls, headers,
    images::{
        FetchImageRequest, FindImageRequest, FindImageResponse, ImageManifest, ImagePart,
        MANIFEST_BYTES_MAX, TransferStatus,
    },
    node_stream::StreamCall,
    paths,
};
use swarm_rpc::{ConnectOptions, Connection};
use swarm_types::{NodeId, limits::STATUS_TEXT_BYTES_MAX};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

/// A node whose manager has died has a new session by then.
const SESSION_WAIT: Duration = Duration::from_secs(5);
/// The source may have to save a large image first. The loss of the source or of the manager breaks
/// the transfer much earlier.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(1800);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct ImageRpc {
    pub dialer: ManagerDialer,
    pub session: watch::Receiver<SessionState>,
}

/// The bytes of a part.
pub(super) struct PartReader {
    first: Option<Bytes>,
    body: Incoming,
    _connection: Connection,
}

impl ImageRpc {
    pub(super) fn node_id(&self) -> NodeId {
        self.dialer.node_id
    }

    pub(super) async fn find(
        &self,
        request: &FindImageRequest,
    ) -> Result<FindImageResponse, ImageError> {
        self.call::<calls::FindImage>(request).await
    }

    pub(super) async fn needed(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, ImageError> {
        self.call::<calls::SelectNeededImages>(names).await
    }

    pub(super) async fn fetch(
        &self,
        source: NodeId,
        image: &FindImageRequest,
        part: ImagePart,
    ) -> Result<PartReader, ImageError> {
        let request = FetchImageRequest {
            source,
            name: image.name.clone(),
            grant: image.grant.clone(),
            part,
            service: image.service,
        };
        let request = swarm_types::msgpack::to_vec(&request).expect("the request serializes");

        let mut connection = self.connect().await?;
        let start = async {
            let mut body = connection
                .send(Method::POST, paths::IMAGES_FETCH, headers::MSGPACK, Full::from(request))
                .await?
                .into_body();
            let first = next_chunk(&mut body).await?.ok_or(ImageError::Broken)?;
            Ok::<_, ImageError>((first, body))
        };
        let (mut first, body) =
            timeout(FIRST_BYTE_TIMEOUT, start).await.map_err(|_| ImageError::Broken)??;

        match first.get_u8() {
            status if status == TransferStatus::Data as u8 => {
                Ok(PartReader { first: Some(first), body, _connection: connection })
            }
            status if status == TransferStatus::Busy as u8 => Err(ImageError::Busy),
            _ => {
                let text = &first[..first.len().min(STATUS_TEXT_BYTES_MAX)];
                Err(ImageError::Source(String::from_utf8_lossy(text).into_owned()))
            }
        }
    }

    /// Starts to send the chunks to the calling manager. The returned future ends when the receiver
    /// has read them or is gone.
    pub(super) async fn accept_call(
        &self,
        call: &StreamCall,
        chunks_rx: mpsc::Receiver<Bytes>,
    ) -> Result<impl Future<Output = ()> + use<>, ImageError> {
        let mut connection =
            self.dialer.connect(&call.manager, ConnectOptions::NODE_STREAM).await?;
        let path = format!("{}?id={}", paths::STREAM, call.id);
        let mut response = connection
            .send(Method::POST, &path, "application/octet-stream", chunk_body(chunks_rx))
            .await?
            .into_body();

        Ok(async move {
            // The response has no data. The receiver reports a broken transfer.
            drop(next_chunk(&mut response).await);
            drop(connection);
        })
    }

    pub(super) async fn call<C: Call>(
        &self,
        request: &C::Request,
    ) -> Result<C::Response, ImageError> {
        Ok(self.connect().await?.call::<C>(request).await?)
    }

    async fn connect(&self) -> Result<Connection, ImageError> {
        let mut session = self.session.clone();
        let open =
            timeout(SESSION_WAIT, session.wait_for(|session| session.manager.is_some())).await;
        let addr = open
            .ok()
            .and_then(|session| session.ok()?.manager.clone())
            .ok_or(ImageError::NoSession)?;

        Ok(self.dialer.connect_to(&addr, ConnectOptions::NODE_STREAM).await?)
    }
}

impl PartReader {
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ImageError> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => timeout(IDLE_TIMEOUT, next_chunk(&mut self.body))
                .await
                .map_err(|_| ImageError::Broken)?,
        }
    }

    pub(super) async fn read_manifest(mut self) -> Result<ImageManifest, ImageError> {
        let mut text = Vec::new();
        while let Some(chunk) = self.next().await? {
            if text.len() + chunk.len() > MANIFEST_BYTES_MAX {
                return Err(serde_json::Error::custom(format!(
                    "it exceeds {MANIFEST_BYTES_MAX} bytes"
                ))
                .into());
            }
            text.extend_from_slice(&chunk);
        }

        Ok(serde_json::from_slice(&text)?)
    }
}

/// Skips empty frames.
async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>, ImageError> {
    while let Some(frame) = body.frame().await {
        match frame.map_err(|_| ImageError::Broken)?.into_data() {
            Ok(chunk) if !chunk.is_empty() => return Ok(Some(chunk)),
            _ => {}
        }
    }
    Ok(None)
}
