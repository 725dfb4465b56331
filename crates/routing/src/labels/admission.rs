//! Lists the grants that a routing label of a deployer needs.
//!
//! The check reads each label alone, and also those that the proxy ignores, because Traefik itself
//! may run in the cluster.

use super::{
    fields::split_list, guards::parse_address, swarm_route::is_route_label,
    traefik::is_traefik_label, transport::parse_roots,
};
use crate::{
    grants::{defined_name, is_host_granted, is_label_granted},
    normalize::parse_host,
    route_spec::RouteSpec,
    rule_parser::parse_rule,
};
use std::collections::BTreeSet;
use swarm_types::{
    Labels, ROUTE_LABEL,
    access::{Grant, GrantKind, StackPolicy},
};

/// The settings that name no file, no server and no other object, by section. Each includes the
/// keys below it.
const FREE_SETTINGS: [(&str, &str); 4] = [
    ("serverstransports", "insecureskipverify servername disablehttp2"),
    ("routers", "entrypoints priority rulesyntax observability tls.certresolver tls.options"),
    (
        "services",
        "loadbalancer.server.port loadbalancer.server.scheme loadbalancer.server.weight \
         loadbalancer.passhostheader loadbalancer.sticky loadbalancer.strategy \
         loadbalancer.responseforwarding loadbalancer.healthcheck.interval \
         loadbalancer.healthcheck.timeout",
    ),
    (
        "middlewares",
        "addprefix buffering circuitbreaker compress contenttype grpcweb headers inflightreq \
         ipallowlist ipwhitelist redirectregex redirectscheme replacepath replacepathregex retry \
         stripprefix stripprefixregex basicauth.users basicauth.realm basicauth.headerfield \
         basicauth.removeheader ratelimit.average ratelimit.burst ratelimit.period \
         ratelimit.sourcecriterion forwardauth.trustforwardheader forwardauth.authrequestheaders \
         forwardauth.authresponseheaders forwardauth.authresponseheadersregex \
         forwardauth.addauthcookiestoresponse forwardauth.preserverequestmethod \
         forwardauth.preservelocationheader forwardauth.maxresponsebodysize \
         forwardauth.authsigninurl errors.status errors.statusrewrites errors.query \
         errors.errorrequestheaders",
    ),
];

/// The reason why a label is refused, and the grant that allows it.
type MissingGrant = (String, Option<Grant>);

/// Checks the labels of one service.
pub struct RouteAdmission<'a> {
    pub policy: &'a StackPolicy,
    /// Whether only Traefik would read the labels. It has one namespace for all stacks.
    pub shares_names: bool,
    /// The [`defined_objects`] of the whole stack. `None` during a deployment, when a later service
    /// may define any name.
    pub stack_objects: Option<&'a BTreeSet<String>>,
}

/// Returns `traefik.http.SECTION.NAME` for each label of Traefik, in lower case.
pub fn defined_objects(labels: &Labels) -> impl Iterator<Item = String> {
    let own = labels.keys().filter(|label| is_traefik_label(label));
    own.filter_map(|label| {
        let (object_end, _) = label.match_indices('.').nth(3)?;
        Some(label[..object_end].to_ascii_lowercase())
    })
}

