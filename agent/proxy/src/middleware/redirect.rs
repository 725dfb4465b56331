//! Runs the middlewares `redirectscheme` and `redirectregex`.

use super::headers::{header_text, path_and_query};
use crate::body::{Body, plain_page};
use http::{
    Method, Response, StatusCode,
    header::{HOST, LOCATION},
    request::Parts,
};
use std::ops::ControlFlow::{self, Break, Continue};
use swarm_routing::{
    Pattern, WorkMeter,
    middleware::{RedirectPort, RedirectScheme},
};

pub(super) fn redirect_to_scheme(
    settings: &RedirectScheme,
    is_https: bool,
    head: &Parts,
) -> ControlFlow<Response<Body>> {
    let (host, port) = split_authority(head);
    let port = port.unwrap_or(default_port(is_https));

    let target_port = match settings.port {
        RedirectPort::Fixed(fixed) => fixed,
        RedirectPort::Proxy { .. } if is_https => port,
        RedirectPort::Proxy { http, https } if port == http => https,
        RedirectPort::Proxy { .. } => default_port(true),
    };
    if is_https == settings.to_https && port == target_port {
        return Continue(());
    }

    let explicit_port =
        if target_port == default_port(settings.to_https) { None } else { Some(target_port) };
    let target = format_url(settings.to_https, host, explicit_port, head);
    Break(redirect(head, &target, settings.is_permanent))
}

pub(super) fn redirect_by_pattern(
    pattern: &Pattern,
    replacement: &str,
    is_permanent: bool,
    is_https: bool,
    head: &Parts,
    meter: &WorkMeter,
) -> ControlFlow<Response<Body>> {
    let url = format_request_url(is_https, head);
    match pattern.replace(&url, replacement, meter) {
        Some(target) if target != url => Break(redirect(head, &target, is_permanent)),
        _ => Continue(()),
    }
}

pub(super) fn format_request_url(is_https: bool, head: &Parts) -> String {
    let (host, port) = split_authority(head);
    format_url(is_https, host, port, head)
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

/// An IPv6 address keeps its brackets.
fn split_authority(head: &Parts) -> (&str, Option<u16>) {
    let authority = header_text(&head.headers, HOST);
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ => (authority, None),
    }
}

fn format_url(is_https: bool, host: &str, port: Option<u16>, head: &Parts) -> String {
    let scheme = if is_https { "https" } else { "http" };
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    format!("{scheme}://{host}{port}{}", path_and_query(head))
}

fn redirect(head: &Parts, target: &str, is_permanent: bool) -> Response<Body> {
    let Ok(location) = target.parse() else {
        return plain_page(StatusCode::BAD_REQUEST, "The URL is invalid.");
    };

    let status = match (is_permanent, head.method == Method::GET) {
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (true, false) => StatusCode::PERMANENT_REDIRECT,
        (false, true) => StatusCode::FOUND,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
    };

    let mut response = plain_page(status, "This page has another address.");
    response.headers_mut().insert(LOCATION, location);
    response
}
