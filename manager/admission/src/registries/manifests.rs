//! Reads from a registry which configs the digest of an image stands for, and which ports they
//! expose. The Engine API does not tell, and an engine keeps no manifest.
//!
//! Each manifest and config must have the digest under which it was requested, so the result does
//! not depend on the transport.

use super::{LocalEngine, is_insecure_registry, referrals::RegistryTransport};
use aws_lc_rs::digest::{SHA256, digest};
use axum::BoxError;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use std::{collections::BTreeSet, sync::Arc};
use swarm_store::{
    blocking,
    outbound_tls::{build_tls_config, load_host_roots},
};
use swarm_types::{Platform, RegistryAuth, deploy::read_exposed_ports, validate::ImageReference};
use url::Url;

/// The limit of the distribution specification.
const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// Further manifests of an index are ignored.
const PLATFORMS_MAX: usize = 16;
const REDIRECTS_MAX: usize = 3;
/// The folders of a repository.
const MANIFESTS: &str = "manifests";
const BLOBS: &str = "blobs";
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json";

#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("the request to the registry failed")]
    Request(#[source] BoxError),
    #[error("the registry responded with {0}")]
    Status(StatusCode),
    #[error("the registry sent other content than {0}")]
    Digest(String),
    #[error("the rest of the registry's pull limit is left to the nodes")]
    PullLimit,
}

impl ManifestError {
    /// Whether other credentials may succeed.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status(_))
    }

    /// Whether another attempt with the same credentials would have the same result.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            Self::Request(_) | Self::PullLimit => false,
            Self::Status(status) => status.is_client_error(),
            Self::Digest(_) => true,
        }
    }
}

fn request_error(error: impl Into<BoxError>) -> ManifestError {
    ManifestError::Request(error.into())
}

/// Reads from one repository.
pub struct RegistryClient {
    transport: RegistryTransport,
    image: ImageReference,
    auth: Option<Arc<RegistryAuth>>,
    /// Whether the engine may reach the registry without TLS.
    is_insecure: bool,
    /// The response to the registry's last challenge.
    authorization: Option<String>,
}

impl RegistryClient {
    /// Asks the engine whether the registry needs TLS.
    pub async fn connect(
        engine: &LocalEngine,
        image: ImageReference,
        auth: Option<Arc<RegistryAuth>>,
    ) -> Result<Self, ManifestError> {
        let is_insecure = is_insecure_registry(engine, &image.domain)
            .await
            .map_err(|error| request_error(error.to_string()))?;

        blocking::run(move || Self::new(image, auth, is_insecure)).await.map_err(request_error)
    }

    /// Trusts the roots of the host, and those that the engine has for this registry. Blocks.
    fn new(image: ImageReference, auth: Option<Arc<RegistryAuth>>, is_insecure: bool) -> Self {
        let files = std::fs::read_dir(format!("/etc/docker/certs.d/{}", image.domain))
            .into_iter()
            .flatten()
            .flatten();
        let files = files
            .map(|file| file.path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "crt"));

        let mut roots = load_host_roots();
        roots.add_parsable_certificates(
            files.filter_map(|path| CertificateDer::pem_file_iter(path).ok()).flatten().flatten(),
        );