impl RouteAdmission<'_> {
    /// Returns `None` if the label does not concern routes.
    #[must_use]
    pub fn check_label(&self, label: &str, value: &str) -> Option<Vec<MissingGrant>> {
        if label == ROUTE_LABEL {
            // `check_route_labels` rejects an invalid route.
            let routes = split_list(value).filter_map(|text| text.parse::<RouteSpec>().ok());
            Some(routes.filter_map(|route| self.check_host(&route.host)).collect())
        } else if label == "swarm.route.middlewares" {
            // Traefik does not read this label.
            Some(Self { shares_names: false, ..*self }.check_references("middlewares", value))
        } else if is_traefik_label(label) {
            Some(self.check_traefik_label(&label.to_ascii_lowercase(), value.trim()))
        } else if is_route_label(label) {
            // The other options of `swarm.route` need no grant.
            Some(Vec::new())
        } else {
            None
        }
    }

    fn check_traefik_label(&self, label: &str, value: &str) -> Vec<MissingGrant> {
        let require_label = |reason: &str| {
            Vec::from_iter(self.require_label(label, format!("the label {label} {reason}")))
        };

        let (section, name, key) = match label.splitn(5, '.').collect::<Vec<_>>()[1..] {
            ["enable" | "constraint-label"] | ["docker" | "swarm", "network" | "lbswarm"] => {
                return Vec::new();
            }
            ["http", section, name, key] => (section, name, key),
            // A grant of exactly this text allows the name of an object, and no label.
            ["http", _, _] => return vec![(format!("the label {label} names no setting"), None)],
            _ => return require_label("needs a grant"),
        };

        let mut missing = match (section, key) {
            ("routers", "rule") => match parse_rule(value) {
                Ok(rule) if rule.requires_host() => {
                    rule.hosts().into_iter().filter_map(|host| self.check_host(host)).collect()
                }
                // The rule is invalid or may match any host, but an admin has granted this label.
                _ if is_label_granted(&self.policy.grants, label) => Vec::new(),
                Ok(_) => vec![(
                    format!("each alternative in the label {label} must require a Host(`…`)"),
                    None,
                )],
                Err(error) => vec![(format!("invalid label {label}: {error}"), None)],
            },
            ("routers", _) if key.starts_with("tls.domains") => {
                match split_list(value).map(parse_host).collect::<Option<Vec<_>>>() {
                    Some(hosts) => hosts.iter().filter_map(|host| self.check_host(host)).collect(),
                    None => vec![(format!("invalid label {label}: expected host names"), None)],
                }
            }
            ("middlewares", "errors.service") | ("services", "loadbalancer.serverstransport")
                if is_label_granted(&self.policy.grants, label) =>
            {
                Vec::new()
            }
            ("routers", "tls") => Vec::new(),
            ("routers", "service") if value == "noop@internal" => Vec::new(),
            ("routers", "service") | ("middlewares", "errors.service") => {
                self.check_references("services", value)
            }
            ("services", "loadbalancer.serverstransport") => {
                self.check_references("serverstransports", value)
            }
            // The value has the certificates themselves, and names no file.
            ("serverstransports", "rootcas") if parse_roots(value).is_ok() => Vec::new(),
            ("routers", "middlewares") | ("middlewares", "chain.middlewares") => {
                self.check_references("middlewares", value)
            }
            ("services", "loadbalancer.healthcheck.path")
                if value.starts_with('/') && !value.starts_with("//") =>
            {
                Vec::new()
            }
            ("services", "loadbalancer.server.port") if value.parse::<u16>().is_err() => {
                require_label("is not a port")
            }
            ("services", "loadbalancer.server.scheme")
                if !value.chars().all(char::is_alphanumeric) =>
            {
                require_label("is not a scheme")
            }
            ("middlewares", "forwardauth.address") => match parse_address(value) {
                Ok(address) if self.policy.grants.has(GrantKind::ForwardAuth, &address) => {
                    Vec::new()
                }
                Ok(address) => vec![(
                    format!("the address in {label} is not granted"),
                    Some(Grant::new(GrantKind::ForwardAuth, address)),
                )],
                Err(reason) => vec![(format!("invalid label {label}: {reason}"), None)],
            },
            _ if is_free_setting(section, key) => Vec::new(),
            _ => require_label("is unknown, or may reach beyond the stack"),
        };

        if self.shares_names && !self.has_stack_prefix(name) {
            let object = format!("traefik.http.{section}.{name}");
            let reason = format!(
                "the name in {object} must start with {}_, because Traefik shares it among all \
                 stacks",
                self.policy.name
            );
            missing.extend(self.require_label(&object, reason));
        }

        missing
    }

    fn check_references(&self, section: &str, references: &str) -> Vec<MissingGrant> {
        split_list(references)
            .filter_map(|reference| self.check_reference(section, reference))
            .collect()
    }

    fn check_reference(&self, section: &str, reference: &str) -> Option<MissingGrant> {
        let name = defined_name(reference).unwrap_or_else(|| reference.to_ascii_lowercase());
        let object = format!("traefik.http.{section}.{name}");
        let is_middleware = section == "middlewares";

        let is_own = match self.stack_objects {
            // The proxy gives the stack its own definition, or asks for the grant. Traefik would
            // take the one in its file.
            objects if is_middleware && !self.shares_names && name.ends_with("@file") => objects
                .is_none_or(|objects| {
                    objects.contains(&object) || objects.contains(object.trim_end_matches("@file"))
                }),
            // Another provider defines the object, as in `api@internal`.
            _ if name.contains('@') => false,
            Some(objects) => objects.contains(&object),
            // A later service of the deployment may define the name.
            None => !self.shares_names || self.has_stack_prefix(&name),
        };
        if is_own {
            return None;
        }

        let (reason, grant) =
            self.require_label(&object, format!("{object} is not one of the stack"))?;
        if !is_middleware {
            return Some((reason, grant));
        }

        // A middleware also has its own kind of grant, which is the one to advise.
        if self.policy.grants.has(GrantKind::Middleware, &name) {
            return None;
        }
        Some((reason, Some(Grant::new(GrantKind::Middleware, name))))
    }

    fn check_host(&self, host: &str) -> Option<MissingGrant> {
        if is_host_granted(&self.policy.grants, host) {
            return None;
        }

        Some((format!("the host {host} is not granted"), Some(Grant::new(GrantKind::Host, host))))
    }

    fn require_label(&self, label: &str, reason: String) -> Option<MissingGrant> {
        if is_label_granted(&self.policy.grants, label) {
            return None;
        }

        Some((reason, Some(Grant::new(GrantKind::Label, label))))
    }

    fn has_stack_prefix(&self, name: &str) -> bool {
        name.split_once('_').is_some_and(|(stack, _)| stack == self.policy.name)
    }
}

fn is_free_setting(section: &str, key: &str) -> bool {
    let mut free = FREE_SETTINGS
        .iter()
        .filter(|(own, _)| *own == section)
        .flat_map(|(_, keys)| keys.split(' '));
    free.any(|start| {
        key.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}
