//! Holds the registry credentials that clients send with a service, and the API's form of the
//! logins that the cluster stores.

use crate::{Timestamp, validate::ImageReference};
use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// URL-safe, with or without padding: clients differ.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The header holds credentials if one of these fields is set.
const SECRETS: [&str; 5] = ["username", "password", "auth", "identitytoken", "registrytoken"];
/// The only field of [`RegistryAuth::of_helper`]. The engine ignores it.
const HELPER_FIELD: &str = "credentialhelper";
/// The address under which the engine and the credential helpers know the default registry.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// An `X-Registry-Auth` header with credentials. It is stored verbatim, because only the engine
/// interprets it. Neither `Debug` nor the API shows it.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RegistryAuth(Box<str>);

/// The header is not URL-safe base64 of a JSON object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the registry credentials of the request could not be read and are not used")]
pub struct InvalidRegistryAuth;

impl RegistryAuth {
    /// Parses a header. Returns `None` if it holds no credentials, because some clients always send
    /// an empty set.
    pub fn parse(header: &str) -> Result<Option<Self>, InvalidRegistryAuth> {
        if header.is_empty() {
            return Ok(None);
        }

        let json = BASE64.decode(header).map_err(|_| InvalidRegistryAuth)?;
        let fields: serde_json::Map<String, serde_json::Value> =
            serde_json::from_slice(&json).map_err(|_| InvalidRegistryAuth)?;

        let is_given = |field: &&str| {
            fields
                .get(*field)
                .and_then(serde_json::Value::as_str)
                .is_some_and(|text| !text.is_empty())
        };
        if !SECRETS.iter().any(is_given) {
            return Ok(None);
        }
        Ok(Some(Self(header.into())))
    }

    #[must_use]
    pub fn of_json(json: &serde_json::Value) -> Self {
        Self(BASE64.encode(json.to_string()).into())
    }

    /// Returns the credentials of an account. As with a credential helper, the user `<token>` marks
    /// an identity token.
    #[must_use]
    pub fn of_password(registry: &str, username: &str, password: &str) -> Self {
        let server = server_address(registry);
        Self::of_json(&match username {
            "<token>" => serde_json::json!({"identitytoken": password, "serveraddress": server}),
            _ => {
                serde_json::json!({
                    "username": username,
                    "password": password,
                    "serveraddress": server
                })
            }
        })
    }

    /// Returns a placeholder without a secret. A node that receives it asks a manager for the
    /// credentials before each pull.
    #[must_use]
    pub fn of_helper(name: &str) -> Self {
        Self::of_json(&serde_json::json!({HELPER_FIELD: name}))
    }

    /// Returns the name in a placeholder. A client can send such a field too, so only that of a
    /// stored login may select a program.
    #[must_use]
    pub fn helper(&self) -> Option<String> {
        self.field(HELPER_FIELD)
    }

    /// Returns a field such as `username`, unless it is empty.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<String> {
        let json = BASE64.decode(self.header()).ok()?;
        let fields: serde_json::Value = serde_json::from_slice(&json).ok()?;
        fields[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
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

/// Returns the registry as an image names it, such as `docker.io` or `registry.example:5000`.
/// Accepts a URL, as `docker login` does.
#[must_use]
pub fn parse_registry(address: &str) -> Option<String> {
    let without_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = without_scheme.split('/').next()?.to_lowercase();

    // A word without a dot or a port would parse as a repository of the default registry.
    ImageReference::parse(&format!("{host}/any/any"))
        .ok()
        .filter(|image| image.path == "any/any")
        .map(|image| image.domain)
}

/// Returns the address of a registry for a login and for a credential helper.
#[must_use]
pub fn server_address(registry: &str) -> &str {
    if registry == "docker.io" { DOCKER_HUB } else { registry }
}

/// Has either a user with a password, or a helper.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegistryLoginRequest {
    pub username: String,
    pub password: String,
    /// The managers run the program `docker-credential-HELPER`.
    pub helper: String,
}

impl fmt::Debug for RegistryLoginRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryLoginRequest")
            .field("username", &self.username)
            .field("helper", &self.helper)
            .finish_non_exhaustive()
    }
}

/// A stored login without its password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegistryLoginStatus {
    pub registry: String,
    /// Empty for the whole cluster.
    pub stack: String,
    pub username: String,
    pub helper: String,
    pub updated_at: Timestamp,
    /// The reason if the leader's last check has found that the login does not work.
    pub error: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_registry_is_named_as_in_an_image() {
        for (address, registry) in [
            ("https://index.docker.io/v1/", Some("docker.io")),
            ("Registry.Example:5000", Some("registry.example:5000")),
            ("localhost", Some("localhost")),
            ("team", None),
            ("user@registry.example", None),
            ("", None),
        ] {
            assert_eq!(parse_registry(address).as_deref(), registry, "{address}");
        }
    }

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
