//! Runs the authorization code flow with PKCE for the web UI and for the command line.
//!
//! The client keeps the verifier between the two steps, and the nonce derives from it. The managers
//! thus keep nothing for a stranger, and an election loses no login.

use crate::{Discovery, InvalidToken, ProviderError, Providers, VerifyError, token::require_claim};
use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use swarm_access::sso::{Claims, EMAIL_VERIFICATION_CLAIMS, VerifiedToken};
use swarm_state::SsoProvider;
use swarm_types::access::{SsoAuthorization, SsoLoginRequest, SsoTarget};
use url::form_urlencoded;

#[derive(Deserialize)]
struct TokenResponse {
    id_token: String,
    access_token: String,
}

impl Providers {
    /// Returns the page on which a person logs in. `target` must have an address of this cluster.
    pub async fn start_login(
        &self,
        provider: &SsoProvider,
        target: &SsoTarget,
    ) -> Result<SsoAuthorization, ProviderError> {
        let mut url = self.cache(provider).current().await?.document.login_page()?;

        let state = BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>());
        let verifier = BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &provider.spec.client_id)
            .append_pair("redirect_uri", &target.redirect_uri())
            .append_pair("scope", &provider.spec.scope)
            .append_pair("state", &state)
            .append_pair("nonce", &derive_nonce(&verifier, target))
            .append_pair("code_challenge", &digest(&verifier))
            .append_pair("code_challenge_method", "S256");

        Ok(SsoAuthorization { url: url.into(), state, verifier })
    }

    /// Exchanges the code for the claims of the person. The code is then used, also after an error.
    pub async fn verify_person(
        &self,
        provider: &SsoProvider,
        request: &SsoLoginRequest,
    ) -> Result<VerifiedToken, VerifyError> {
        let cache = self.cache(provider);
        let discovery = cache.current().await?;
        cache.pace_redemption().await;
        let response = redeem_code(&discovery, provider, request).await?;

        let mut token = self.verify(provider, &request.target.url, &response.id_token).await?;
        // This also stops a stolen code at a provider that ignores PKCE.
        let nonce = derive_nonce(&request.verifier, &request.target);
        require_claim(&token.claims, "nonce", &nonce).map_err(|_| InvalidToken::Nonce)?;

        // Some providers have the groups only there.
        if let Some(endpoint) = &discovery.document.userinfo_endpoint
            && !endpoint.is_empty()
        {
            let authorization = format!("Bearer {}", response.access_token);
            let userinfo = discovery.client.fetch(endpoint, Some(authorization), None).await?;
            merge_userinfo(&mut token, userinfo)?;
        }
        Ok(token)
    }
}

