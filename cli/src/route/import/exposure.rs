//! Finds the requests that Traefik refuses, and that the proxy would pass to a service.
//!
//! Example: a file has a router for `www.example.com/admin` with a password, and the labels of a
//! service have one for the whole host. The import leaves out the first, so `/admin` would be open.
//!
//! An entry may be harmless, because no rule is compared beyond its hosts. The operator decides.

use super::{options::Options, sources::TraefikConfig};
use regex_lite::Regex;
use std::collections::BTreeSet;
use swarm_routing::{is_traefik_image, list_exact_hosts};
use swarm_types::{Labels, ProxySpec, ServiceSpec};

const PROVIDERS: [&str; 2] = ["providers.docker", "providers.swarm"];
/// The kinds of middlewares that refuse no request. An unknown kind may be a guard.
const OPEN_KINDS: [&str; 4] = ["compress", "headers", "redirectregex", "redirectscheme"];
const ALLOW_LIST_KINDS: [&str; 2] = ["ipallowlist", "ipwhitelist"];

/// A service that the proxy serves by Traefik's labels.
struct RoutedService<'a> {
    spec: &'a ServiceSpec,
    /// Without `traefik.` at the start of the keys.
    options: Options,
    rules: Vec<String>,
}

impl<'a> RoutedService<'a> {
    fn of(spec: &'a ServiceSpec) -> Option<Self> {
        let labels =
            spec.labels.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.clone()));
        let options = Options(labels.collect()).take_section("traefik");

        let routers = options.clone().take_children("http.routers");
        let rules = routers.into_iter().filter_map(|(_, mut router)| router.take("rule"));
        let rules = Vec::from_iter(rules);

        // Traefik's own service is removed in the move.
        let container = spec.task_template.container_spec.as_ref();
        let is_traefik = container.is_some_and(|container| is_traefik_image(&container.image));
        let is_served = !is_traefik && !is_off(&options, "enable") && !rules.is_empty();

        is_served.then_some(Self { spec, options, rules })
    }
}

/// `config` must still have its routers and its providers. `imported` is the result of the import,
/// and `stored` what it replaces.
pub(super) fn list_exposures(
    config: &TraefikConfig,
    stored: &ProxySpec,
    imported: &ProxySpec,
    specs: &[ServiceSpec],
) -> Vec<String> {
    let services = Vec::from_iter(specs.iter().filter_map(RoutedService::of));

    let mut exposures = list_lost_guards(config, imported, &services);
    exposures.extend(services.iter().filter_map(|service| describe_hidden(config, service)));
    exposures.extend(describe_allow_lists(stored, imported, &services));
    exposures
}

/// Covers the routers of the files and of Traefik's own service, which the import leaves out.
fn list_lost_guards(
    config: &TraefikConfig,
    imported: &ProxySpec,
    services: &[RoutedService<'_>],
) -> Vec<String> {
    let files = config.dynamic_files.iter().map(|file| ("file", file));
    let mut exposures = Vec::new();

    for (provider, options) in files.chain([("swarm", &config.container.labels)]) {
        for (name, mut router) in options.clone().take_children("http.routers") {
            if !may_refuse(&mut router, provider, imported) {
                continue;
            }

            let rule = router.get("rule");
            let successors = services
                .iter()
                .filter(|service| service.rules.iter().any(|own| may_share_host(own, rule)))
                .map(|service| service.spec.name.as_str());
            let successors = Vec::from_iter(successors).join(", ");

            if !successors.is_empty() {
                exposures.push(format!(
                    "the requests of the router {name}@{provider} may reach {successors} without \
                     its guards; move it to the labels of a service that stays"
                ));
            }
        }
    }

    exposures
}

/// `provider` is that of a middleware whose name has none.
fn may_refuse(router: &mut Options, provider: &str, imported: &ProxySpec) -> bool {
    let middlewares = router.take_list("middlewares");
    if middlewares.is_empty() {
        // This service answers each request with 418.
        return router.get("service") == "noop@internal";
    }

    middlewares.iter().any(|reference| {
        let reference = reference.to_ascii_lowercase().replace("@docker", "@swarm");
        let name =
            if reference.contains('@') { reference } else { format!("{reference}@{provider}") };

        // Another service may define it, so one without a definition counts as a guard.
        let kinds = list_definitions(imported).list_children(&name);
        kinds.is_empty() || kinds.iter().any(|kind| !OPEN_KINDS.contains(&kind.as_str()))
    })
}

fn list_definitions(proxy: &ProxySpec) -> Options {
    Options(proxy.middlewares.clone().unwrap_or_default())
}

fn may_share_host(one_rule: &str, other_rule: &str) -> bool {
    match (list_exact_hosts(one_rule), list_exact_hosts(other_rule)) {
        (Some(one), Some(other)) => one.iter().any(|host| other.contains(host)),
        _ => true,
    }
}

/// The proxy serves each router with a rule, and has neither setting that hides one.
fn describe_hidden(config: &TraefikConfig, service: &RoutedService<'_>) -> Option<String> {
    let options = &config.static_options;
    let reason = PROVIDERS.iter().find_map(|provider| {
        let needs_label = is_off(options, &format!("{provider}.exposedbydefault"));
        let constraints = options.get(&format!("{provider}.constraints"));

        if needs_label && !service.options.is_on("enable") {
            Some("it lacks traefik.enable=true")
        } else if !constraints.is_empty() && !has_demanded_label(constraints, &service.spec.labels)
        {
            Some("Traefik's constraints may hide it")
        } else {
            None
        }
    })?;

    Some(format!(
        "the service {} would be served, although {reason}; traefik.enable=false hides it",
        service.spec.name
    ))
}

/// Understands only the usual constraint, ``Label(`KEY`, `VALUE`)``. Any other gives `false`.
fn has_demanded_label(constraints: &str, labels: &Labels) -> bool {
    let call = Regex::new(r#"^\s*Label\(\s*[`"]([^`"]*)[`"]\s*,\s*[`"]([^`"]*)[`"]\s*\)\s*$"#)
        .expect("the expression is valid");

    call.captures(constraints)
        .is_some_and(|groups| labels.get(&groups[1]).is_some_and(|value| *value == groups[2]))
}

/// Traefik's allow lists check the address of the peer, even if that is a trusted proxy.
fn describe_allow_lists(
    stored: &ProxySpec,
    imported: &ProxySpec,
    services: &[RoutedService<'_>],
) -> Option<String> {
    if imported.trusted_proxies == stored.trusted_proxies {
        return None;
    }

    let mut definitions = list_definitions(imported).take_children("");
    for service in services {
        definitions.extend(service.options.clone().take_children("http.middlewares"));
    }

    let allow_lists = definitions
        .into_iter()
        .filter(|(_, options)| ALLOW_LIST_KINDS.iter().any(|kind| options.is_on(kind)))
        .map(|(name, _)| name);
    let names = Vec::from_iter(BTreeSet::from_iter(allow_lists)).join(", ");

    (!names.is_empty()).then(|| {
        format!(
            "the allow lists {names} would check the address that a sender in trustedIPs puts into \
             X-Forwarded-For, and no longer its own; keep only load balancers in trustedIPs"
        )
    })
}

/// A missing switch is not off.
fn is_off(options: &Options, key: &str) -> bool {
    options.0.contains_key(key) && !options.is_on(key)
}
