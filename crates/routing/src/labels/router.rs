//! Reads the labels `traefik.http.routers.NAME.*`.

use super::{
    fields::{Fields, parse_number, parse_switch, split_list},
    load_balancer::PoolOptions,
};
use crate::{
    normalize::parse_host,
    route::RouteKind,
    rule::Rule,
    rule_parser::{parse_rule, salvage_hosts},
    spelling::similar_word,
};
use std::rc::Rc;

/// The usual names of Traefik's entry points for the ports 80 and 443, without `-` and `_`.
const HTTP_ENTRY_POINTS: &[&str] = &["web", "http", "insecure", "webinsecure", "unsecure", "webhttp"];
const HTTPS_ENTRY_POINTS: &[&str] = &["websecure", "https", "secure", "websecured", "webhttps", "webssl", "ssl", "tls"];

/// A router of Traefik or one route of `swarm.route`. It becomes one route for each of `kinds`.
pub(crate) struct Router<'a> {
    pub(crate) name: String,
    pub(crate) kinds: Vec<RouteKind>,
    pub(crate) rule: Rule,
    pub(crate) rule_text: String,
    pub(crate) priority: i64,
    pub(crate) has_explicit_priority: bool,
    /// False if the rule is a guess or is meant for another port. Such a router conflicts with no other.
    pub(crate) claims_requests: bool,
    pub(crate) tls_domains: Vec<String>,
    pub(crate) middlewares: Rc<[&'a str]>,
    pub(crate) target: Target<'a>,
    pub(crate) defect: Option<String>,
}

pub(crate) enum Target<'a> {
    /// A port of the service that has the labels.
    Port(u16, PoolOptions),
    /// The name in `traefik.http.services.NAME`. `None` stands for the only one in the same labels.
    LoadBalancer(Option<&'a str>),
}

/// Returns `None` for a router without a rule.
pub(super) fn read_router<'a>(name: &str, mut fields: Fields<'a, '_>) -> Option<Router<'a>> {
    let rule_field = fields.take("rule");
    let parsed_rule = rule_field.and_then(|field| parse_rule(field.value).map_err(|error| fields.reject(field, error)).ok());
    let explicit_priority = fields.optional("priority", parse_number::<i64>).filter(|priority| *priority != 0);
    let middlewares = fields.words("middlewares");
    let target = Target::LoadBalancer(fields.take("service").map(|field| field.value).filter(|name| !name.is_empty()));
    let has_tls_section = fields.has_section("tls");
    let has_tls = fields.optional("tls", parse_switch).unwrap_or(has_tls_section);
    let tls_domains = read_tls_domains(&mut fields);
    let kinds = read_entry_points(&mut fields, has_tls);
    fields.take("tls.certresolver");
    fields.take("rulesyntax");
    if let Some(field) = fields.take("tls.options").filter(|field| !matches!(field.value, "" | "default" | "default@file")) {
        fields.close(field, ", and the options may require client certificates");
    }
    fields.ignore(&["observability"], "");
    fields.close_on(&["parentrefs"], "");
    let defect = fields.finish();

    let text = rule_field?.value;
    // The hosts of an invalid rule are closed if it may guard a part of them. Otherwise such a router only replaces a 404.
    let is_last_resort = kinds.is_empty() || (parsed_rule.is_none() && middlewares.is_empty());
    Some(Router {
        name: name.to_owned(),
        priority: if is_last_resort { i64::MIN } else { explicit_priority.unwrap_or(default_priority(text)) },
        has_explicit_priority: explicit_priority.is_some(),
        claims_requests: parsed_rule.is_some() && !kinds.is_empty(),
        kinds: if kinds.is_empty() { vec![default_kind(has_tls)] } else { kinds },
        rule_text: parsed_rule.as_ref().and_then(Rule::host_and_path).unwrap_or_else(|| text.replace(char::is_control, " ")),
        rule: parsed_rule.unwrap_or_else(|| salvage_hosts(text)),
        tls_domains,
        middlewares: middlewares.into(),
        target,
        defect,
    })
}

pub(super) fn default_priority(rule: &str) -> i64 {
    i64::try_from(rule.len()).unwrap_or(i64::MAX)
}

fn default_kind(has_tls: bool) -> RouteKind {
    if has_tls { RouteKind::Https } else { RouteKind::Http }
}

fn read_tls_domains(fields: &mut Fields<'_, '_>) -> Vec<String> {
    let mut domains = Vec::new();
    for field in fields.take_section("tls.domains") {
        let key = field.key.to_ascii_lowercase();
        match split_list(field.value).map(parse_host).collect::<Option<Vec<_>>>() {
            _ if !key.ends_with("].main") && !key.ends_with("].sans") => {
                fields.reject(field, "expected domains[N].main or domains[N].sans")
            }
            Some(names) => domains.extend(names),
            None => fields.reject(field, "expected host names"),
        }
    }
    domains
}

/// Returns no kinds and closes the router if all its entry points are unknown, because they may be private ports.
fn read_entry_points(fields: &mut Fields<'_, '_>, has_tls: bool) -> Vec<RouteKind> {
    let Some(field) = fields.take("entrypoints").filter(|field| !field.value.is_empty()) else {
        return vec![default_kind(has_tls)];
    };
    let mut kinds = Vec::new();
    let mut unknown = Vec::new();
    for name in split_list(field.value) {
        let plain_name = name.to_ascii_lowercase().replace(['-', '_'], "");
        let is_numbered = name.ends_with(|last: char| last.is_ascii_digit());
        if HTTPS_ENTRY_POINTS.contains(&plain_name.as_str()) {
            // Traefik's static configuration usually turns TLS on for this entry point.
            kinds.push(RouteKind::Https);
        } else if HTTP_ENTRY_POINTS.contains(&plain_name.as_str()) {
            kinds.push(default_kind(has_tls));
        } else if let Some(similar) = similar_word(name, ["web", "websecure", "http", "https"]).filter(|_| !is_numbered) {
            fields.reject(field, format_args!("unknown entry point {name}; did you mean {similar}?"));
            kinds.push(default_kind(has_tls || HTTPS_ENTRY_POINTS.contains(&similar)));
        } else {
            unknown.push(name);
        }
    }
    let advice = format!(" for {}; the entry points are web (or http) and websecure (or https)", unknown.join(", "));
    if kinds.is_empty() {
        fields.close(field, &advice);
    } else if !unknown.is_empty() {
        fields.report.warn(format!("the label {} has no effect{advice}", field.label));
    }
    [RouteKind::Https, RouteKind::Http].into_iter().filter(|kind| kinds.contains(kind)).collect()
}