impl Discovery {
    /// Tests the id and the secret of the client with an invented code, since a provider checks
    /// the client first. `url` is an address of this cluster. Takes at most 4 seconds.
    pub async fn check_client(
        &self,
        provider: &SsoProvider,
        url: String,
    ) -> Result<(), ProviderError> {
        let invented = BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let request = SsoLoginRequest {
            target: SsoTarget { url, provider: provider.name.clone(), loopback_port: None },
            code: invented.clone(),
            verifier: invented,
            ..SsoLoginRequest::default()
        };

        match redeem_code(self, provider, &request).await {
            Err(VerifyError::Token(InvalidToken::Code(error))) if blames_client(&error) => {
                Err(ProviderError::Client { error, redirect_uri: request.target.redirect_uri() })
            }
            Err(VerifyError::Provider(error)) if !may_refuse_code(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Each provider has its own way to refuse an invented code. Any other error, such as a redirect or
/// the status 404, would also end a real login.
fn may_refuse_code(error: &ProviderError) -> bool {
    match error {
        ProviderError::Status { status, .. } => {
            [StatusCode::BAD_REQUEST, StatusCode::INTERNAL_SERVER_ERROR].contains(status)
        }
        ProviderError::Malformed { .. } => true,
        _ => false,
    }
}

/// The standard's error is `invalid_client`. Gitea sends `unauthorized_client` for a wrong secret
/// and for a wrong code, so only its description tells them apart.
fn blames_client(error: &str) -> bool {
    error.contains("invalid_client") || error.to_ascii_lowercase().contains("invalid client")
}

async fn redeem_code(
    Discovery { client, document, .. }: &Discovery,
    provider: &SsoProvider,
    request: &SsoLoginRequest,
) -> Result<TokenResponse, VerifyError> {
    let endpoint = document.token_endpoint.as_deref().ok_or(ProviderError::NoLogin)?;
    let client_id = provider.spec.client_id.as_str();
    let redirect_uri = request.target.redirect_uri();
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("code", &request.code),
        ("code_verifier", &request.verifier),
        ("redirect_uri", &redirect_uri),
    ];

    let methods = document.token_endpoint_auth_methods_supported.as_ref();
    let supports_basic =
        methods.is_none_or(|methods| methods.iter().any(|name| name == "client_secret_basic"));
    let mut authorization = None;
    match &provider.client_secret {
        Some(secret) if supports_basic => authorization = Some(basic_login(client_id, &secret.0)),
        Some(secret) => fields.extend([("client_id", client_id), ("client_secret", &secret.0)]),
        None => fields.push(("client_id", client_id)),
    }

    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    match client.fetch(endpoint, authorization, Some(form)).await {
        Err(ProviderError::Refused { error, .. }) => Err(InvalidToken::Code(error).into()),
        result => Ok(result?),
    }
}

/// OAuth encodes both parts like the fields of a form.
fn basic_login(client_id: &str, secret: &str) -> String {
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let login = format!("{}:{}", encode(client_id), encode(secret));
    format!("Basic {}", BASE64_STANDARD.encode(login))
}

/// The claims of the token take precedence.
fn merge_userinfo(token: &mut VerifiedToken, userinfo: Claims) -> Result<(), InvalidToken> {
    require_claim(&userinfo, "sub", &token.subject)?;

    merge_claims(&mut token.claims, userinfo);
    Ok(())
}

fn merge_claims(claims: &mut Claims, mut userinfo: Claims) {
    // The verification of one address says nothing about another.
    let is_no_verification =
        |claim: &String, _: &mut Value| !EMAIL_VERIFICATION_CLAIMS.contains(&claim.as_str());
    match (claims.get("email"), userinfo.get("email")) {
        (Some(signed), other) if other != Some(signed) => userinfo.retain(is_no_verification),
        (None, Some(_)) => claims.retain(is_no_verification),
        _ => {}
    }

    for (claim, value) in userinfo {
        claims.entry(claim).or_insert(value);
    }
}

fn derive_nonce(verifier: &str, target: &SsoTarget) -> String {
    digest(&format!("{} {verifier}", target.redirect_uri()))
}

fn digest(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_verification_stays_with_its_address() {
        for name in EMAIL_VERIFICATION_CLAIMS {
            for (token, userinfo, is_verified) in [
                (json!({"email": "a@b"}), json!({"email": "a@b", name: true}), true),
                (json!({"email": "a@b", name: true}), json!({"email": "c@d"}), true),
                (json!({}), json!({"email": "a@b", name: true}), true),
                (json!({"email": "a@b"}), json!({"email": "c@d", name: true}), false),
                (json!({name: true}), json!({"email": "a@b"}), false),
            ] {
                let mut claims = token.as_object().unwrap().clone();

                merge_claims(&mut claims, userinfo.as_object().unwrap().clone());

                assert_eq!(claims["email"], "a@b");
                assert_eq!(claims.contains_key(name), is_verified, "{token}, {userinfo}");
            }
        }
    }

    #[test]
    fn a_refused_code_is_no_fault_of_the_client() {
        assert!(blames_client("invalid_client: client authentication failed"));
        assert!(blames_client("unauthorized_client: invalid client secret"));
        assert!(!blames_client("unauthorized_client: client is not authorized"));
        assert!(!blames_client("invalid_grant: grant request is invalid"));
    }

    #[test]
    fn a_token_endpoint_that_cannot_work_is_no_refusal_of_the_code() {
        let with_status = |status| ProviderError::Status { url: String::new(), status };

        assert!(may_refuse_code(&with_status(StatusCode::BAD_REQUEST)));
        for status in [StatusCode::FOUND, StatusCode::UNAUTHORIZED, StatusCode::NOT_FOUND] {
            assert!(!may_refuse_code(&with_status(status)), "{status}");
        }
    }
}
