//! Runs the middlewares that change the path. They work on the encoded path, so they never turn `%2F` into a separator.

use crate::body::{Body, plain_page};
use http::{HeaderValue, Response, StatusCode, request::Parts};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::{
    borrow::Cow,
    ops::ControlFlow::{self, Break, Continue},
};
use swarm_routing::middleware::PathRewrite;

/// Each replacement searches the rest of the text and may lengthen it. Further matches stay unchanged.
pub(super) const REPLACEMENTS_MAX: usize = 32;

const REPLACED_PATH: &str = "x-replaced-path";
const INVALID_IN_PATH: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`');

pub(super) fn rewrite_path(rewrite: &PathRewrite, head: &mut Parts) -> ControlFlow<Response<Body>> {
    let uri = head.uri.clone();
    let Some(PathChange { path, record }) = plan_change(rewrite, uri.path()) else { return Continue(()) };
    let slash = if path.starts_with('/') { "" } else { "/" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // A rewrite can create a dot segment, which would lead the task out of the route's paths.
    let has_dot_segment = path.split('/').any(|segment| matches!(segment, "." | ".."));
    let record = record.map(|(name, value)| HeaderValue::try_from(value).map(|value| (name, value))).transpose();
    let (Ok(new_uri), Ok(record), false) = (format!("{slash}{}{query}", encode(&path)).parse(), record, has_dot_segment) else {
        return Break(plain_page(StatusCode::BAD_REQUEST, "The path is invalid."));
    };
    head.uri = new_uri;
    if let Some((name, value)) = record {
        if name == REPLACED_PATH {
            head.headers.remove(name);
        }
        head.headers.append(name, value);
    }
    Continue(())
}

struct PathChange<'a> {
    path: Cow<'a, str>,
    /// The name and value of the header that tells the task about the change.
    record: Option<(&'static str, &'a str)>,
}

fn plan_change<'a>(rewrite: &'a PathRewrite, path: &'a str) -> Option<PathChange<'a>> {
    let strip = |length: usize| PathChange { path: path[length..].into(), record: Some(("x-forwarded-prefix", &path[..length])) };
    let replace = |new_path| PathChange { path: new_path, record: Some((REPLACED_PATH, path)) };
    match rewrite {
        PathRewrite::AddPrefix(prefix) => Some(PathChange { path: format!("{prefix}{path}").into(), record: None }),
        PathRewrite::StripPrefix(prefixes) => {
            prefixes.iter().map(|prefix| encode(prefix)).find(|prefix| path.starts_with(&**prefix)).map(|prefix| strip(prefix.len()))
        }
        PathRewrite::StripPrefixRegex(patterns) => patterns
            .iter()
            .filter_map(|pattern| pattern.find(path))
            .find(|found| found.start() == 0 && !found.is_empty())
            .map(|found| strip(found.end())),
        PathRewrite::Replace(new_path) => Some(replace(new_path.into())),
        PathRewrite::ReplaceRegex { pattern, replacement } => {
            pattern.is_match(path).then(|| replace(pattern.replacen(path, REPLACEMENTS_MAX, replacement)))
        }
    }
}

fn encode(path: &str) -> Cow<'_, str> {
    utf8_percent_encode(path, INVALID_IN_PATH).into()
}
