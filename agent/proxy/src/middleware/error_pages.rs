//! Runs the middleware `errors`. The client gets the headers and the body of a page, with the
//! original or the rewritten status.

use super::{headers::copy_headers, redirect::format_request_url};
use crate::{body::Body, fairness::RequestWork, upstream::Upstream};
use http::{Request, Response, StatusCode, header::HOST, request::Parts};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{ops::ControlFlow::Continue, sync::Arc};
use swarm_routing::{WorkMeter, middleware::ErrorPages};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The longest URI.
const TARGET_BYTES_MAX: usize = 64 << 10;

/// Keeps the response if the request for its page is too large or too costly.
pub(super) async fn replace_with_page(
    pages: &Arc<ErrorPages>,
    head: &Parts,
    is_https: bool,
    response: Response<Body>,
    upstream: &Upstream,
    work: &mut RequestWork<'_>,
) -> Response<Body> {
    let original = response.status();
    let rewrite =
        pages.status_rewrites.iter().find(|(range, _)| range.contains(&original.as_u16()));
    let status =
        rewrite.and_then(|(_, status)| StatusCode::from_u16(*status).ok()).unwrap_or(original);

    let shared = Arc::clone(pages);
    let build = move |head: &Parts, meter: &WorkMeter| {
        let target = shared
            .target
            .replace("{status}", status.as_str())
            .replace("{originalStatus}", original.as_str());
        build_request(&shared, &target, head, is_https, meter)
    };
    let Continue(Some(request)) = work.run(head, build).await else { return response };

    let replaced = response.into_parts().0.headers;
    let mut page = upstream.fetch_page(pages, work.stack, request).await;
    *page.status_mut() = status;
    // Without the challenge a browser would not ask for the password.
    copy_headers(&replaced, page.headers_mut(), |name| {
        status == StatusCode::UNAUTHORIZED && name == "www-authenticate"
    });
    page
}

pub(super) fn has_page(pages: &ErrorPages, status: StatusCode) -> bool {
    !status.is_informational()
        && pages.statuses.iter().any(|range| range.contains(&status.as_u16()))
}

fn build_request(
    pages: &ErrorPages,
    target: &str,
    head: &Parts,
    is_https: bool,
    meter: &WorkMeter,
) -> Option<Request<Body>> {
    let url = format_request_url(is_https, head);
    if !meter.charge(url.len()) {
        return None;
    }
    let url = utf8_percent_encode(&url, RESERVED).to_string();

    let target_bytes = target.len() + target.matches("{url}").count() * url.len();
    let listed = pages.request_headers.as_ref();
    if target_bytes > TARGET_BYTES_MAX
        || !meter.charge(target_bytes + head.headers.len() * listed.map_or(1, Vec::len))
    {
        return None;
    }

    let mut request = Request::get(target.replace("{url}", &url)).body(Body::empty()).ok()?;
    // A condition or a range is meant for another resource, and would cut the page.
    copy_headers(&head.headers, request.headers_mut(), |name| {
        !name.starts_with("if-")
            && name != "range"
            && listed.is_none_or(|listed| listed.iter().any(|item| item == name))
    });
    request.headers_mut().extend(head.headers.get(HOST).map(|host| (HOST, host.clone())));
    Some(request)
}
