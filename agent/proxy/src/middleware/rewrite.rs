//! Runs the middlewares that change the path. They work on the encoded path, so they never turn
//! `%2F` into a separator.

use crate::body::{Body, plain_page};
use http::{HeaderValue, Response, StatusCode, Uri, request::Parts};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::{
    borrow::Cow,
    ops::ControlFlow::{self, Break, Continue},
};
use swarm_routing::{WorkMeter, middleware::PathRewrite};

const REPLACED_PATH: &str = "x-replaced-path";
const INVALID_IN_PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`');

pub(super) struct RewrittenTarget {
    uri: Uri,
    record: Option<(&'static str, HeaderValue)>,
}

impl RewrittenTarget {
    pub(super) fn apply(self, head: &mut Parts, has_replaced_path: &mut bool) {
        head.uri = self.uri;

        if let Some((name, value)) = self.record {
            // The first value is the original path, even if a load balancer passes on a value of
            // its client.
            if name == REPLACED_PATH && !std::mem::replace(has_replaced_path, true) {
                head.headers.remove(name);
            }
            head.headers.append(name, value);
        }
    }
}

pub(super) fn rewrite_path(
    rewrite: &PathRewrite,
    uri: &Uri,
    meter: &WorkMeter,
) -> ControlFlow<Response<Body>, Option<RewrittenTarget>> {
    let Some(PathChange { path, record }) = plan_change(rewrite, uri.path(), meter) else {
        return Continue(None);
    };
    if !meter.charge(path.len()) {
        return Continue(None);
    }

    let slash = if path.starts_with('/') { "" } else { "/" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let new_uri = format!("{slash}{}{query}", encode(&path)).parse::<Uri>();

    // A rewrite can create a dot segment, which would lead the task out of the route's paths.
    let has_dot_segment = path.split('/').any(|segment| matches!(segment, "." | ".."));
    let record = record
        .map(|(name, value)| HeaderValue::try_from(value).map(|value| (name, value)))
        .transpose();
    let (Ok(new_uri), Ok(record), false) = (new_uri, record, has_dot_segment) else {
        return Break(plain_page(StatusCode::BAD_REQUEST, "The path is invalid."));
    };

    Continue(Some(RewrittenTarget { uri: new_uri, record }))
}

struct PathChange<'a> {
    path: Cow<'a, str>,
    /// The name and value of the header that tells the task about the change.
    record: Option<(&'static str, &'a str)>,
}

fn plan_change<'a>(
    rewrite: &'a PathRewrite,
    path: &'a str,
    meter: &WorkMeter,
) -> Option<PathChange<'a>> {
    let strip = |length: usize| PathChange {
        path: merge_slashes(&path[length..]),
        record: Some(("x-forwarded-prefix", &path[..length])),
    };
    let replace = |new_path| PathChange { path: new_path, record: Some((REPLACED_PATH, path)) };

    match rewrite {
        PathRewrite::AddPrefix(prefix) => {
            Some(PathChange { path: format!("{prefix}{path}").into(), record: None })
        }
        PathRewrite::StripPrefix(prefixes) => {
            let paid = prefixes.iter().take_while(|prefix| meter.charge(prefix.len()));
            paid.map(|prefix| encode(prefix))
                .find(|prefix| path.starts_with(&**prefix))
                .map(|prefix| strip(prefix.len()))
        }
        PathRewrite::StripPrefixRegex(patterns) => patterns
            .iter()
            .filter_map(|pattern| pattern.find(path, meter))
            .find(|found| found.start == 0 && !found.is_empty())
            .map(|found| strip(found.end)),
        PathRewrite::Replace(new_path) => Some(replace(new_path.into())),
        PathRewrite::ReplaceRegex { pattern, replacement } => {
            pattern.replace(path, replacement, meter).map(|new_path| replace(new_path.into()))
        }
    }
}

/// Only an earlier rewrite can have doubled a slash.
fn merge_slashes(path: &str) -> Cow<'_, str> {
    if !path.contains("//") {
        return path.into();
    }

    Cow::Owned(path.split_inclusive('/').filter(|segment| *segment != "/").collect())
}

fn encode(path: &str) -> Cow<'_, str> {
    utf8_percent_encode(path, INVALID_IN_PATH).into()
}
