//! Reads a response. Each request names one of these functions.
//!
//! The caller's patience covers what the function reads. For a stream, that is only the head.

use crate::{
    engine::Engine,
    error::{EngineError, EngineFuture, EngineStream},
    negotiation::Connection,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use http::{Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, upgrade::Upgraded};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{future::ready, io};
use swarm_backend::{BackendError, BufferedResponse};
use swarm_engine_api::decode_engine_response;
use tokio_util::{
    codec::{FramedRead, LinesCodec, LinesCodecError},
    io::StreamReader,
};

/// The zero value of these fields would be a verdict. For example, a container in an unknown state
/// would count as exited with 0.
const ESSENTIAL_FIELDS: &[&str] =
    &["/Id", "/Name", "/State/Status", "/State/Health/Status", "/Descriptor", "/Descriptor/digest"];

/// Reads a response of any engine into a model. An unknown word and a missing field count as empty,
/// unless they identify the object or name its state.
pub(crate) fn decode_model<T: DeserializeOwned>(json: &[u8]) -> Result<T, EngineError> {
    Ok(decode_engine_response(json, ESSENTIAL_FIELDS)?)
}

/// A response whose body is not read yet.
pub(crate) struct EngineResponse {
    pub(crate) engine: Engine,
    /// `None` for a handle that does not negotiate.
    pub(crate) connection: Option<Connection>,
    pub(crate) http: Response<Incoming>,
}

impl EngineResponse {
    async fn require_success(self) -> Result<Self, EngineError> {
        // 304 means that a container has already started or stopped.
        let status = self.http.status();
        if status.is_success() || status == StatusCode::NOT_MODIFIED {
            return Ok(self);
        }

        Err(EngineError::refusal(&read_any_status(self).await?))
    }
}

pub(crate) fn read_any_status(response: EngineResponse) -> EngineFuture<BufferedResponse> {
    let EngineResponse { engine, http, .. } = response;
    Box::pin(async move {
        Ok(swarm_backend::collect(&engine.endpoint, http, engine.response_bytes_max).await?)
    })
}

pub(crate) fn read_body(response: EngineResponse) -> EngineFuture<Bytes> {
    Box::pin(async move {
        let response = response.require_success().await?;
        Ok(read_any_status(response).await?.body)
    })
}

pub(crate) fn read_status(response: EngineResponse) -> EngineFuture<()> {
    Box::pin(async move { read_body(response).await.map(drop) })
}

pub(crate) fn read_json<T: DeserializeOwned + 'static>(
    response: EngineResponse,
) -> EngineFuture<T> {
    Box::pin(async move {
        let body = read_body(response).await?;
        decode_model(&body)
    })
}

pub(crate) fn read_chunks(
    response: EngineResponse,
) -> EngineFuture<BoxStream<'static, io::Result<Bytes>>> {
    Box::pin(async move {
        let body = response.require_success().await?.http.into_body();
        Ok(body.into_data_stream().map_err(io::Error::other).boxed())
    })
}

/// Skips empty lines.
pub(crate) fn read_lines(
    response: EngineResponse,
    line_bytes_max: usize,
) -> EngineFuture<EngineStream<String>> {
    let engine = response.engine.clone();
    let connection = response.connection;
    let convert_error = move |error: LinesCodecError| match error {
        LinesCodecError::MaxLineLengthExceeded => {
            EngineError::Failed("the engine's response is malformed".to_owned())
        }
        LinesCodecError::Io(error) => {
            engine.detect_loss(connection, BackendError::broken(&engine.endpoint, error).into())
        }
    };

    Box::pin(async move {
        let reader = StreamReader::new(read_chunks(response).await?);
        let lines = FramedRead::new(reader, LinesCodec::new_with_max_length(line_bytes_max));
        Ok(lines.map_err(convert_error).try_filter(|line| ready(!line.is_empty())).boxed())
    })
}

pub(crate) fn read_json_lines<T: DeserializeOwned + 'static>(
    response: EngineResponse,
) -> EngineFuture<EngineStream<T>> {
    Box::pin(async move {
        let lines = read_lines(response, usize::MAX).await?;
        Ok(lines.map(|line| decode_model::<T>(line?.as_bytes())).boxed())
    })
}

pub(crate) fn read_upgrade(response: EngineResponse) -> EngineFuture<Upgraded> {
    let EngineResponse { engine, http, .. } = response;

    Box::pin(async move {
        // The body is not read, because that of a 200 lasts as long as the command.
        let status = http.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            return Err(EngineError::Refused { status, message: status.to_string() });
        }

        let upgraded = hyper::upgrade::on(http).await;
        upgraded.map_err(|error| BackendError::broken(&engine.endpoint, error).into())
    })
}

// Generic methods name the next three. A generic reader would be compiled in their callers.

pub(crate) fn read_value(response: EngineResponse) -> EngineFuture<Value> {
    read_json(response)
}

pub(crate) fn read_values(response: EngineResponse) -> EngineFuture<Vec<Value>> {
    read_json(response)
}

pub(crate) fn read_value_lines(response: EngineResponse) -> EngineFuture<EngineStream<Value>> {
    read_json_lines(response)
}
