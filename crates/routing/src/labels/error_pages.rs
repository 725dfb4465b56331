//! Reads the options of the middleware `errors`.

use super::fields::{Fields, parse_header_name, parse_header_value, parse_status, split_list};
use crate::{
    middleware::{ErrorPages, Middleware},
    route::UpstreamProtocol,
};
use std::ops::RangeInclusive;

pub(super) fn read_error_pages(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    let mut status_rewrites = Vec::new();
    for field in fields.take_section("statusrewrites") {
        let (_, entry) = field.descend();
        let rewrite =
            parse_status_range(entry.key).and_then(|range| Ok((range, parse_status(field.value)?)));
        match rewrite {
            Ok(rewrite) => status_rewrites.push(rewrite),
            Err(reason) => fields.reject(field, reason),
        }
    }

    vec![Middleware::ErrorPages(ErrorPages {
        statuses: fields.required_list("status", parse_status_range),
        status_rewrites,
        target: fields.optional("query", parse_target).unwrap_or_else(|| "/".to_owned()),
        request_headers: fields.optional("errorrequestheaders", |names| {
            split_list(names).map(parse_header_name).collect()
        }),
        service: fields.required("service", parse_header_value).unwrap_or_default(),
        backends: Vec::new(),
        protocol: UpstreamProtocol::Http,
        task_tls: None,
        passes_host: true,
    })]
}

fn parse_status_range(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a status code, or a range such as 500-599"),
    }
}

fn parse_target(value: &str) -> Result<String, &'static str> {
    let target = format!("/{}", value.strip_prefix('/').unwrap_or(value));
    target
        .parse::<http::Uri>()
        .map(|_| target)
        .map_err(|_| "expected a path such as /{status}.html")
}