        let transport = RegistryTransport::new(build_tls_config(roots));
        Self { transport, image, auth, is_insecure, authorization: None }
    }

    /// Returns the digests of the configs. It reads only the platforms that `is_needed` accepts,
    /// because registries count each manifest.
    pub async fn read_configs(
        mut self,
        digest: &str,
        is_needed: impl Fn(Platform) -> bool,
    ) -> Result<BTreeSet<String>, ManifestError> {
        self.list_configs(digest, PLATFORMS_MAX, is_needed).await
    }

    /// Returns the TCP ports of the `EXPOSE` for the first platform that `is_needed` accepts, or
    /// `None` without such a platform.
    pub async fn read_exposed_ports(
        mut self,
        digest: &str,
        is_needed: impl Fn(Platform) -> bool,
    ) -> Result<Option<BTreeSet<u16>>, ManifestError> {
        let configs = self.list_configs(digest, 1, is_needed).await?;
        let Some(config) = configs.first() else { return Ok(None) };

        let config = self.read_object(BLOBS, config).await?;
        Ok(Some(read_exposed_ports(&config["config"])))
    }

    async fn list_configs(
        &mut self,
        digest: &str,
        platforms_max: usize,
        is_needed: impl Fn(Platform) -> bool,
    ) -> Result<BTreeSet<String>, ManifestError> {
        self.check_pull_limit(digest).await?;
        let mut manifests = vec![self.read_object(MANIFESTS, digest).await?];

        let mut digests = Vec::new();
        for entry in manifests[0]["manifests"].as_array().into_iter().flatten() {
            let text = |key: &str| entry["platform"][key].as_str().unwrap_or_default().to_owned();
            // Nodes report a variant of `arm`.
            let architecture =
                Some(text("architecture")).filter(|word| word != "arm").unwrap_or_default();
            if let Some(digest) = read_digest(entry)
                && is_needed(Platform { architecture, os: text("os") })
            {
                digests.push(digest);
            }
        }
        digests.truncate(platforms_max);

        for digest in digests {
            manifests.push(self.read_object(MANIFESTS, &digest).await?);
        }
        Ok(manifests.iter().filter_map(|manifest| read_digest(&manifest["config"])).collect())
    }

    /// Fails once half of the limit is used. Docker Hub announces it as in
    /// `ratelimit-limit: 100;w=21600`, and counts no `HEAD`.
    async fn check_pull_limit(&mut self, digest: &str) -> Result<(), ManifestError> {
        let response = self.request_with_login(Method::HEAD, MANIFESTS, digest).await?;
        let count = |name: &str| {
            let value = response.headers().get(name)?.to_str().ok()?;
            value.split(';').next()?.trim().parse::<u64>().ok()
        };

        match (count("ratelimit-remaining"), count("ratelimit-limit")) {
            (Some(remaining), Some(limit)) if remaining <= limit / 2 => {
                Err(ManifestError::PullLimit)
            }
            _ => Ok(()),
        }
    }

    async fn request_with_login(
        &mut self,
        method: Method,
        folder: &str,
        digest: &str,
    ) -> Result<Response<Bytes>, ManifestError> {
        let mut response = self.request_object(&method, folder, digest).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = response
                .headers()
                .get(header::WWW_AUTHENTICATE)
                .and_then(|value| value.to_str().ok());
            self.authorization = self.authorize(challenge.unwrap_or_default()).await?;
            response = self.request_object(&method, folder, digest).await?;
        }

        Ok(response)
    }

    async fn read_object(&mut self, folder: &str, expected: &str) -> Result<Value, ManifestError> {
        let body = body_of(self.request_with_login(Method::GET, folder, expected).await?)?;

        let hex = hex::encode(digest(&SHA256, &body));
        if expected != format!("sha256:{hex}") {
            return Err(ManifestError::Digest(expected.to_owned()));
        }

        serde_json::from_slice(&body).map_err(request_error)
    }

    async fn request_object(
        &mut self,
        method: &Method,
        folder: &str,
        digest: &str,
    ) -> Result<Response<Bytes>, ManifestError> {
        let host = if self.image.domain == "docker.io" {
            "registry-1.docker.io"
        } else {
            self.image.domain.as_str()
        };
        let address = format!("{host}/v2/{}/{folder}/{digest}", self.image.path);
        let url =
            |scheme: &str| Url::parse(&format!("{scheme}://{address}")).map_err(request_error);

        let authorization = self.authorization.clone();
        let authorization = authorization.as_deref();
        match self.send(method, url("https")?, authorization, None).await {
            Err(_) if self.is_insecure => {
                self.send(method, url("http")?, authorization, None).await
            }
            response => response,
        }
    }

    /// Returns the header for a challenge such as
    /// `Bearer realm="https://auth.example/token",service="registry.example"`.
    async fn authorize(&mut self, challenge: &str) -> Result<Option<String>, ManifestError> {
        use base64::{Engine as _, engine::general_purpose::STANDARD};

        let field = |name: &str| self.auth.as_ref()?.field(name);
        let account = match (field("username"), field("password")) {
            (Some(user), Some(password)) => Some(STANDARD.encode(format!("{user}:{password}"))),
            _ => field("auth"),
        };
        let basic = account.map(|encoded| format!("Basic {encoded}"));

        let parameter =
            |name: &str| Some(challenge.split_once(&format!("{name}=\""))?.1.split_once('"')?.0);
        let realm = match parameter("realm") {
            Some(realm) if challenge.to_ascii_lowercase().starts_with("bearer") => realm,
            // The registry has no token service.
            _ => return Ok(basic),
        };

        let mut url = Url::parse(realm).map_err(request_error)?;
        let scope = format!("repository:{}:pull", self.image.path);
        let pairs =
            [("service", parameter("service").unwrap_or_default()), ("scope", scope.as_str())];
        let form = field("identitytoken").map(|token| {
            let grant = [
                ("grant_type", "refresh_token"),
                ("client_id", "swarm"),
                ("refresh_token", token.as_str()),
            ];
            url::form_urlencoded::Serializer::new(String::new())
                .extend_pairs(pairs)
                .extend_pairs(grant)
                .finish()
        });
        url.query_pairs_mut().extend_pairs(pairs);

        let body = body_of(self.send(&Method::GET, url, basic.as_deref(), form).await?)?;
        let issued: Value = serde_json::from_slice(&body).map_err(request_error)?;
        let token = issued["token"].as_str().or(issued["access_token"].as_str());
        Ok(token.map(|token| format!("Bearer {token}")))
    }

    /// Posts the `form` if there is one. Follows redirects, and sends no credentials to another
    /// origin.
    async fn send(
        &mut self,
        method: &Method,
        mut url: Url,
        authorization: Option<&str>,
        form: Option<String>,
    ) -> Result<Response<Bytes>, ManifestError> {
        let origin = url.origin();
        for _ in 0..=REDIRECTS_MAX {
            if url.scheme() != "https" && !self.is_insecure {
                return Err(request_error("the registry refers to an address without TLS"));
            }

            let mut request = Request::builder()
                .method(method)
                .uri(url.as_str())
                .header(header::ACCEPT, MANIFEST_TYPES)
                .header(header::USER_AGENT, "swarm");
            let is_same_origin = url.origin() == origin;
            if is_same_origin && let Some(value) = authorization {
                request = request.header(header::AUTHORIZATION, value);
            }
            let form = if is_same_origin { form.clone() } else { None };
            if form.is_some() {
                request = request
                    .method(Method::POST)
                    .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            }
            let request =
                request.body(Full::from(form.unwrap_or_default())).map_err(request_error)?;

            let (head, body) =
                self.transport.send(&url, request).await.map_err(request_error)?.into_parts();
            if head.status == StatusCode::TOO_MANY_REQUESTS {
                return Err(ManifestError::PullLimit);
            }

            let location = head.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
            if head.status.is_redirection()
                && let Some(location) = location
            {
                url = url.join(location).map_err(request_error)?;
                continue;
            }

            let body = Limited::new(body, MANIFEST_BYTES_MAX)
                .collect()
                .await
                .map_err(ManifestError::Request)?;
            return Ok(Response::from_parts(head, body.to_bytes()));
        }

        Err(request_error("the registry redirects too often"))
    }
}

