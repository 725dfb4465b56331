//! Holds the registry credentials that clients send with a service.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// URL-safe, with or without padding: clients differ.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent));

/// The header holds credentials if one of these fields is set.
const SECRETS: [&str; 5] = ["username", "password", "auth", "identitytoken", "registrytoken"];

/// An `X-Registry-Auth` header with credentials. It is stored verbatim, because only the engine interprets it. Neither `Debug` nor the API
/// shows it.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RegistryAuth(Box<str>);

/// The header is not URL-safe base64 of a JSON object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the registry credentials of the request could not be read and are not used")]
pub struct InvalidRegistryAuth;

impl RegistryAuth {
    /// Parses a header. Returns `None` if it holds no credentials, because some clients always send an empty set.
    pub fn parse(header: &str) -> Result<Option<Self>, InvalidRegistryAuth> {
        if header.is_empty() {
            return Ok(None);
        }
        let json = BASE64.decode(header).map_err(|_| InvalidRegistryAuth)?;
        let fields: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&json).map_err(|_| InvalidRegistryAuth)?;
        let is_given = |field: &&str| fields.get(*field).and_then(serde_json::Value::as_str).is_some_and(|text| !text.is_empty());
        Ok(SECRETS.iter().any(is_given).then(|| Self(header.into())))
    }

    #[must_use]
    pub fn of_json(json: &serde_json::Value) -> Self {
        Self(BASE64.encode(json.to_string()).into())
    }

    #[must_use]
    pub fn header(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryAuth(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_real_credentials_count() {
        let encode = |json: &str| BASE64.encode(json);
        for empty in ["", &encode("{}"), &encode(r#"{"username":"","serveraddress":"x"}"#)] {
            assert_eq!(RegistryAuth::parse(empty), Ok(None), "{empty}");
        }
        let real = RegistryAuth::of_json(&json!({"username": "me", "password": "p?>~"}));
        assert_eq!(RegistryAuth::parse(real.header()), Ok(Some(real.clone())));
        assert_eq!(format!("{real:?}"), "RegistryAuth(redacted)");
        for bad in ["%%%", &encode("no JSON"), &encode("[]")] {
            assert_eq!(RegistryAuth::parse(bad), Err(InvalidRegistryAuth), "{bad}");
        }
    }
}
