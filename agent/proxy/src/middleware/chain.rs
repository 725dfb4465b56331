//! Passes a request through the middlewares of its route.

use super::{
    basic_auth::PasswordGuard,
    compress::{accepts_gzip, compress_response},
    cors::CorsPolicy,
    error_pages::{has_page, replace_with_page},
    forward_auth::AuthServer,
    headers::{HeaderEdits, is_https},
    rate_limit::RateLimiter,
    redirect::{redirect_by_pattern, redirect_to_scheme},
    rewrite::rewrite_path,
};
use crate::{
    body::{Body, plain_page, refuse_large_body},
    client::ClientInfo,
    fairness::{RequestWork, measure_head, measure_headers},
    upstream::Upstream,
};
use http::{HeaderValue, Request, Response, StatusCode, header::SET_COOKIE, request::Parts};
use http_body_util::Limited;
use hyper::body::Body as _;
use ipnet::IpNet;
use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::{Arc, atomic::Ordering::Relaxed},
};
use swarm_routing::{
    Middleware, Pattern, Route, measure_middleware,
    middleware::{Compress, ErrorPages, PathRewrite, RedirectScheme},
};

/// A middleware may scan its settings and the head once without the meter.
const SCANNED_BYTES_PER_STEP: usize = 16;
/// Middlewares may add to the head of a request up to this size. A larger head gets 431.
const EDITED_HEAD_BYTES_MAX: usize = 256 << 10;

/// The middlewares of one route, with their rate limits and verified passwords.
pub(crate) struct Chain {
    /// Each with the size of its settings.
    steps: Vec<(Step, usize)>,
}

enum Step {
    BasicAuth(PasswordGuard),
    ForwardAuth(Arc<AuthServer>),
    IpAllowList {
        ranges: Vec<IpNet>,
        reject_status: StatusCode,
    },
    RateLimit(RateLimiter),
    Headers {
        request: HeaderEdits,
        response: HeaderEdits,
        https_response: HeaderEdits,
        https_markers: Vec<(String, String)>,
    },
    Cors(Arc<CorsPolicy>),
    RedirectScheme(RedirectScheme),
    RedirectRegex {
        pattern: Pattern,
        replacement: Arc<str>,
        is_permanent: bool,
    },
    RewritePath(Arc<PathRewrite>),
    Compress(Compress),
    ErrorPages(Arc<ErrorPages>),
    BodyLimit {
        bytes_max: u64,
    },
}

/// The state of one request besides its head.
struct RequestState<'a> {
    body: Body,
    /// The scheme that the client used. A middleware may change `X-Forwarded-Proto` afterwards.
    is_https: bool,
    /// As in Traefik, a request that passes a redirect to HTTPS gets the headers of HTTPS.
    has_passed_https_redirect: bool,
    has_replaced_path: bool,
    edits: Vec<ResponseEdit<'a>>,
}

