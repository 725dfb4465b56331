//! Finds the requests that Traefik refuses, and that the proxy would pass to a service.
//!
//! Example: a file has a router for `www.example.com/admin` with a password, and the labels of a
//! service have one for the whole host. The import leaves out the first, so `/admin` would be open.
//!
//! An entry may be harmless, because no rule is compared beyond its hosts. The operator decides.

use super::{options::Options, sources::TraefikConfig};
use regex_lite::Regex;
use std::collections::BTreeSet;
use swarm_routing::{RouteKind, find_entry_point, is_traefik_image, may_share_host};
use swarm_types::{HttpsRedirect, Labels, ProxySpec, ServiceSpec};

const PROVIDERS: [&str; 2] = ["providers.docker", "providers.swarm"];
/// The kinds of middlewares that refuse no request. An unknown kind may be a guard.
const OPEN_KINDS: [&str; 4] = ["compress", "headers", "redirectregex", "redirectscheme"];
const ALLOW_LIST_KINDS: [&str; 2] = ["ipallowlist", "ipwhitelist"];

pub(super) const REDIRECT_REMEDY: &str = "run `swarm update --proxy-redirect permanent` first";

/// The routers for which Traefik's entry points accept HTTPS.
#[derive(Clone, Copy, Default)]
pub(super) enum HttpsRouters {
    /// The entry point has TLS, or the input has no entry points.
    #[default]
    All,
    /// Only those with a label `tls`.
    WithTls,
    /// No entry point serves HTTPS.
    None,
}

/// A service that the proxy serves by Traefik's labels.
struct RoutedService<'a> {
    spec: &'a ServiceSpec,
    /// Without `traefik.` at the start of the keys.
    options: Options,
    rules: Vec<String>,
}

impl<'a> RoutedService<'a> {
    fn of(spec: &'a ServiceSpec) -> Option<Self> {
        let options = read_labels(spec);

        // `noop@internal` and `api@internal` pass no request to a task.
        let routers = options.clone().take_children("http.routers").into_iter();
        let rules = routers
            .filter(|(_, router)| !router.get("service").ends_with("@internal"))
            .filter_map(|(_, mut router)| router.take("rule"));
        let rules = Vec::from_iter(rules);

        // Traefik's own service is removed in the move.
        let is_served = !runs_traefik(spec) && !is_off(&options, "enable") && !rules.is_empty();
        is_served.then_some(Self { spec, options, rules })
    }
}

fn read_labels(spec: &ServiceSpec) -> Options {
    let labels = spec.labels.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.clone()));
    Options(labels.collect()).take_section("traefik")
}

fn runs_traefik(spec: &ServiceSpec) -> bool {
    let container = spec.task_template.container_spec.as_ref();
    container.is_some_and(|container| is_traefik_image(&container.image))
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

    // The arguments may lack the stack file, so the running service counts too.
    let running = specs.iter().filter(|spec| runs_traefik(spec)).map(read_labels);
    let of_traefik = running.chain([config.container.labels.clone()]).map(|own| ("swarm", own));
    let of_files = config.dynamic_files.iter().map(|file| ("file", file.clone()));

    let mut lost_routers = BTreeSet::new();
    for (provider, options) in of_files.chain(of_traefik) {
        lost_routers.extend(list_lost_routers(provider, options, imported, &services));
    }

    let mut exposures = Vec::from_iter(lost_routers);
    exposures.extend(services.iter().filter_map(|service| describe_hidden(config, service)));
    exposures.extend(describe_allow_lists(stored, imported, &services));
    exposures.extend(describe_unguarded_port(imported));
    exposures.extend(list_new_https(config.https_routers, imported, &services));
    exposures
}

