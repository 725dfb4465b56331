//! Encodes records as a format byte followed by MessagePack with field names, so that versions N
//! and N+1 read each other's data.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Format byte of everything this version writes.
pub(crate) const FORMAT: u8 = 1;

/// An authenticated record could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("record is empty")]
    Empty,
    #[error("format {found} is not known to this version")]
    Format { found: u8 },
    #[error("content is not of the expected type")]
    Content(#[source] rmp_serde::decode::Error),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    let mut bytes = vec![FORMAT];
    rmp_serde::encode::write_named(&mut bytes, value)?;
    Ok(bytes)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let Some((&format, body)) = bytes.split_first() else { return Err(DecodeError::Empty) };
    if format != FORMAT {
        return Err(DecodeError::Format { found: format });
    }

    rmp_serde::from_slice(body).map_err(DecodeError::Content)
}
