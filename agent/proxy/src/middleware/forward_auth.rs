//! Runs the middleware `forwardauth`. A server sees the head of each request. The client gets the
//! server's response unless it is a 2xx.

use super::headers::{
    MESSAGE_HEADERS, copy_headers, header_text, is_same_variable, path_and_query, remove_headers,
};
use crate::{
    body::{Body, BoxError, plain_page},
    fairness::RequestWork,
    upstream::{Upstream, build_client_config},
};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header, request::Parts,
};
use http_body_util::{BodyExt, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_routing::{WorkMeter, middleware::ForwardAuth};
use tokio::time::timeout;

/// As in Traefik. A slower server causes 502.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The proxy reads the body of an approval only to reuse the connection. It closes the connection
/// at either limit.
const APPROVAL_BYTES_MAX: usize = 16 * 1024;
const APPROVAL_BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// Shorter than the keep-alive time of common servers, so a request does not meet a closing
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to servers outside the cluster, and trusts the root certificates of the host.
static EXTERNAL_CLIENT: LazyLock<Client<HttpsConnector<HttpConnector>, Body>> =
    LazyLock::new(|| {
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(build_client_config(None))
            .https_or_http()
            .enable_http1()
            .build();
        Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector)
    });

pub(super) struct AuthServer {
    settings: ForwardAuth,
    /// Only the path and the query for a service of the cluster.
    uri: Uri,
    host: HeaderValue,
    /// The scheme and the authority.
    origin: String,
    sign_in_url: Option<HeaderValue>,
    /// Only the first of consecutive failures is logged.
    is_failing: AtomicBool,
}

impl AuthServer {
    pub(super) fn new(settings: ForwardAuth) -> http::Result<Self> {
        let address: Uri = settings.address.parse()?;
        let authority = address.authority().map_or("", |authority| authority.as_str());

        Ok(Self {
            host: authority.parse()?,
            origin: format!("{}://{authority}", address.scheme_str().unwrap_or("http")),
            uri: if settings.backend.is_some() {
                address.path_and_query().cloned().map(Uri::from).unwrap_or_default()
            } else {
                address
            },
            sign_in_url: settings.sign_in_url.as_ref().map(HeaderValue::try_from).transpose()?,
            is_failing: AtomicBool::new(false),
            settings,
        })
    }