fn body_of(response: Response<Bytes>) -> Result<Bytes, ManifestError> {
    if response.status().is_success() {
        Ok(response.into_body())
    } else {
        Err(ManifestError::Status(response.status()))
    }
}

/// Ignores a malformed digest, because it becomes a part of a URL or of the state.
fn read_digest(descriptor: &Value) -> Option<String> {
    ImageReference::parse(&format!("any@{}", descriptor["digest"].as_str()?)).ok()?.digest
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Router, extract::Request, response::IntoResponse as _};
    use serde_json::json;

    fn digest_of(text: &str) -> String {
        format!("sha256:{}", hex::encode(digest(&SHA256, text.as_bytes())))
    }

    #[tokio::test]
    async fn the_reads_leave_half_of_the_pull_limit() {
        use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
        static REMAINING: AtomicU32 = AtomicU32::new(4);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let image = format!("{}/shop", listener.local_addr().unwrap());
        let serve = |method: Method| {
            let remaining = REMAINING.fetch_sub(u32::from(method == Method::GET), Relaxed);
            std::future::ready((
                [
                    ("ratelimit-limit", "4;w=60".to_owned()),
                    ("ratelimit-remaining", format!("{remaining};w=60")),
                ],
                "{}",
            ))
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(serve)).into_future());
        for is_postponed in [false, false, true] {
            let read = RegistryClient::new(ImageReference::parse(&image).unwrap(), None, true)
                .read_configs(&digest_of("{}"), |_| true)
                .await;
            assert_eq!(matches!(read, Err(ManifestError::PullLimit)), is_postponed, "{read:?}");
        }

        let client = RegistryClient::new(ImageReference::parse(&image).unwrap(), None, true);
        let ports = client.read_exposed_ports(&digest_of("{}"), |_| true).await;

        assert!(matches!(ports, Err(ManifestError::PullLimit)), "{ports:?}");
        assert_eq!(REMAINING.load(Relaxed), 2);
    }

    #[tokio::test]
    async fn a_redirect_to_an_internal_address_is_not_followed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let image = format!("localhost:{}/shop", listener.local_addr().unwrap().port());
        let redirect = async || axum::response::Redirect::temporary("http://[fe80::1]/");
        tokio::spawn(axum::serve(listener, Router::new().fallback(redirect)).into_future());

        let client = RegistryClient::new(ImageReference::parse(&image).unwrap(), None, true);
        let error = client.read_exposed_ports(&digest_of("{}"), |_| true).await.unwrap_err();

        let text = swarm_types::error_chain::chain(&error);
        assert!(text.ends_with("the internal address [fe80::1]"), "{text}");
    }

    #[tokio::test]
    async fn an_index_behind_a_token_yields_the_configs_of_the_needed_platforms() {
        let manifest = json!({"config": {"digest": digest_of("config")}}).to_string();
        let entry = |text: &str, architecture: &str| json!({"digest": digest_of(text), "platform": {"architecture": architecture, "os": "linux"}});
        let index = json!({"manifests": [entry("missing", "s390x"), entry(&manifest, "amd64")]})
            .to_string();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let texts = [index.clone(), manifest];
        let serve = move |request: Request| {
            let authorization =
                request.headers().get(header::AUTHORIZATION).map(|value| value.to_str().unwrap());
            let challenge = [(
                header::WWW_AUTHENTICATE,
                format!("Bearer realm=\"http://{address}/token\",service=\"s\""),
            )];
            std::future::ready(match (request.uri().path(), authorization) {
                ("/token", Some("Basic bWU6cHc=")) => {
                    json!({"token": "t"}).to_string().into_response()
                }
                // An unknown digest gets the index.
                (path, Some("Bearer t")) => texts
                    [usize::from(path.ends_with(&digest_of(&texts[1])))]
                .clone()
                .into_response(),
                _ => (StatusCode::UNAUTHORIZED, challenge).into_response(),
            })
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(serve)).into_future());
        let read = async |password: &str, text: &str, is_insecure: bool| {
            let image = ImageReference::parse(&format!("{address}/shop")).unwrap();
            let client = RegistryClient::new(
                image,
                Some(Arc::new(RegistryAuth::of_password("r", "me", password))),
                is_insecure,
            );
            client.read_configs(&digest_of(text), |platform| platform.architecture == "amd64").await
        };
        assert_eq!(read("pw", &index, true).await.unwrap(), BTreeSet::from([digest_of("config")]));
        assert!(matches!(read("pw", "other", true).await, Err(ManifestError::Digest(_))));
        assert!(matches!(
            read("wrong", &index, true).await,
            Err(ManifestError::Status(StatusCode::UNAUTHORIZED))
        ));
        assert!(matches!(read("pw", &index, false).await, Err(ManifestError::Request(_))));
    }
}
