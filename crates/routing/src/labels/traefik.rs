//! Sorts the `traefik.*` labels of a service into routers, load balancers and middlewares.

use super::{
    fields::{Field, Fields, group_fields, parse_bool},
    load_balancer::{LoadBalancer, read_load_balancer},
    middlewares::{MiddlewareDefinition, read_middleware},
    report::Report,
    router::{Router, Target, read_router},
    transport::{Transports, read_transport},
};
use crate::middleware::Middleware;
use crate::spelling::{similar_word, suggestion};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{Labels, ProxySpec, ServiceId};

const PREFIX: &str = "traefik.";
/// The parts of a name that only labels of Traefik 1 have.
const TRAEFIK_1_PARTS: &[&str] = &["frontend", "backend", "port", "protocol", "weight", "domain"];
/// Each check compares a name with all routers. Further routers without a rule cause only a
/// warning.
const SPELL_CHECKS_MAX: usize = 16;

/// The names of the objects are in lower case.
#[derive(Default)]
pub(crate) struct Definitions<'a> {
    pub(crate) routers: Vec<Router<'a>>,
    pub(crate) load_balancers: BTreeMap<String, Result<LoadBalancer, String>>,
    pub(crate) middlewares: BTreeMap<String, MiddlewareDefinition<'a>>,
}

impl Definitions<'_> {
    /// Returns the references to load balancers in the `errors` middlewares.
    pub(crate) fn error_page_services(&self) -> impl Iterator<Item = &str> {
        self.middlewares.values().filter_map(|definition| {
            let MiddlewareDefinition::Steps(steps) = definition else { return None };
            if let [Middleware::ErrorPages(pages)] = steps.as_slice() {
                Some(pages.service.as_str())
            } else {
                None
            }
        })
    }

    /// Counts the ports of the service's own tasks.
    pub(crate) fn count_ports(&self) -> usize {
        let direct = self.routers.iter().filter_map(|router| {
            if let Target::Port(port, _) = router.target { Some(port) } else { None }
        });
        let balanced =
            self.load_balancers.values().flatten().map(|load_balancer| load_balancer.port);
        BTreeSet::from_iter(direct.chain(balanced)).len()
    }
}

pub(crate) fn is_traefik_label(name: &str) -> bool {
    name.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

pub(crate) fn read_traefik_labels<'a>(
    labels: &'a Labels,
    proxy: &ProxySpec,
    report: &mut Report,
) -> Definitions<'a> {
    let mut definitions = Definitions::default();
    let is_disabled = labels.iter().any(|(name, value)| {
        name.eq_ignore_ascii_case("traefik.enable") && parse_bool(value.trim()) == Ok(false)
    });
    if is_disabled {
        return definitions;
    }

    let mut groups = LabelGroups::default();
    for (label, value) in labels {
        let (root, field) = Field { label, key: label, value: value.trim() }.descend();
        if is_traefik_label(label) {
            groups.insert(field, report);
        } else if field.key.starts_with("http.") && similar_word(root, ["traefik"]).is_some() {
            report.warn(format!(
                "the label {label} has no effect; did you mean {PREFIX}{}?",
                field.key
            ));
        }
    }
    for (reason, names) in groups.ineffective {
        report.warn(format!("these labels have no effect, because {reason}: {}", names.join(", ")));
    }

    definitions.routers = read_routers(groups.routers, proxy, report);
    let transports = Transports::read(groups.transports, proxy, report);
    for (name, fields) in groups.load_balancers {
        let load_balancer = read_load_balancer(&name, &transports, Fields::new(fields, report));
        definitions.load_balancers.insert(name, load_balancer);
    }
    for (name, fields) in groups.middlewares {
        let middleware = read_middleware(&name, &fields, proxy, report);
        definitions.middlewares.insert(name, middleware);
    }

    definitions
}

/// Reads the middlewares in the settings. Their names include the provider.
pub(crate) fn read_proxy_middlewares<'a>(
    proxy: &'a ProxySpec,
    report: &mut Report,
) -> BTreeMap<String, MiddlewareDefinition<'a>> {
    group_fields(proxy.middlewares.as_ref())
        .map(|(name, fields)| (name.to_owned(), read_middleware(name, &fields, proxy, report)))
        .collect()
}

/// Names the middlewares and transports in the settings that close their routes, and the options
/// without effect.
#[must_use]
pub fn check_proxy_definitions(proxy: &ProxySpec) -> Vec<String> {
    let mut report = Report::default();
    let mut messages = Vec::new();
    let mut stated = BTreeSet::new();
    for (name, definition) in read_proxy_middlewares(proxy, &mut report) {
        if let MiddlewareDefinition::Unusable(reason) = definition {
            messages.push(format!("the middleware {name} closes its routes: {reason}"));
            stated.insert(reason);
        }
    }
    for (name, fields) in group_fields(proxy.transports.as_ref()) {
        if let Err(reason) = read_transport(fields, &mut report) {
            messages.push(format!("the transport {name} closes its routes: {reason}"));
            stated.insert(reason);
        }
    }

    for problem in report.into_problems(ServiceId::from_random([0; 16])) {
        if stated.insert(problem.message.clone()) {
            messages.push(problem.message);
        }
    }

    messages
}

