//! Verifies the token that a CI system has given to a job.

use crate::{InvalidToken, Providers, VerifyError, error::quote};
use serde::Deserialize;
use swarm_access::sso::VerifiedToken;
use swarm_state::State;

#[derive(Deserialize)]
struct UnverifiedClaims {
    iss: String,
}

impl Providers {
    /// `url` must be an address of this cluster. It is the audience.
    pub async fn verify_job(
        &self,
        state: &State,
        url: &str,
        token: &str,
    ) -> Result<VerifiedToken, VerifyError> {
        // The issuer only selects the keys here.
        let UnverifiedClaims { iss } = jsonwebtoken::dangerous::insecure_decode_claims(token)
            .map_err(|_| InvalidToken::Malformed)?;

        // An issuer that differs in its final slash fails later, with an error that shows both.
        let provider =
            state.access().sso_providers().filter(|provider| provider.spec.serves_jobs()).find(
                |provider| provider.spec.issuer.trim_end_matches('/') == iss.trim_end_matches('/'),
            );

        match provider {
            Some(provider) => self.verify(provider, url, token).await,
            None => Err(InvalidToken::UnknownIssuer(quote(iss)).into()),
        }
    }
}
