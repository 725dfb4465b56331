//! Defines secrets and configs: named data that containers get as files. They differ only in that
//! the API hides a secret's data.

use crate::{
    ConfigId, Driver, Labels, PayloadId, SecretId, TaskSpec, Timestamp, Version,
    objects::metadata::PayloadVersions,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::fmt;

/// Bytes of a secret or config: base64 in JSON, plain bytes in the log and in sessions. Never shown
/// by `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Payload(Vec<u8>);

impl Payload {
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} bytes>", self.0.len())
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() {
            s.serialize_str(&STANDARD.encode(&self.0))
        } else {
            s.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if !d.is_human_readable() {
            return serde_bytes::ByteBuf::deserialize(d).map(|bytes| Self(bytes.into_vec()));
        }

        let text = std::borrow::Cow::<'de, str>::deserialize(d)?;
        // Go's decoder skips line ends, and some clients write them.
        let decoded = match text.contains('\r') || text.contains('\n') {
            true => STANDARD.decode(text.replace(['\r', '\n'], "")),
            false => STANDARD.decode(text.as_bytes()),
        };
        decoded.map(Self).map_err(|error| {
            D::Error::custom(format!("illegal base64 data at input byte {}", offset(&error)))
        })
    }
}

/// Returns the offset of the first invalid byte.
fn offset(error: &base64::DecodeError) -> usize {
    match error {
        base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLength(at) => *at,
        base64::DecodeError::InvalidLastSymbol { offset, .. } => *offset,
        base64::DecodeError::InvalidPadding => 0,
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PayloadSpec {
    /// Unique among its kind, ignoring case.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub labels: Labels,
    /// The API never returns the data of a secret.
    #[serde(skip_serializing_if = "Payload::is_empty")]
    pub data: Payload,
    /// An external source of a secret's data. Configs have no driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<Driver>,
    /// The engine that expands `data` for each task: `golang`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<Driver>,
}

/// A stored secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PayloadObject<Id> {
    #[serde(rename = "ID")]
    pub id: Id,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: PayloadSpec,
}

pub type Secret = PayloadObject<SecretId>;

pub type Config = PayloadObject<ConfigId>;

/// Identifies one version of the data of a secret or config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PayloadVersionId {
    pub payload: PayloadId,
    /// Counts from 1.
    pub number: u64,
}

impl PayloadVersionId {
    /// Returns the version that `versions` selects.
    #[must_use]
    pub fn selected(payload: PayloadId, versions: &PayloadVersions) -> Self {
        Self { payload, number: versions.get(payload.as_str()).copied().unwrap_or(1) }
    }
}

impl TaskSpec {
    /// Returns the version that `versions` selects for each reference to a secret or config.
    pub fn payloads(&self, versions: &PayloadVersions) -> impl Iterator<Item = PayloadVersionId> {
        self.payload_ids().map(move |id| PayloadVersionId::selected(id, versions))
    }

    /// Returns the id of each reference to a secret or config.
    pub fn payload_ids(&self) -> impl Iterator<Item = PayloadId> {
        let secrets = self
            .container_spec
            .iter()
            .flat_map(|container| &container.secrets)
            .map(|secret| &secret.secret_id);
        let configs = self
            .container_spec
            .iter()
            .flat_map(|container| &container.configs)
            .map(|config| &config.config_id);
        secrets.chain(configs).filter_map(|id| PayloadId::parse(id).ok())
    }
}

crate::schema::inline_schema!(Payload: {"type": "string", "contentEncoding": "base64"});

crate::schema::inline_schema!(PayloadSpec: {"type": "object", "description": "Docker's `SecretSpec` or `ConfigSpec`."});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_base64_in_json_and_binary_in_message_pack() {
        let spec = PayloadSpec {
            name: "a".into(),
            data: vec![0, 255, 10].into(),
            ..PayloadSpec::default()
        };
        let json = serde_json::to_string(&spec).expect("writes");
        assert_eq!(json, r#"{"Name":"a","Labels":{},"Data":"AP8K"}"#);
        assert_eq!(serde_json::from_str::<PayloadSpec>(&json).expect("reads"), spec);
        let wrapped: PayloadSpec = serde_json::from_str(r#"{"Data":"AP\n8K"}"#).expect("reads");
        assert_eq!(wrapped.data, spec.data);
        assert!(serde_json::from_str::<PayloadSpec>(r#"{"Data":"???"}"#).is_err());
        let large = PayloadSpec { data: vec![7; 100_000].into(), ..PayloadSpec::default() };
        let packed = rmp_serde::to_vec_named(&large).expect("writes");
        assert!(packed.len() < 100_100);
        assert_eq!(rmp_serde::from_slice::<PayloadSpec>(&packed).expect("reads"), large);
    }

    #[test]
    fn bytes_are_not_shown() {
        let spec = PayloadSpec { data: b"hunter2".to_vec().into(), ..PayloadSpec::default() };
        let shown = format!("{spec:?}");
        assert!(
            shown.contains("<7 bytes>") && !shown.contains("hunter2") && !shown.contains("104"),
            "{shown}"
        );
    }
}
