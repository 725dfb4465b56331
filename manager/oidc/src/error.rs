//! Tells the faults of a provider from those of a token.

use http::StatusCode;

/// A message quotes this much of a text that another party has chosen.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    Token(#[from] InvalidToken),
    /// A later attempt may succeed.
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum ProviderError {
    #[error("the address {0} does not start with https://")]
    NotHttps(String),
    #[error("could not load the root certificates: {0}")]
    Roots(String),
    #[error("could not reach {url}: {reason}")]
    Unreachable { url: String, reason: String },
    #[error("{url} responds with the status {status}")]
    Status { url: String, status: StatusCode },
    #[error("{url} responds with the error {error}")]
    Refused { url: String, error: String },
    #[error("the response of {url} is invalid: {reason}")]
    Malformed { url: String, reason: String },
    #[error("the issuer is set to {configured:?}, but the provider calls itself {announced}")]
    Issuer { configured: String, announced: String },
    #[error("the provider publishes no key for RSA, ECDSA or Ed25519 signatures")]
    NoKeys,
    #[error("the provider has no login for people; add a CI system without --client-id")]
    NoLogin,
    #[error(
        "the provider refuses the client with {error}; check its id, its secret, and its redirect \
         URI {redirect_uri}"
    )]
    Client { error: String, redirect_uri: String },
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidToken {
    #[error("the token is no signed JWT with a supported algorithm")]
    Malformed,
    #[error("the algorithm {0:?} is not accepted")]
    Algorithm(jsonwebtoken::Algorithm),
    #[error("no key of the provider has made the signature of the token")]
    Signature,
    #[error("the claim {0} is missing or malformed")]
    Claim(String),
    #[error("the claim {claim} is {found}, but must be {expected:?}")]
    Mismatch { claim: &'static str, found: String, expected: String },
    #[error("the claim iss is {0}, which is no provider for jobs; see `swarm sso ls`")]
    UnknownIssuer(String),
    #[error("the token has expired (claim exp)")]
    Expired,
    #[error("the token is older than a day (claim iat)")]
    TooOld,
    #[error("the token is not valid yet (claim {0}); compare the clocks")]
    Early(&'static str),
    #[error("the token belongs to another login (claim nonce)")]
    Nonce,
    #[error("the provider has refused the code with {0}")]
    Code(String),
}

/// Returns the start of the value as JSON, which escapes line breaks and the escape character.
pub(crate) fn quote(value: impl Into<serde_json::Value>) -> String {
    value.into().to_string().chars().take(QUOTED_CHARS_MAX).collect()
}
