//! Checks the signature, the issuer, the audience and the times of a token.

use crate::{InvalidToken, error::quote};
use jsonwebtoken::{
    Algorithm::{self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512},
    AlgorithmFamily, DecodingKey, Validation,
    errors::ErrorKind,
    jwk::{Jwk, PublicKeyUse},
};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::time::Duration;
use swarm_access::sso::{Claims, VerifiedToken};
use swarm_state::SsoProvider;
use swarm_types::{SpentTokenId, Timestamp};

/// No algorithm with a shared secret, because a forger could use a public key as that secret.
const ALGORITHMS: [Algorithm; 9] = [RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA];
const CLOCK_SKEW: Duration = Duration::from_secs(30);
/// The state remembers a used token at most this long. GitLab's lasts as long as its job may.
const AGE_MAX: Duration = Duration::from_secs(86_400);
/// A token that names no key is tried with this many.
const KEY_ATTEMPTS_MAX: usize = 4;
/// The standard allows 255, but GitHub's subject includes the name of a branch.
const SUBJECT_BYTES_MAX: usize = 1024;

pub(crate) struct SigningKey {
    id: Option<String>,
    key: DecodingKey,
}

impl SigningKey {
    /// Returns `None` for a key that cannot verify a signature of [`ALGORITHMS`].
    pub(crate) fn parse(value: Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;

        let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        if !signs || key.family() == AlgorithmFamily::Hmac {
            return None;
        }
        Some(Self { id: jwk.common.key_id, key })
    }
}

/// The audience is `url` for a job, and the client id for a person.
pub(crate) fn verify(
    text: &str,
    keys: &[SigningKey],
    provider: &SsoProvider,
    url: &str,
) -> Result<VerifiedToken, InvalidToken> {
    let claims = decode(text, keys)?;

    require_claim(&claims, "iss", &provider.spec.issuer)?;
    if provider.spec.serves_jobs() {
        // A second audience could replay the token here.
        check_audience(&claims, url, |audiences| audiences == [url])?;
    } else {
        // Zitadel lists all clients of a project.
        let client = provider.spec.client_id.as_str();
        check_audience(&claims, client, |audiences| audiences.iter().any(|one| one == client))?;
        if claims.contains_key("azp") {
            require_claim(&claims, "azp", client)?;
        }
    }

    let now = swarm_store::now();
    let issued_at = read_time(&claims, "iat")?;
    if issued_at > now.after(CLOCK_SKEW) {
        return Err(InvalidToken::Early("iat"));
    }
    if issued_at.after(AGE_MAX) <= now {
        return Err(InvalidToken::TooOld);
    }
    let expires_at = read_time(&claims, "exp")?.after(CLOCK_SKEW).min(issued_at.after(AGE_MAX));

    let subject = match claims.get("sub") {
        Some(Value::String(text)) if (1..=SUBJECT_BYTES_MAX).contains(&text.len()) => text.clone(),
        _ => return Err(InvalidToken::Claim("sub".to_owned())),
    };

    // The holder of an ECDSA signature can compute a second valid one.
    let (signed_part, _) = text.rsplit_once('.').ok_or(InvalidToken::Malformed)?;
    let digest = Sha256::digest(signed_part);
    Ok(VerifiedToken {
        id: SpentTokenId::from_random(*digest.first_chunk().expect("a digest has 32 bytes")),
        provider: provider.id,
        url: url.to_owned(),
        subject,
        claims,
        issued_at,
        expires_at,
    })
}

/// Checks the signature, `exp` and `nbf`. The library's errors for the other claims would not show
/// their values.
fn decode(text: &str, keys: &[SigningKey]) -> Result<Claims, InvalidToken> {
    let header = jsonwebtoken::decode_header(text).map_err(|_| InvalidToken::Malformed)?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(InvalidToken::Algorithm(header.alg));
    }

    let mut validation = Validation::new(header.alg);
    validation.leeway = CLOCK_SKEW.as_secs();
    validation.validate_nbf = true;
    validation.validate_aud = false;

    let candidates = keys
        .iter()
        .filter(|candidate| candidate.key.family() == header.alg.family())
        .filter(|candidate| header.kid.is_none() || header.kid == candidate.id);
    for SigningKey { key, .. } in candidates.take(KEY_ATTEMPTS_MAX) {
        let error = match jsonwebtoken::decode(text, key, &validation) {
            Ok(token) => return Ok(token.claims),
            Err(error) => error.into_kind(),
        };

        return Err(match error {
            ErrorKind::InvalidSignature => continue,
            ErrorKind::ExpiredSignature => InvalidToken::Expired,
            ErrorKind::ImmatureSignature => InvalidToken::Early("nbf"),
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                InvalidToken::Claim(claim)
            }
            _ => InvalidToken::Malformed,
        });
    }
    Err(InvalidToken::Signature)
}

pub(crate) fn require_claim(
    claims: &Claims,
    claim: &'static str,
    expected: &str,
) -> Result<(), InvalidToken> {
    match claims.get(claim) {
        Some(found) if found == expected => Ok(()),
        Some(found) => Err(mismatch(claim, found, expected)),
        None => Err(InvalidToken::Claim(claim.to_owned())),
    }
}

fn check_audience(
    claims: &Claims,
    expected: &str,
    accepts: impl Fn(&[Value]) -> bool,
) -> Result<(), InvalidToken> {
    match claims.get("aud") {
        Some(Value::Array(audiences)) if accepts(audiences) => Ok(()),
        _ => require_claim(claims, "aud", expected),
    }
}

fn mismatch(claim: &'static str, found: &Value, expected: &str) -> InvalidToken {
    InvalidToken::Mismatch { claim, found: quote(found.clone()), expected: expected.to_owned() }
}

fn read_time(claims: &Claims, claim: &str) -> Result<Timestamp, InvalidToken> {
    let seconds = claims.get(claim).and_then(Value::as_f64);
    match seconds.map(Duration::try_from_secs_f64) {
        Some(Ok(since_epoch)) => Ok(Timestamp::default().after(since_epoch)),
        _ => Err(InvalidToken::Claim(claim.to_owned())),
    }
}
