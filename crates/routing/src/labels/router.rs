//! Reads the labels `traefik.http.routers.NAME.*`.

use super::{
    entry_points::{default_kind, find_implied_kind, read_entry_points},
    fields::{Fields, parse_number, parse_switch, split_list},
    load_balancer::PoolOptions,
};
use crate::{
    normalize::parse_host,
    route::RouteKind,
    rule::Rule,
    rule_parser::{parse_rule, salvage_hosts},
};
use std::rc::Rc;
use swarm_types::EntryPoints;

/// A router of Traefik or one route of `swarm.route`. It becomes one route for each of `kinds`.
pub(crate) struct Router<'a> {
    pub(crate) name: String,
    pub(crate) kinds: Vec<RouteKind>,
    /// The one of `kinds` that only the proxy's settings ask for. Its route yields to one that
    /// labels ask for.
    pub(crate) implied_kind: Option<RouteKind>,
    pub(crate) names_entry_point: bool,
    pub(crate) rule: Rule,
    pub(crate) rule_text: String,
    pub(crate) priority: i64,
    pub(crate) has_explicit_priority: bool,
    /// False if the rule is a guess or is meant for another port. Such a router conflicts with no
    /// other.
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
pub(super) fn read_router<'a>(
    name: &str,
    mut fields: Fields<'a, '_>,
    entry_points: &EntryPoints,
) -> Option<Router<'a>> {
    let rule_field = fields.take("rule");
    let parsed_rule = rule_field.and_then(|field| {
        parse_rule(field.value).map_err(|error| fields.reject(field, error)).ok()
    });
    let explicit_priority =
        fields.optional("priority", parse_number::<i64>).filter(|priority| *priority != 0);
    let middlewares = fields.words("middlewares");
    let target = Target::LoadBalancer(
        fields.take("service").map(|field| field.value).filter(|name| !name.is_empty()),
    );

    let has_tls_section = fields.has_section("tls");
    let has_tls = fields.optional("tls", parse_switch).unwrap_or(has_tls_section);
    let tls_domains = read_tls_domains(&mut fields);

    let named = fields.take("entrypoints").filter(|field| !field.value.is_empty());
    let mut kinds = read_entry_points(&mut fields, named, has_tls, entry_points);
    let implied_kind = find_implied_kind(&kinds, named.is_some(), entry_points);
    kinds.extend(implied_kind);

    fields.take("tls.certresolver");
    fields.take("rulesyntax");
    if let Some(field) = fields.take("tls.options")
        && !matches!(field.value, "" | "default" | "default@file")
        && !entry_points.tls_options.contains(&field.value.to_ascii_lowercase())
    {
        fields.close(
            field,
            ", and the options may require client certificates; `swarm route import` reads them \
             from Traefik's file",
        );
    }
    fields.ignore(&["observability"], "");
    fields.close_on(&["parentrefs"], "");
    let defect = fields.finish();

    let text = rule_field?.value;
    // The hosts of an invalid rule are closed if it may guard a part of them. Otherwise such a
    // router only replaces a 404.
    let is_last_resort = kinds.is_empty() || (parsed_rule.is_none() && middlewares.is_empty());

    Some(Router {
        name: name.to_owned(),
        priority: if is_last_resort {
            i64::MIN
        } else {
            explicit_priority.unwrap_or(default_priority(text))
        },
        has_explicit_priority: explicit_priority.is_some(),
        claims_requests: parsed_rule.is_some() && !kinds.is_empty(),
        kinds: if kinds.is_empty() { vec![default_kind(has_tls)] } else { kinds },
        implied_kind,
        names_entry_point: named.is_some(),
        rule_text: parsed_rule
            .as_ref()
            .and_then(Rule::host_and_path)
            .unwrap_or_else(|| text.replace(char::is_control, " ")),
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

fn read_tls_domains(fields: &mut Fields<'_, '_>) -> Vec<String> {
    let mut domains = Vec::new();
    for field in fields.take_section("tls.domains") {
        let key = field.key.to_ascii_lowercase();
        if !key.ends_with("].main") && !key.ends_with("].sans") {
            fields.reject(field, "expected domains[N].main or domains[N].sans");
            continue;
        }

        match split_list(field.value).map(parse_host).collect::<Option<Vec<_>>>() {
            Some(names) => domains.extend(names),
            None => fields.reject(field, "expected host names"),
        }
    }

    domains
}