/// Whether an image is Traefik itself, from any registry.
#[must_use]
pub fn is_traefik_image(image: &str) -> bool {
    image.rsplit('/').next().and_then(|name| name.split([':', '@']).next()) == Some("traefik")
}

fn read_routers<'a>(
    groups: BTreeMap<String, Vec<Field<'a>>>,
    proxy: &ProxySpec,
    report: &mut Report,
) -> Vec<Router<'a>> {
    let mut routers = Vec::new();
    let mut unattached_middlewares = Vec::new();
    for (name, fields) in groups {
        let (has_middlewares, router) = report.for_router(name.as_str().into(), |report| {
            let fields = Fields::new(fields, report);
            (fields.has_section("middlewares"), read_router(&name, fields, proxy.entry_points()))
        });
        match router {
            Some(router) => routers.push(router),
            None if has_middlewares && unattached_middlewares.len() < SPELL_CHECKS_MAX => {
                unattached_middlewares.push(name)
            }
            None => report.warn(describe_missing_rule(&name)),
        }
    }

    // A typing error in the name of a router would leave the intended router without its guards.
    for name in unattached_middlewares {
        match similar_word(&name, routers.iter().map(|router| router.name.as_str())) {
            Some(similar) => {
                report.error(format!("the router {name} has no rule; did you mean {similar}?"))
            }
            None => report.warn(describe_missing_rule(&name)),
        }
    }

    routers
}

fn describe_missing_rule(router: &str) -> String {
    format!(
        "the router {router} has no effect without the label traefik.http.routers.{router}.rule"
    )
}

#[derive(Default)]
struct LabelGroups<'a> {
    routers: BTreeMap<String, Vec<Field<'a>>>,
    load_balancers: BTreeMap<String, Vec<Field<'a>>>,
    middlewares: BTreeMap<String, Vec<Field<'a>>>,
    transports: BTreeMap<String, Vec<Field<'a>>>,
    /// The names of labels by the reason why they have no effect.
    ineffective: BTreeMap<&'static str, Vec<&'a str>>,
}

impl<'a> LabelGroups<'a> {
    fn insert(&mut self, field: Field<'a>, report: &mut Report) {
        let label = field.label;
        let key = field.key.to_ascii_lowercase();
        let reason = match key.split_once('.').unwrap_or((&key, "")) {
            ("http", _) => return self.insert_http(field.descend().1, report),
            ("enable", "") => {
                if let Err(reason) = parse_bool(field.value) {
                    report.error(format!("invalid label {label}: {reason}"));
                }
                return;
            }
            // The proxy reaches the tasks on any of their networks.
            ("docker" | "swarm", "network" | "lbswarm") => return,
            ("tcp" | "udp", _) => "the proxy routes only HTTP (publish a port instead)",
            ("tls", _) => "the proxy has no TLS options or stores",
            ("routers" | "services" | "middlewares", _) => {
                return report
                    .error(format!("unknown label {label}; did you mean {PREFIX}http.{key}?"));
            }
            (section, rest) => {
                let has_http_form = rest.matches('.').count() >= 2 && !rest.starts_with("frontend");
                let similar_section =
                    if has_http_form { similar_word(section, ["http"]) } else { None };
                let similar_key = similar_word(&key, ["enable", "docker.network", "swarm.network"]);

                match similar_key.or(similar_section) {
                    Some(similar) => {
                        return report
                            .error(format!("unknown label {label}; did you mean {similar}?"));
                    }
                    None if key.split('.').any(|part| TRAEFIK_1_PARTS.contains(&part)) => {
                        "they are for Traefik 1"
                    }
                    None => "the proxy does not know them",
                }
            }
        };

        self.ineffective.entry(reason).or_default().push(label);
    }

    fn insert_http(&mut self, field: Field<'a>, report: &mut Report) {
        let label = field.label;
        let (section, field) = field.descend();
        let (name, field) = field.descend();

        let objects = match section.to_ascii_lowercase().as_str() {
            "routers" => &mut self.routers,
            "services" => &mut self.load_balancers,
            "middlewares" => &mut self.middlewares,
            "serverstransports" => {
                return self.transports.entry(name.to_ascii_lowercase()).or_default().push(field);
            }
            _ => {
                return report.error(format!(
                    "unknown label {label}{}",
                    suggestion(section, ["routers", "services", "middlewares"])
                ));
            }
        };

        let name = match name.strip_suffix("@file") {
            Some(plain) if section.eq_ignore_ascii_case("middlewares") => plain,
            _ => name,
        };
        if name.is_empty()
            || !name.bytes().all(|byte| byte.is_ascii_graphic() && !b"@\"\\".contains(&byte))
        {
            return report.error(format!("invalid label {label}: {name:?} is not a name"));
        }

        objects.entry(name.to_ascii_lowercase()).or_default().push(field);
    }
}