/// The change that a step makes to the response.
enum ResponseEdit<'a> {
    Headers(&'a HeaderEdits),
    AddCookie(HeaderValue),
    Cors { policy: &'a CorsPolicy, allowed_origin: Option<HeaderValue> },
    Compress { settings: &'a Compress, accepts_gzip: bool },
    ErrorPages(&'a Arc<ErrorPages>),
}

impl Chain {
    /// Fails if a header, a status or a URL of the route is invalid.
    pub(crate) fn new(route: &Route) -> http::Result<Self> {
        let steps = route
            .middlewares
            .iter()
            .map(|middleware| Ok((Step::new(middleware.clone())?, measure_middleware(middleware))));
        Ok(Self { steps: steps.collect::<http::Result<_>>()? })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Calls `next` unless a middleware responds.
    pub(crate) async fn run<F>(
        &self,
        request: Request<Body>,
        client: &ClientInfo,
        upstream: &Upstream,
        mut work: RequestWork<'_>,
        next: impl FnOnce(Request<Body>) -> F + Send,
    ) -> Response<Body>
    where
        F: Future<Output = Response<Body>> + Send,
    {
        let (mut head, body) = request.into_parts();
        let mut state = RequestState {
            body,
            is_https: is_https(&head, client.is_tls),
            has_passed_https_redirect: false,
            has_replaced_path: false,
            edits: Vec::new(),
        };

        let own_response = 'response: {
            for (step, settings_bytes) in &self.steps {
                let head_bytes = measure_head(&head);
                if head_bytes > EDITED_HEAD_BYTES_MAX {
                    break 'response Some(plain_page(
                        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                        "The headers are too large.",
                    ));
                }

                work.charge((settings_bytes + head_bytes) / SCANNED_BYTES_PER_STEP).await;
                if let Break(response) =
                    step.apply(&mut head, client, upstream, &mut work, &mut state).await
                {
                    break 'response Some(response);
                }
            }
            None
        };

        let RequestState { body, is_https, mut edits, .. } = state;
        // As in Traefik, the service of the error pages sees the request after all middlewares.
        let has_error_pages = edits.iter().any(|edit| matches!(edit, ResponseEdit::ErrorPages(_)));
        let kept_head = if has_error_pages { Some(Box::new(head.clone())) } else { None };

        let mut response = match own_response {
            Some(response) => response,
            None => next(Request::from_parts(head, body)).await,
        };

        while let Some(edit) = edits.pop() {
            let head_bytes = measure_headers(response.headers());
            work.charge(head_bytes / SCANNED_BYTES_PER_STEP).await;

            match edit {
                ResponseEdit::Headers(edits) => edits.apply(response.headers_mut()),
                ResponseEdit::AddCookie(cookie) => {
                    _ = response.headers_mut().append(SET_COOKIE, cookie)
                }
                ResponseEdit::Cors { policy, allowed_origin } => {
                    policy.edit_response(response.headers_mut(), allowed_origin)
                }
                ResponseEdit::Compress { settings, accepts_gzip } => {
                    response = compress_response(settings, accepts_gzip, work.stack, response)
                }
                ResponseEdit::ErrorPages(pages) => {
                    let status = response.status();
                    if let Some(head) = kept_head.as_deref()
                        && has_page(pages, status)
                    {
                        response = Box::pin(replace_with_page(
                            pages, head, is_https, response, upstream, &mut work,
                        ))
                        .await;
                    }
                }
            }
        }

        response
    }
}

impl Step {
    fn new(middleware: Middleware) -> http::Result<Self> {
        Ok(match middleware {
            Middleware::BasicAuth(settings) => Self::BasicAuth(PasswordGuard::new(settings)?),
            Middleware::ForwardAuth(settings) => {
                Self::ForwardAuth(Arc::new(AuthServer::new(settings)?))
            }
            Middleware::IpAllowList { ranges, reject_status } => {
                Self::IpAllowList { ranges, reject_status: reject_status.try_into()? }
            }
            Middleware::RateLimit(settings) => Self::RateLimit(RateLimiter::new(settings)),
            Middleware::Headers(headers) => Self::Headers {
                request: HeaderEdits::new(&headers.request)?,
                response: HeaderEdits::new(&headers.response)?,
                https_response: HeaderEdits::new(&headers.https_response)?,
                https_markers: headers.https_markers,
            },
            Middleware::Cors(settings) => Self::Cors(Arc::new(CorsPolicy::new(settings)?)),
            Middleware::RedirectScheme(settings) => Self::RedirectScheme(settings),
            Middleware::RedirectRegex { pattern, replacement, is_permanent } => {
                Self::RedirectRegex { pattern, replacement: replacement.into(), is_permanent }
            }
            Middleware::RewritePath(rewrite) => Self::RewritePath(Arc::new(rewrite)),
            Middleware::Compress(settings) => Self::Compress(settings),
            Middleware::ErrorPages(pages) => Self::ErrorPages(Arc::new(pages)),
            Middleware::BodyLimit { bytes_max } => Self::BodyLimit { bytes_max },
        })
    }

    async fn apply<'a>(
        &'a self,
        head: &mut Parts,
        client: &ClientInfo,
        upstream: &Upstream,
        work: &mut RequestWork<'_>,
        state: &mut RequestState<'a>,
    ) -> ControlFlow<Response<Body>> {
        let edits = &mut state.edits;
        match self {
            Self::BasicAuth(guard) => {
                guard.authenticate(&mut head.headers, client.origin, &work.stack.hashing).await?
            }
            Self::ForwardAuth(server) => {
                let cookies = Box::pin(server.authorize(head, upstream, work)).await?;
                // The edits run in reverse order.
                edits.extend(cookies.into_iter().rev().map(ResponseEdit::AddCookie));
            }
            Self::IpAllowList { ranges, reject_status } => {
                if !ranges.iter().any(|range| range.contains(&client.origin)) {
                    return Break(plain_page(*reject_status, "This page is not available."));
                }
            }
            Self::RateLimit(limiter) => {
                let limiter_count = work.stack.rate_limiter_count.load(Relaxed);
                limiter.admit(head, client.origin, limiter_count).await?
            }
            Self::Headers { request, response, https_response, https_markers } => {
                request.apply(&mut head.headers);
                edits.push(ResponseEdit::Headers(response));

                let is_marked = https_markers
                    .iter()
                    .any(|(name, value)| head.headers.get(name).is_some_and(|own| own == value));
                if state.is_https || state.has_passed_https_redirect || is_marked {
                    edits.push(ResponseEdit::Headers(https_response));
                }
            }
            Self::Cors(policy) => {
                let shared = Arc::clone(policy);
                let allowed_origin =
                    work.run(head, move |head, meter| shared.check_request(head, meter)).await??;
                edits.push(ResponseEdit::Cors { policy, allowed_origin });
            }
            Self::RedirectScheme(settings) => {
                redirect_to_scheme(settings, is_https(head, state.is_https), head)?;
                state.has_passed_https_redirect = settings.to_https;
            }
            Self::RedirectRegex { pattern, replacement, is_permanent } => {
                let pattern = pattern.clone();
                let replacement = Arc::clone(replacement);
                let is_permanent = *is_permanent;
                let is_https = state.is_https;
                work.run(head, move |head, meter| {
                    redirect_by_pattern(&pattern, &replacement, is_permanent, is_https, head, meter)
                })
                .await??;
            }
            Self::RewritePath(rewrite) => {
                let rewrite = Arc::clone(rewrite);
                let target = work
                    .run(head, move |head, meter| rewrite_path(&rewrite, &head.uri, meter))
                    .await??;
                if let Some(target) = target {
                    target.apply(head, &mut state.has_replaced_path);
                }
            }
            Self::Compress(settings) => {
                edits.push(ResponseEdit::Compress { settings, accepts_gzip: accepts_gzip(head) })
            }
            Self::ErrorPages(pages) => edits.push(ResponseEdit::ErrorPages(pages)),
            Self::BodyLimit { bytes_max } => limit_body(&mut state.body, *bytes_max)?,
        }

        Continue(())
    }
}

/// A body of unknown length breaks off at the limit, so the task never receives it as a complete
/// request.
fn limit_body(body: &mut Body, bytes_max: u64) -> ControlFlow<Response<Body>> {
    match body.size_hint().exact() {
        Some(bytes) if bytes > bytes_max => return Break(refuse_large_body()),
        Some(_) => {}
        None => {
            let unlimited = std::mem::replace(body, Body::empty());
            *body = Body::wrap(Limited::new(unlimited, bytes_max.try_into().unwrap_or(usize::MAX)));
        }
    }

    Continue(())
}
