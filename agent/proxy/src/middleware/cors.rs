//! Runs the `accesscontrol*` options of the middleware `headers`.

use super::headers::{HeaderEdits, add_vary, header_text};
use crate::body::Body;
use http::{
    HeaderMap, HeaderValue, Method, Response,
    header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN},
    request::Parts,
};
use std::ops::ControlFlow::{self, Break, Continue};
use swarm_routing::{WorkMeter, middleware::Cors};

pub(super) struct CorsPolicy {
    preflight: HeaderEdits,
    response: HeaderEdits,
    settings: Cors,
}

impl CorsPolicy {
    pub(super) fn new(settings: Cors) -> http::Result<Self> {
        Ok(Self {
            preflight: HeaderEdits::new(&settings.preflight)?,
            response: HeaderEdits::new(&settings.response)?,
            settings,
        })
    }

    /// Responds to a preflight request. For other requests it returns the value of
    /// `Access-Control-Allow-Origin`.
    pub(super) fn check_request(
        &self,
        head: &Parts,
        meter: &WorkMeter,
    ) -> ControlFlow<Response<Body>, Option<HeaderValue>> {
        let origin = header_text(&head.headers, ORIGIN);
        let patterns = &self.settings.origin_patterns;
        let listed =
            self.settings.origins.iter().find(|allowed| *allowed == "*" || *allowed == origin);
        let allowed_origin = match listed {
            Some(allowed) if allowed == "*" => Some(HeaderValue::from_static("*")),
            None if !patterns.iter().any(|pattern| pattern.is_match(origin, meter)) => None,
            _ => head.headers.get(ORIGIN).cloned(),
        };

        let is_preflight = head.method == Method::OPTIONS
            && !origin.is_empty()
            && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        if !is_preflight {
            return Continue(allowed_origin);
        }

        let mut response = Response::new(Body::empty());
        self.preflight.apply(response.headers_mut());
        response
            .headers_mut()
            .extend(allowed_origin.map(|origin| (ACCESS_CONTROL_ALLOW_ORIGIN, origin)));
        Break(response)
    }

    pub(super) fn edit_response(
        &self,
        headers: &mut HeaderMap,
        allowed_origin: Option<HeaderValue>,
    ) {
        self.response.apply(headers);
        if let Some(origin) = allowed_origin {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        if self.settings.adds_vary {
            add_vary(headers, "Origin");
        }
    }
}
