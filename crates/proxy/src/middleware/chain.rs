//! Passes a request through the middlewares of its route.

use super::{
    basic_auth::PasswordGuard,
    compress::{accepts_gzip, compress_response},
    cors::CorsPolicy,
    forward_auth::AuthServer,
    headers::{HeaderEdits, is_https},
    rate_limit::RateLimiter,
    redirect::{redirect_by_pattern, redirect_to_scheme},
    rewrite::rewrite_path,
};
use crate::{
    body::{Body, plain_page},
    client::ClientInfo,
    upstream::Upstream,
};
use http::{HeaderValue, Request, Response, StatusCode, header::SET_COOKIE, request::Parts};
use ipnet::IpNet;
use std::ops::ControlFlow::{self, Break, Continue};
use swarm_routing::{
    Middleware, Pattern, Route,
    middleware::{Compress, PathRewrite, RedirectScheme},
};

/// The middlewares of one route, with their rate limits and verified passwords.
pub(crate) struct Chain {
    steps: Vec<Step>,
}

enum Step {
    BasicAuth(PasswordGuard),
    ForwardAuth(Box<AuthServer>),
    IpAllowList { ranges: Vec<IpNet>, reject_status: StatusCode },
    RateLimit(RateLimiter),
    Headers { request: HeaderEdits, response: HeaderEdits, https_response: HeaderEdits },
    Cors(CorsPolicy),
    RedirectScheme(RedirectScheme),
    RedirectRegex { pattern: Pattern, replacement: String, is_permanent: bool },
    RewritePath(PathRewrite),
    Compress(Compress),
}

/// The change that a step makes to the response.
enum ResponseEdit<'a> {
    Headers(&'a HeaderEdits),
    AddCookie(HeaderValue),
    Cors { policy: &'a CorsPolicy, allowed_origin: Option<HeaderValue> },
    Compress { settings: &'a Compress, accepts_gzip: bool },
}

impl Chain {
    /// Fails if a header, a status or a URL of the route is invalid.
    pub(crate) fn new(route: &Route) -> http::Result<Self> {
        Ok(Self { steps: route.middlewares.iter().cloned().map(Step::new).collect::<Result<_, _>>()? })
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
        next: impl FnOnce(Request<Body>) -> F + Send,
    ) -> Response<Body>
    where
        F: Future<Output = Response<Body>> + Send,
    {
        let (mut head, body) = request.into_parts();
        let mut edits = Vec::new();
        let response = 'response: {
            for step in &self.steps {
                if let Break(response) = step.apply(&mut head, client, upstream, &mut edits).await {
                    break 'response response;
                }
            }
            next(Request::from_parts(head, body)).await
        };
        edits.into_iter().rfold(response, |response, edit| edit.apply(response))
    }
}

impl Step {
    fn new(middleware: Middleware) -> http::Result<Self> {
        Ok(match middleware {
            Middleware::BasicAuth(settings) => Self::BasicAuth(PasswordGuard::new(settings)?),
            Middleware::ForwardAuth(settings) => Self::ForwardAuth(Box::new(AuthServer::new(settings)?)),
            Middleware::IpAllowList { ranges, reject_status } => Self::IpAllowList { ranges, reject_status: reject_status.try_into()? },
            Middleware::RateLimit(settings) => Self::RateLimit(RateLimiter::new(settings)),
            Middleware::Headers(headers) => Self::Headers {
                request: HeaderEdits::new(&headers.request)?,
                response: HeaderEdits::new(&headers.response)?,
                https_response: HeaderEdits::new(&headers.https_response)?,
            },
            Middleware::Cors(settings) => Self::Cors(CorsPolicy::new(settings)?),
            Middleware::RedirectScheme(settings) => Self::RedirectScheme(settings),
            Middleware::RedirectRegex { pattern, replacement, is_permanent } => Self::RedirectRegex { pattern, replacement, is_permanent },
            Middleware::RewritePath(rewrite) => Self::RewritePath(rewrite),
            Middleware::Compress(settings) => Self::Compress(settings),
        })
    }

    async fn apply<'a>(
        &'a self,
        head: &mut Parts,
        client: &ClientInfo,
        upstream: &Upstream,
        edits: &mut Vec<ResponseEdit<'a>>,
    ) -> ControlFlow<Response<Body>> {
        match self {
            Self::BasicAuth(guard) => guard.authenticate(&mut head.headers, client.origin).await?,
            Self::ForwardAuth(server) => {
                edits.extend(server.authorize(head, upstream).await?.into_iter().rev().map(ResponseEdit::AddCookie))
            }
            Self::IpAllowList { ranges, reject_status } => {
                if !ranges.iter().any(|range| range.contains(&client.origin)) {
                    return Break(plain_page(*reject_status, "This page is not available."));
                }
            }
            Self::RateLimit(limiter) => limiter.admit(head, client.origin).await?,
            Self::Headers { request, response, https_response } => {
                request.apply(&mut head.headers);
                edits.push(ResponseEdit::Headers(response));
                edits.extend(is_https(head).then_some(ResponseEdit::Headers(https_response)));
            }
            Self::Cors(policy) => edits.push(ResponseEdit::Cors { policy, allowed_origin: policy.check_request(head)? }),
            Self::RedirectScheme(settings) => redirect_to_scheme(settings, head)?,
            Self::RedirectRegex { pattern, replacement, is_permanent } => redirect_by_pattern(pattern, replacement, *is_permanent, head)?,
            Self::RewritePath(rewrite) => rewrite_path(rewrite, head)?,
            Self::Compress(settings) => edits.push(ResponseEdit::Compress { settings, accepts_gzip: accepts_gzip(head) }),
        }
        Continue(())
    }
}

impl ResponseEdit<'_> {
    fn apply(self, mut response: Response<Body>) -> Response<Body> {
        match self {
            Self::Headers(edits) => edits.apply(response.headers_mut()),
            Self::AddCookie(cookie) => {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
            Self::Cors { policy, allowed_origin } => policy.edit_response(response.headers_mut(), allowed_origin),
            Self::Compress { settings, accepts_gzip } => return compress_response(settings, accepts_gzip, response),
        }
        response
    }
}
