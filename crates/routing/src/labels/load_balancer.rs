//! Reads the labels `traefik.http.services.NAME.*`. This crate calls Traefik's service a load
//! balancer.

use super::fields::{Fields, parse_bool, parse_number, parse_port, parse_switch};
use super::transport::Transports;
use crate::route::{StickyCookie, TaskTls, UpstreamProtocol};
use std::sync::Arc;

pub(crate) struct LoadBalancer {
    pub(crate) port: u16,
    pub(crate) options: PoolOptions,
}

/// Load balancers with equal names and equal options pool their tasks.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PoolOptions {
    pub(crate) protocol: UpstreamProtocol,
    pub(crate) task_tls: Option<Arc<TaskTls>>,
    pub(crate) passes_host: bool,
    pub(crate) sticky_cookie: Option<StickyCookie>,
}

impl Default for PoolOptions {
    fn default() -> Self {
        Self {
            protocol: UpstreamProtocol::Http,
            task_tls: None,
            passes_host: true,
            sticky_cookie: None,
        }
    }
}

/// The error is the reason why the routes to the load balancer are closed.
pub(super) fn read_load_balancer(
    name: &str,
    transports: &Transports,
    mut fields: Fields<'_, '_>,
) -> Result<LoadBalancer, String> {
    fields.close_on(
        &[
            "weighted",
            "mirroring",
            "failover",
            "highestrandomweight",
            "middlewares",
            "loadbalancer.server.url",
        ],
        "",
    );
    fields.ignore(
        &["loadbalancer.healthcheck", "loadbalancer.passivehealthcheck"],
        "; the proxy follows the health check of the service",
    );
    fields.ignore(
        &[
            "loadbalancer.strategy",
            "loadbalancer.server.weight",
            "loadbalancer.server.preservepath",
        ],
        "",
    );
    // The proxy sends each part of a response at once.
    fields.take("loadbalancer.responseforwarding.flushinterval");

    let mut options = PoolOptions {
        passes_host: fields.optional("loadbalancer.passhostheader", parse_bool).unwrap_or(true),
        sticky_cookie: read_sticky_cookie(name, &mut fields),
        ..PoolOptions::default()
    };

    let scheme = fields.take("loadbalancer.server.scheme");
    if scheme.is_some_and(|field| field.value.eq_ignore_ascii_case("https")) {
        options.task_tls = read_task_tls(name, transports, &mut fields);
    } else if let Some(field) = scheme {
        match parse_protocol(field.value) {
            Ok(protocol) => options.protocol = protocol,
            Err(_) => fields.reject(field, "expected http, https or h2c"),
        }
    }
    fields.ignore(&["loadbalancer.serverstransport"], "; it applies only to the scheme https");

    let port = fields.required("loadbalancer.server.port", parse_port).unwrap_or_default();
    match fields.finish() {
        Some(defect) => Err(defect),
        None => Ok(LoadBalancer { port, options }),
    }
}

fn read_task_tls(
    name: &str,
    transports: &Transports,
    fields: &mut Fields<'_, '_>,
) -> Option<Arc<TaskTls>> {
    let reference = fields.take("loadbalancer.serverstransport").map(|field| field.value);
    let tls = transports.resolve(reference).map_err(|reason| fields.close_because(reason)).ok()?;

    if *tls == TaskTls::default() {
        fields.report.warn(format!(
            "the tasks of traefik.http.services.{name} need certificates for their addresses \
             that the nodes trust; otherwise add the labels \
             traefik.http.serverstransports.default.servername and .rootcas, or \
             .insecureskipverify=true"
        ));
    }
    Some(tls)
}

pub(super) fn parse_protocol(value: &str) -> Result<UpstreamProtocol, &'static str> {
    match value.to_ascii_lowercase().as_str() {
        "http" => Ok(UpstreamProtocol::Http),
        "h2c" => Ok(UpstreamProtocol::H2c),
        _ => Err("expected http or h2c"),
    }
}

/// Two pools on one host need different cookies. A hash (FNV-1a) keeps the name of the pool out of
/// responses.
pub(super) fn default_cookie_name(pool: &str) -> String {
    let hash = pool
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("_{hash:08x}")
}

fn read_sticky_cookie(pool: &str, fields: &mut Fields<'_, '_>) -> Option<StickyCookie> {
    let has_section = fields.has_section("loadbalancer.sticky");
    let switches = ["loadbalancer.sticky", "loadbalancer.sticky.cookie"]
        .map(|key| fields.optional(key, parse_switch));
    let name = fields.optional("loadbalancer.sticky.cookie.name", parse_cookie_text);

    let path = fields.optional("loadbalancer.sticky.cookie.path", parse_cookie_text).unwrap_or("/");
    let mut attributes = format!("; Path={path}");
    if let Some(domain) = fields.optional("loadbalancer.sticky.cookie.domain", parse_cookie_text) {
        attributes += &format!("; Domain={domain}");
    }
    if let Some(age) = fields.optional("loadbalancer.sticky.cookie.maxage", parse_number::<i64>)
        && age != 0
    {
        attributes += &format!("; Max-Age={}", age.max(0));
    }
    if fields.flag("loadbalancer.sticky.cookie.httponly") {
        attributes += "; HttpOnly";
    }
    if fields.flag("loadbalancer.sticky.cookie.secure") {
        attributes += "; Secure";
    }
    if let Some(policy) = fields.optional("loadbalancer.sticky.cookie.samesite", parse_same_site) {
        attributes += &format!("; SameSite={policy}");
    }

    // This comes after all reads, because an unread label is an error.
    if !has_section || switches.contains(&Some(false)) {
        return None;
    }

    let name = name.map_or_else(|| default_cookie_name(pool), str::to_owned);
    Some(StickyCookie { name, attributes })
}

fn parse_cookie_text(value: &str) -> Result<&str, &'static str> {
    let is_valid = !value.is_empty()
        && value.bytes().all(|byte| byte.is_ascii_graphic() && !b";=,\"".contains(&byte));
    if is_valid {
        Ok(value)
    } else {
        Err("expected a text without spaces, quotes, commas, semicolons and equals signs")
    }
}

fn parse_same_site(value: &str) -> Result<&'static str, &'static str> {
    ["None", "Lax", "Strict"]
        .into_iter()
        .find(|policy| policy.eq_ignore_ascii_case(value))
        .ok_or("expected none, lax or strict")
}