/// Covers the routers in `options`, which the import leaves out. Any of them keeps its requests
/// from the services, also without a guard.
fn list_lost_routers(
    provider: &str,
    mut options: Options,
    imported: &ProxySpec,
    services: &[RoutedService<'_>],
) -> Vec<String> {
    let mut routers = options.take_children("http.routers");
    // The rule for all names belongs to a port of its own, such as that of a database.
    let of_tcp = options.take_children("tcp.routers").into_iter();
    routers.extend(of_tcp.filter(|(_, router)| !router.get("rule").contains("`*`")));

    let mut exposures = Vec::new();
    for (name, mut router) in routers {
        let rule = router.get("rule").replace("HostSNI", "Host");
        let middlewares = router.take_list("middlewares");

        // On HTTPS, `redirectScheme` passes the request on to the router's own service.
        let is_only_on_http = names_only_http(&router, imported);

        // Without the redirect, an open router for HTTP would bypass the guards of HTTPS.
        let only_redirects = is_only_on_http
            && !middlewares.is_empty()
            && has_only_kinds(&middlewares, provider, imported, &["redirectscheme"]);
        let remedy = match (only_redirects, imported.entry_points().redirect) {
            (true, HttpsRedirect::Off) => REDIRECT_REMEDY,
            (true, HttpsRedirect::Permanent | HttpsRedirect::Temporary) => continue,
            (false, _) => "move it with its guards to the labels of a service that stays",
        };

        let successors = services
            .iter()
            .filter(|service| service.rules.iter().any(|own| may_share_host(own, &rule)))
            .map(|service| service.spec.name.as_str());
        let successors = Vec::from_iter(successors).join(", ");

        if !successors.is_empty() {
            exposures.push(format!(
                "the requests of the router {name}@{provider} may reach {successors} instead; \
                 {remedy}"
            ));
        }
    }

    exposures
}

fn names_only_http(router: &Options, imported: &ProxySpec) -> bool {
    let names = router.clone().take_list("entrypoints");
    let is_http =
        |name: &String| find_entry_point(name, imported.entry_points()) == Some(RouteKind::Http);

    !names.is_empty() && names.iter().all(is_http)
}

/// Lists the routers that only the proxy would serve over HTTPS, if another router has middlewares
/// for their host. That one may stay on HTTP.
fn list_new_https(
    https_routers: HttpsRouters,
    imported: &ProxySpec,
    services: &[RoutedService<'_>],
) -> Vec<String> {
    let mut routers = Vec::new();
    for service in services {
        routers.extend(service.options.clone().take_children("http.routers"));
    }

    let mut exposures = Vec::new();
    for (name, router) in &routers {
        let has_https = match https_routers {
            HttpsRouters::All => true,
            HttpsRouters::WithTls => router.is_on("tls"),
            HttpsRouters::None => false,
        };
        if has_https || names_only_http(router, imported) {
            continue;
        }

        let guarded = routers.iter().find(|(other_name, other)| {
            other_name != name
                && other.is_on("middlewares")
                && may_share_host(router.get("rule"), other.get("rule"))
        });
        if let Some((guarded, _)) = guarded {
            exposures.push(format!(
                "the router {name} would also serve HTTPS, perhaps without the middlewares of \
                 {guarded}; give both the same entry points and add --force, or limit {name} to \
                 that for HTTP"
            ));
        }
    }

    exposures
}

/// `provider` is that of a middleware whose name has none. Another service may define one, so a
/// middleware without an imported definition has none of the `kinds`.
fn has_only_kinds(
    middlewares: &[String],
    provider: &str,
    imported: &ProxySpec,
    kinds: &[&str],
) -> bool {
    let definitions = list_definitions(imported);

    middlewares.iter().all(|reference| {
        let reference = reference.to_ascii_lowercase().replace("@docker", "@swarm");
        let name =
            if reference.contains('@') { reference } else { format!("{reference}@{provider}") };

        let own_kinds = definitions.list_children(&name);
        !own_kinds.is_empty() && own_kinds.iter().all(|kind| kinds.contains(&kind.as_str()))
    })
}

fn list_definitions(proxy: &ProxySpec) -> Options {
    Options(proxy.middlewares.clone().unwrap_or_default())
}

/// The proxy may serve a router on a port on which Traefik only redirects, or does not listen.
fn describe_unguarded_port(imported: &ProxySpec) -> Option<String> {
    let entry_points = imported.entry_points();
    let lacks_guard = |own: &[String], other: &[String]| {
        let lacking = Vec::from_iter(other.iter().filter(|name| !own.contains(name)).cloned());
        !has_only_kinds(&lacking, "file", imported, &OPEN_KINDS)
    };
    let (http, https) = (&entry_points.http.middlewares, &entry_points.https.middlewares);

    if entry_points.redirect == HttpsRedirect::Off && lacks_guard(http, https) {
        Some(format!(
            "HTTP may serve the sites without the guards of the entry point for HTTPS; \
             {REDIRECT_REMEDY}"
        ))
    } else if lacks_guard(https, http) {
        let message = "HTTPS may serve the sites without the guards of the entry point for HTTP; \
                       give them to both entry points";
        Some(message.to_owned())
    } else {
        None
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
        "the service {} would be served, although {reason}; if it must stay hidden, give it \
         traefik.enable=false",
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

    let by_rule = services
        .iter()
        .filter(|service| service.rules.iter().any(|rule| rule.contains("ClientIP")))
        .map(|service| format!("ClientIP of {}", service.spec.name));
    let allow_lists = definitions
        .into_iter()
        .filter(|(_, options)| ALLOW_LIST_KINDS.iter().any(|kind| options.is_on(kind)))
        .map(|(name, _)| name);
    let names = Vec::from_iter(BTreeSet::from_iter(allow_lists.chain(by_rule))).join(", ");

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
