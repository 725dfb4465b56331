//! Ties the path of a request to the types and the encodings of its two bodies.
//! [`calls`](crate::calls) lists the calls.

use crate::headers;
use serde::{Serialize, de::DeserializeOwned};
use swarm_types::msgpack;

#[doc(hidden)]
pub use bytes::Bytes;
#[doc(hidden)]
pub use http::Method;

/// One request with one response. Implement it with [`declare_calls`](crate::declare_calls).
///
/// The functions are not generic, so only the declaring crate compiles the codecs of a client.
pub trait Call: 'static {
    const METHOD: Method;
    const PATH: &'static str;
    /// The `Content-Type` of the request; `None` if it has no body.
    const CONTENT_TYPE: Option<&'static str> =
        <Self::RequestEncoding as Encoding<Self::Request>>::CONTENT_TYPE;

    type Request: Send + Sync;
    type Response: Send;
    type RequestEncoding: Encoding<Self::Request>;
    type ResponseEncoding: Encoding<Self::Response>;

    fn encode_request(request: &Self::Request) -> Result<Vec<u8>, CodecError>;

    /// Decodes the body of a response whose status is a success.
    fn decode_response(body: &Bytes) -> Result<Self::Response, CodecError>;
}

/// Declares one type that implements [`Call`] for each row
/// `Name: METHOD path, Encoding(Request) => Encoding(Response);`.
#[macro_export]
macro_rules! declare_calls {
    (@body) => { () };
    (@body $body:ty) => { $body };
    ($(
        $(#[$doc:meta])*
        $name:ident: $method:ident $path:expr,
        $request_encoding:ident($($request:ty)?) => $response_encoding:ident($($response:ty)?);
    )+) => {$(
        $(#[$doc])*
        pub struct $name;

        impl $crate::Call for $name {
            const METHOD: $crate::call::Method = $crate::call::Method::$method;
            const PATH: &'static str = $path;

            type Request = $crate::declare_calls!(@body $($request)?);
            type Response = $crate::declare_calls!(@body $($response)?);
            type RequestEncoding = $crate::call::$request_encoding;
            type ResponseEncoding = $crate::call::$response_encoding;

            fn encode_request(request: &Self::Request) -> Result<Vec<u8>, $crate::CodecError> {
                <Self::RequestEncoding as $crate::call::Encoding<_>>::encode(request)
            }

            fn decode_response(
                body: &$crate::call::Bytes,
            ) -> Result<Self::Response, $crate::CodecError> {
                <Self::ResponseEncoding as $crate::call::Encoding<_>>::decode(body)
            }
        }
    )+};
}

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    MsgpackEncode(#[from] msgpack::EncodeError),
    #[error(transparent)]
    MsgpackDecode(#[from] msgpack::DecodeError),
}

/// How a body holds a value of type `T`.
pub trait Encoding<T> {
    const CONTENT_TYPE: Option<&'static str>;

    fn encode(value: &T) -> Result<Vec<u8>, CodecError>;
    fn decode(body: &Bytes) -> Result<T, CodecError>;
}

/// MessagePack with field names.
pub enum Msgpack {}

impl<T: Serialize + DeserializeOwned> Encoding<T> for Msgpack {
    const CONTENT_TYPE: Option<&'static str> = Some(headers::MSGPACK);

    fn encode(value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(msgpack::to_vec(value)?)
    }

    fn decode(body: &Bytes) -> Result<T, CodecError> {
        Ok(rmp_serde::from_slice(body)?)
    }
}

pub enum Json {}

impl<T: Serialize + DeserializeOwned> Encoding<T> for Json {
    const CONTENT_TYPE: Option<&'static str> = Some("application/json");

    fn encode(value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(serde_json::to_vec(value)?)
    }

    fn decode(body: &Bytes) -> Result<T, CodecError> {
        Ok(serde_json::from_slice(body)?)
    }
}

/// A format of another program, such as PEM. The receiver gets the bytes unchecked.
pub enum Text {}

impl Encoding<Bytes> for Text {
    const CONTENT_TYPE: Option<&'static str> = Some("text/plain");

    fn encode(value: &Bytes) -> Result<Vec<u8>, CodecError> {
        Ok(value.to_vec())
    }

    fn decode(body: &Bytes) -> Result<Bytes, CodecError> {
        Ok(body.clone())
    }
}

/// No body. The receiver ignores one, so a later release may add it.
pub enum Empty {}

impl Encoding<()> for Empty {
    const CONTENT_TYPE: Option<&'static str> = None;

    fn encode((): &()) -> Result<Vec<u8>, CodecError> {
        Ok(Vec::new())
    }

    fn decode(_: &Bytes) -> Result<(), CodecError> {
        Ok(())
    }
}
