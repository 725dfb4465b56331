//! Reads what a provider publishes about itself.

use crate::{
    ProviderError,
    error::quote,
    https::{HttpsClient, require_https},
    token::SigningKey,
};
use serde::Deserialize;
use swarm_types::access::SsoProviderSpec;
use url::Url;

/// Bounds the memory for one provider.
const KEYS_MAX: usize = 100;

/// The document and the keys of a provider at one time.
pub struct Discovery {
    pub(crate) client: HttpsClient,
    pub(crate) document: Document,
    pub(crate) keys: Vec<SigningKey>,
}

/// The documents of GitHub and Forgejo for jobs have no endpoints, although the standard demands
/// them.
#[derive(Deserialize)]
pub(crate) struct Document {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    scopes_supported: Option<Vec<String>>,
}

/// Each key is parsed alone, so that one of an unknown kind spoils no other.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<serde_json::Value>,
}

impl Discovery {
    /// Takes at most 8 seconds. Fails unless the provider can serve the logins of `spec`.
    pub async fn fetch(spec: &SsoProviderSpec) -> Result<Self, ProviderError> {
        let client = HttpsClient::new(&spec.ca_certificate).await?;

        let url = format!("{}/.well-known/openid-configuration", spec.issuer.trim_end_matches('/'));
        let document: Document = client.fetch(&url, None, None).await?;
        if document.issuer != spec.issuer {
            let announced = quote(document.issuer);
            return Err(ProviderError::Issuer { configured: spec.issuer.clone(), announced });
        }
        if !spec.serves_jobs() {
            document.check_endpoints()?;
        }

        let KeySet { keys } = client.fetch(&document.jwks_uri, None, None).await?;
        let keys: Vec<_> = keys.into_iter().filter_map(SigningKey::parse).take(KEYS_MAX).collect();
        if keys.is_empty() {
            return Err(ProviderError::NoKeys);
        }

        Ok(Self { client, document, keys })
    }

    /// Returns the usual scopes that the provider knows. Keycloak refuses a login with any other.
    #[must_use]
    pub fn default_scope(&self) -> String {
        let Some(supported) = &self.document.scopes_supported else {
            return "openid profile email".to_owned();
        };

        let mut scopes = vec!["openid", "profile", "email", "groups"];
        scopes.retain(|scope| *scope == "openid" || supported.iter().any(|known| known == scope));
        scopes.join(" ")
    }
}

impl Document {
    /// A provider behind a proxy may announce its inner addresses, which start with `http://`.
    fn check_endpoints(&self) -> Result<(), ProviderError> {
        self.login_page()?;
        require_https(self.token_endpoint.as_deref().ok_or(ProviderError::NoLogin)?)?;

        match self.userinfo_endpoint.as_deref() {
            None | Some("") => Ok(()),
            Some(endpoint) => require_https(endpoint),
        }
    }

    pub(crate) fn login_page(&self) -> Result<Url, ProviderError> {
        let endpoint = self.authorization_endpoint.as_deref().ok_or(ProviderError::NoLogin)?;

        // A browser opens it, so it must not be a script.
        require_https(endpoint)?;
        endpoint.parse().map_err(|_| ProviderError::NoLogin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_provider_for_people_needs_https_at_each_endpoint_of_a_login() {
        for (token, userinfo, is_usable) in [
            (Some("https://id.test/token"), Some("https://id.test/me"), true),
            (Some("https://id.test/token"), Some(""), true),
            (Some("https://id.test/token"), None, true),
            (Some("https://id.test/token"), Some("http://id.test/me"), false),
            (Some("http://id.test/token"), None, false),
            (None, None, false),
        ] {
            let document: Document = serde_json::from_value(json!({
                "issuer": "https://id.test",
                "jwks_uri": "https://id.test/keys",
                "authorization_endpoint": "https://id.test/login",
                "token_endpoint": token,
                "userinfo_endpoint": userinfo,
            }))
            .unwrap();

            assert_eq!(document.check_endpoints().is_ok(), is_usable, "{token:?}, {userinfo:?}");
        }
    }
}
