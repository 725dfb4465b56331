//! Converts between the contents of an image's part and its transfer, which starts with a
//! [`TransferStatus`].

use axum::body::Body;
use bytes::{Buf as _, Bytes};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use serde::de::DeserializeOwned;
use std::{future::ready, time::Duration};
use swarm_protocol::{
    images::{MANIFEST_BYTES_MAX, TransferStatus},
    volumes::VolumeError,
};
use swarm_types::limits::truncate_status_text;

/// An engine may save a large image before the first byte. The pings of its connection detect a
/// dead node much earlier.
const STALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// Twice the limit of an agent for a manifest.
const JSON_BYTES_MAX: usize = 2 * MANIFEST_BYTES_MAX;

pub(super) type PartStream = BoxStream<'static, Result<Bytes, VolumeError>>;

pub(super) async fn decode_transfer(body: Body) -> Result<PartStream, VolumeError> {
    let broken = || VolumeError::Interrupted("the transfer broke".to_owned());
    let chunks = tokio_stream::StreamExt::timeout(
        body.into_data_stream().try_filter(|chunk| ready(!chunk.is_empty())),
        STALL_TIMEOUT,
    );
    let mut chunks =
        chunks.map(move |chunk| chunk.ok().and_then(Result::ok).ok_or_else(broken)).boxed();

    let mut first = chunks.try_next().await?.ok_or_else(broken)?;
    match first.get_u8() {
        status if status == TransferStatus::Data as u8 => {
            Ok(stream::iter([Ok(first)]).chain(chunks).boxed())
        }
        status if status == TransferStatus::Busy as u8 => {
            Err(VolumeError::Interrupted("the node sends too many layers".to_owned()))
        }
        _ => {
            let mut text = String::from_utf8_lossy(&first).replace(char::is_control, " ");
            truncate_status_text(&mut text);
            Err(VolumeError::Refused(text))
        }
    }
}

/// Only an error before the first chunk can reach the agent as a text.
pub(super) async fn encode_transfer(part: Result<PartStream, VolumeError>) -> Body {
    let mut part = part.unwrap_or_else(|error| stream::iter([Err(error)]).boxed());
    match part.try_next().await {
        Ok(first) => {
            let start =
                [Bytes::from_static(&[TransferStatus::Data as u8]), first.unwrap_or_default()];
            Body::from_stream(stream::iter(start.map(Ok)).chain(part))
        }
        Err(error) => {
            Body::from([&[TransferStatus::Failed as u8], error.to_string().as_bytes()].concat())
        }
    }
}

pub(super) async fn read_json<T: DeserializeOwned>(mut part: PartStream) -> Result<T, VolumeError> {
    let mut text = Vec::new();
    while let Some(chunk) = part.try_next().await? {
        if text.len() + chunk.len() > JSON_BYTES_MAX {
            return Err(VolumeError::Refused(format!(
                "the description of the image exceeds {JSON_BYTES_MAX} bytes"
            )));
        }
        text.extend_from_slice(&chunk);
    }

    serde_json::from_slice(&text)
        .map_err(|_| VolumeError::Refused("the description of the image is invalid".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_description_above_the_limit_is_refused() {
        let chunks = [Bytes::from(vec![b' '; JSON_BYTES_MAX]), Bytes::from("1")];

        let outcome = read_json::<u8>(stream::iter(chunks.map(Ok)).boxed()).await;

        assert_eq!(
            outcome.unwrap_err().to_string(),
            "the description of the image exceeds 16777216 bytes"
        );
    }
}
