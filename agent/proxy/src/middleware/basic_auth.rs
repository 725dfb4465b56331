//! Runs the middleware `basicauth`.
//!
//! Hashes are slow by design. Each stack computes one at a time, and its clients take turns, so
//! guessing delays neither requests nor other logins for long. A user's last verified password
//! needs no hash.

use super::{
    headers::{header_text, is_same_variable, remove_headers},
    password::verify_password,
};
use crate::{
    body::{Body, plain_page},
    fairness::WorkQueue,
    locks::Mutex,
};
use aws_lc_rs::digest::{Digest, SHA256, digest};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{AUTHORIZATION, WWW_AUTHENTICATE},
};
use std::{
    collections::BTreeMap,
    net::IpAddr,
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
    time::Duration,
};
use subtle::ConstantTimeEq;
use swarm_routing::middleware::{BasicAuth, PasswordHash};

/// The cost of MD5-crypt grows with the password. Longer credentials are wrong.
const CREDENTIALS_BYTES_MAX: usize = 1024;
/// A request that waits longer for its hash gets 503. The limits on connections and streams bound
/// the number of waiting requests.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct PasswordGuard {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    challenge: HeaderValue,
    user_header: Option<HeaderName>,
    removes_authorization: bool,
}

struct User {
    name: HeaderValue,
    hash: PasswordHash,
    /// The digest of the last `name:password` that matched.
    verified: Mutex<Option<Digest>>,
}

impl PasswordGuard {
    pub(super) fn new(settings: BasicAuth) -> http::Result<Self> {
        let mut users = BTreeMap::new();
        for (name, hash) in settings.users {
            let user = User { name: name.parse()?, hash, verified: Mutex::default() };
            users.insert(name.into_bytes(), Arc::new(user));
        }

        let escaped_realm = settings.realm.replace('\\', "\\\\").replace('"', "\\\"");
        Ok(Self {
            users,
            challenge: format!("Basic realm=\"{escaped_realm}\"").parse()?,
            user_header: settings.user_header.map(HeaderName::try_from).transpose()?,
            removes_authorization: settings.removes_authorization,
        })
    }

    pub(super) async fn authenticate(
        &self,
        headers: &mut HeaderMap,
        client: IpAddr,
        queue: &WorkQueue,
    ) -> ControlFlow<Response<Body>> {
        let Ok(user) =
            tokio::time::timeout(VERIFY_TIMEOUT, self.find_user(headers, client, queue)).await
        else {
            return Break(plain_page(
                StatusCode::SERVICE_UNAVAILABLE,
                "Too many logins are in progress.",
            ));
        };

        let Some(user) = user else {
            let mut response =
                plain_page(StatusCode::UNAUTHORIZED, "This page needs a user name and a password.");
            response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
            return Break(response);
        };

        // The task must not see a second header that was not verified.
        let verified = headers.remove(AUTHORIZATION);
        if let Some(verified) = verified
            && !self.removes_authorization
        {
            headers.insert(AUTHORIZATION, verified);
        }

        if let Some(user_header) = &self.user_header {
            remove_headers(headers, |name| is_same_variable(name, user_header.as_str()));
            headers.insert(user_header, user.name.clone());
        }

        Continue(())
    }

    async fn find_user(
        &self,
        headers: &HeaderMap,
        client: IpAddr,
        queue: &WorkQueue,
    ) -> Option<&User> {
        let (scheme, encoded) = header_text(headers, AUTHORIZATION).split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > CREDENTIALS_BYTES_MAX {
            return None;
        }

        let credentials = BASE64_STANDARD.decode(encoded).ok()?;
        let colon = credentials.iter().position(|byte| *byte == b':')?;
        // An unknown name costs a hash too, so the time does not tell which names exist.
        let user = self.users.get(&credentials[..colon]).or_else(|| self.users.values().next())?;

        let fingerprint = digest(&SHA256, &credentials);
        let is_verified = || {
            user.verified
                .lock()
                .is_some_and(|verified| verified.as_ref().ct_eq(fingerprint.as_ref()).into())
        };
        if is_verified() {
            return Some(user);
        }

        let _turn = queue.lock_client(client).await;
        // A browser sends many requests with the same password at once.
        if is_verified() {
            return Some(user);
        }

        let candidate = Arc::clone(user);
        let is_valid = queue
            .run(move || {
                verify_password(&credentials[colon + 1..], &candidate.hash)
                    && candidate.name == credentials[..colon]
            })
            .await;
        if !is_valid {
            return None;
        }

        *user.verified.lock() = Some(fingerprint);
        Some(&**user)
    }
}