    /// Returns the cookies for the response if the server approves the request.
    pub(super) async fn authorize(
        self: &Arc<Self>,
        head: &mut Parts,
        upstream: &Upstream,
        work: &mut RequestWork<'_>,
    ) -> ControlFlow<Response<Body>, Vec<HeaderValue>> {
        let server = Arc::clone(self);
        let headers =
            work.run(head, move |head, meter| server.select_headers(&head.headers, meter)).await?;
        let result = timeout(RESPONSE_TIMEOUT, self.send_request(head, headers, upstream))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));

        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        let (approval, body) = match result {
            Ok(response) if response.status().is_success() => response.into_parts(),
            Ok(denial) => return Break(self.adapt_denial(denial)),
            Err(error) => {
                if !was_failing {
                    tracing::warn!(
                        server = self.origin,
                        error,
                        "the forwardauth server failed; its route refuses requests"
                    );
                }
                return Break(plain_page(
                    StatusCode::BAD_GATEWAY,
                    "The authentication server does not respond.",
                ));
            }
        };

        let _drained =
            timeout(APPROVAL_BODY_TIMEOUT, Limited::new(body, APPROVAL_BYTES_MAX).collect()).await;

        let server = Arc::clone(self);
        let (headers, cookies) = work
            .run(head, move |head, meter| {
                server.merge_approval(&head.headers, &approval.headers, meter)
            })
            .await?;
        head.headers = headers;
        Continue(cookies)
    }

    /// Returns the new headers of the request, and the cookies for the response.
    fn merge_approval(
        &self,
        request: &HeaderMap,
        approval: &HeaderMap,
        meter: &WorkMeter,
    ) -> (HeaderMap, Vec<HeaderValue>) {
        let mut headers = request.clone();
        // The client must not supply a header that the task believes to come from the server.
        remove_headers(&mut headers, |name| self.is_set_by_server(name, meter));
        copy_headers(approval, &mut headers, |name| self.is_set_by_server(name, meter));

        let listed = &self.settings.response_cookies;
        let is_listed = |cookie: &&HeaderValue| {
            let name = cookie.as_bytes().split(|byte| *byte == b'=').next();
            meter.charge(listed.len())
                && listed.iter().any(|listed| Some(listed.as_bytes()) == name)
        };

        let cookies =
            approval.get_all(header::SET_COOKIE).iter().filter(is_listed).cloned().collect();
        (headers, cookies)
    }

    fn select_headers(&self, request: &HeaderMap, meter: &WorkMeter) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let listed = &self.settings.request_headers;
        copy_headers(request, &mut headers, |name| {
            listed.is_empty()
                || name.starts_with("x-forwarded-")
                || (meter.charge(listed.len()) && listed.iter().any(|item| item == name))
        });
        headers
    }

    async fn send_request(
        &self,
        head: &Parts,
        selected: HeaderMap,
        upstream: &Upstream,
    ) -> Result<Response<Body>, BoxError> {
        let method = if self.settings.preserves_method { &head.method } else { &Method::GET };
        let mut request = Request::builder()
            .method(method)
            .uri(&self.uri)
            .header(header::HOST, &self.host)
            .body(Body::empty())?;

        let headers = request.headers_mut();
        headers.extend(selected);
        // The server must judge the request that the proxy routes, even if a load balancer passes
        // on these headers from its client.
        headers.insert("x-forwarded-method", head.method.as_str().parse()?);
        headers.insert("x-forwarded-host", header_text(&head.headers, header::HOST).parse()?);
        headers.insert("x-forwarded-uri", path_and_query(head).parse()?);

        let response = match self.settings.backend {
            Some(backend) => upstream.send_to(backend, request).await,
            None => EXTERNAL_CLIENT.request(request).await?.map(Body::wrap),
        };
        if response.status().is_informational() {
            Err("the server switched protocols".into())
        } else {
            Ok(response)
        }
    }

    fn is_set_by_server(&self, name: &str, meter: &WorkMeter) -> bool {
        if MESSAGE_HEADERS.contains(&name) {
            return false;
        }

        let listed_names = &self.settings.response_headers;
        if !meter.charge(listed_names.len() * (1 + name.len() / 8)) {
            return false;
        }
        if listed_names.iter().any(|listed| is_same_variable(listed, name)) {
            return true;
        }

        // An application may read `x_user` as `x-user`.
        self.settings.response_header_pattern.iter().any(|pattern| {
            pattern.is_match(name, meter)
                || pattern.is_match(&name.replace(|c: char| !c.is_ascii_alphanumeric(), "-"), meter)
        })
    }

    fn adapt_denial(&self, denial: Response<Body>) -> Response<Body> {
        if let Some(url) = &self.sign_in_url
            && denial.status() == StatusCode::UNAUTHORIZED
        {
            let mut redirect = plain_page(StatusCode::FOUND, "This page needs a login.");
            redirect.headers_mut().insert(header::LOCATION, url.clone());
            return redirect;
        }

        let (head, body) = denial.into_parts();
        let mut response = Response::new(body);
        *response.status_mut() = head.status;
        copy_headers(&head.headers, response.headers_mut(), |_| true);

        let location = header_text(&head.headers, header::LOCATION);
        let is_path = location.starts_with('/') && !location.starts_with("//");
        if is_path
            && !self.settings.preserves_location
            && let Ok(absolute) = format!("{}{location}", self.origin).parse()
        {
            response.headers_mut().insert(header::LOCATION, absolute);
        }

        response
    }
}
