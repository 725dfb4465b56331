//! Describes the routes and their problems for `swarm route ls`, `swarm doctor` and the metrics. It
//! reads only the state.

use crate::{
    compile::{Visibility, compile_routes_for, has_ready_node, runs_on},
    demand::{RoutedNames, SecretIndex, routed_names},
    plan::{needs_acme, ordered_wildcard},
    served::{Selection, select},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use swarm_access::View;
use swarm_acme::{
    checks::node_addresses,
    dns::zones::{NamedZone, list_zones, validating_zone},
    limits::RateLimits,
    schedule::{failure_at, issued_by, next_attempt},
    settings::{directory_url, is_internal},
};
use swarm_routing::{Backend, HIDDEN_NAME, Problem, Route};
use swarm_specs::service_status::service_status;
use swarm_state::{Certificate, Node, State};
use swarm_template::human;
use swarm_types::{
    CERTIFICATE_LABEL, DnsZoneStatus, Finding, NodeState, ProxySpec, SecretId, ServiceId, Severity,
    Timestamp,
    causes::PortRefusal,
    routes::{CertificateSource, CertificateStatus, RouteList, RouteStatus},
};

pub(crate) const ROUTE_CHECK: &str = "route";
pub(crate) const CERTIFICATE_CHECK: &str = Finding::ROUTE_CERTIFICATE;
const ZONE_ADVICE: &str =
    "Correct the DNS zone or its credentials. `swarm route zone set` retries at once";
const LABEL_ADVICE: &str = "Correct the labels of the service";
/// Only the operator can renew a secret. Certbot renews 30 days before the expiry.
const SECRET_TIME_LEFT_MIN: Duration = Duration::from_secs(14 * 86_400);

pub(crate) fn list_routes(state: &State, now: Timestamp) -> RouteList {
    list_routes_for(state, now, &|_| true)
}

pub fn visible_routes(view: &View, now: Timestamp) -> RouteList {
    let mut list = list_routes_for(&view.state, now, &|labels| view.covers(labels));

    list.routes.retain(|route| match view.state.service_named(&route.service) {
        Some(service) => view.shows_service(service),
        None => view.principal.rights.cluster,
    });
    if !view.principal.is_cluster_admin() {
        list.dns_zones.clear();
    }
    list
}

fn list_routes_for(state: &State, now: Timestamp, shows: Visibility<'_>) -> RouteList {
    let ca_cert = state
        .cluster()
        .and_then(|cluster| cluster.route_ca.as_ref())
        .map(|root| root.chain.clone())
        .unwrap_or_default();
    let mut dns_zones: Vec<_> = list_zones(state).map(|zone| describe_zone(state, zone)).collect();
    let Some(proxy) = state.proxy() else {
        return RouteList { ca_cert, dns_zones, ..RouteList::default() };
    };

    let compiled = compile_routes_for(state, shows);
    let mut services = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
    for route in compiled.routes.iter().filter(|route| !route.is_redirect_twin()) {
        services.entry(route.service).or_default().0.push(route);
    }
    for problem in &compiled.problems {
        services.entry(problem.service).or_default().1.push(problem);
    }

    let view = StatusView {
        state,
        shows,
        proxy,
        node_problem: check_nodes(state, proxy),
        port_refusals: state.nodes().flat_map(|node| &node.causes.port_refusals).collect(),
        names: routed_names(state, &compiled.routes),
        secrets: SecretIndex::new(state),
        limits: RateLimits::new(state, directory_url(&proxy.acme), now),
        nodes: node_addresses(state),
        now,
    };
    let mut routes: Vec<_> = services
        .into_iter()
        .flat_map(|(id, (routes, problems))| view.list_rows(id, &routes, problems))
        .collect();
    routes.sort_by(|a, b| (&a.host, &a.service, &a.name).cmp(&(&b.host, &b.service, &b.name)));

    for zone in &mut dns_zones {
        for certificate in zone.domains.iter().filter_map(|name| state.certificate_named(name)) {
            let Some(served) = view.describe_certificate(certificate) else { continue };
            zone.problems.extend(view.check_acme(certificate, served.source));
        }
    }

    RouteList { enabled: true, ca_cert, routes, dns_zones }
}

fn describe_zone(state: &State, (name, spec): NamedZone<'_>) -> DnsZoneStatus {
    let problems = state.certificates().filter_map(|certificate| {
        let record = certificate.dns_record.as_ref().filter(|record| record.zone == *name)?;
        let message = format!(
            "the TXT record {} may remain in DNS: {}",
            record.name,
            record.removal_error.as_ref()?
        );
        Some(Finding::warning(CERTIFICATE_CHECK, message, ZONE_ADVICE))
    });
    let problems = problems.collect();

    DnsZoneStatus {
        name: name.clone(),
        provider: spec.provider,
        domains: spec.domains.clone(),
        resolvers: spec.resolvers.clone(),
        problems,
    }
}

pub(crate) fn check_nodes(state: &State, proxy: &ProxySpec) -> Option<Finding> {
    if has_ready_node(state, proxy) {
        return None;
    }

    let message = format!(
        "no ready node satisfies the proxy's constraints [{}]",
        proxy.constraints.join(", ")
    );
    let advice = "Label a node, or change `swarm update --proxy-constraint`";
    Some(Finding::error(ROUTE_CHECK, message, advice))
}

struct StatusView<'a> {
    state: &'a State,
    shows: Visibility<'a>,
    proxy: &'a ProxySpec,
    node_problem: Option<Finding>,
    /// The status messages of the nodes, which include the problems of their proxies.
    port_refusals: BTreeSet<&'a PortRefusal>,
    names: RoutedNames,
    secrets: SecretIndex,
    limits: RateLimits<'a>,
    nodes: BTreeMap<IpAddr, &'a Node>,
    now: Timestamp,
}

impl StatusView<'_> {
    /// A route shows only its own problems. The other problems of the service get a row without a
    /// host.
    fn list_rows(
        &self,
        id: ServiceId,
        routes: &[&Route],
        mut problems: Vec<&Problem>,
    ) -> Vec<RouteStatus> {
        let has_one_router =
            routes.windows(2).all(|pair| pair[0].router_name() == pair[1].router_name());
        let concerns = |problem: &Problem, route: &Route| {
            problem.routers.contains(route.router_name())
                || (problem.routers.is_empty() && has_one_router)
        };
        // A closed route states its reason itself.
        let closes = |problem: &Problem, route: &Route| {
            route.closed.as_deref() == Some(problem.root_cause())
        };

        let describe = |route: &&Route| {
            let own = problems
                .iter()
                .copied()
                .filter(|problem| concerns(problem, route) && !closes(problem, route));
            self.describe_route(route, &Vec::from_iter(own))
        };
        let mut rows = Vec::from_iter(routes.iter().map(describe));

        problems.retain(|problem| {
            !routes.iter().any(|route| concerns(problem, route) || closes(problem, route))
        });
        if !problems.is_empty() {
            rows.push(self.describe_service(id, [id].into(), &problems));
        }
        rows
    }

    fn describe_service(
        &self,
        id: ServiceId,
        backends: BTreeSet<ServiceId>,
        problems: &[&Problem],
    ) -> RouteStatus {
        let mut status =
            RouteStatus { service: self.service_name(id).to_owned(), ..RouteStatus::default() };

        // A task with a health check is running only after the check has passed.
        for service in backends.into_iter().filter_map(|id| self.state.service(id)) {
            let tasks = service_status(self.state, service);
            status.healthy_tasks += tasks.ready_tasks();
            status.desired_tasks += tasks.desired_tasks;
        }

        for problem in problems {
            let message = format!("service {}: {}", status.service, problem.message);
            status.problems.push(Finding {
                severity: problem.severity,
                ..Finding::error(ROUTE_CHECK, message, LABEL_ADVICE)
            });
        }
        status
    }

    fn describe_route(&self, route: &Route, problems: &[&Problem]) -> RouteStatus {
        let pool: BTreeSet<_> = route.backends.iter().map(|backend| backend.service).collect();
        let mut status = RouteStatus {
            name: route.name.clone(),
            host: route.summary(),
            ..self.describe_service(route.service, pool.clone(), problems)
        };

        // The route of the web UI leads to the managers, which count as its tasks.
        if route.managers.is_some() {
            status.service.clone_from(&route.service_name);
            for node in self.state.managers() {
                status.desired_tasks += 1;
                status.healthy_tasks += u64::from(node.api.status.state == NodeState::Ready);
            }
        }

        if let Some(reason) = &route.closed {
            let message = format!("the route {} is closed: {reason}", status.host);
            status.problems.insert(0, Finding::error(ROUTE_CHECK, message, LABEL_ADVICE));
        }
        status.problems.extend(self.node_problem.clone());

        // One task serves the pool. A middleware needs a task of its own service.
        let required = route
            .all_backends()
            .map(|backend| backend.service)
            .filter(|id| status.healthy_tasks == 0 || !pool.contains(id));
        status.problems.extend(
            required.collect::<BTreeSet<_>>().into_iter().filter_map(|id| self.check_tasks(id)),
        );
        status
            .problems
            .extend(route.all_backends().filter_map(|backend| self.check_port(route, backend)));

        let mut names = route.certificate_names();
        // The proxy selects the certificate by the client's name, so any secret may serve a route
        // without names.
        if route.is_tls() && names.is_empty() {
            let is_shown = |name: &&String| {
                self.secrets
                    .best(name, self.now)
                    .is_some_and(|best| self.secret_name(best.id) != HIDDEN_NAME)
            };
            names.extend(self.secrets.names().filter(is_shown).cloned().chain([String::new()]));
        }

        for name in &names {
            let Some(certificate) = self.state.certificate_named(name) else {
                let advice = "If this lasts, check the spelling of the name and the leader's log";
                status.problems.push(Finding::warning(
                    CERTIFICATE_CHECK,
                    format!("{name} has no certificate yet"),
                    advice,
                ));
                continue;
            };
            let Some(served) = self.describe_certificate(certificate) else { continue };

            let ordered = ordered_wildcard(self.state, self.proxy, &self.names, certificate)
                .unwrap_or(certificate);
            let of_acme = self
                .check_acme(ordered, served.source)
                .filter(|problem| !status.problems.contains(problem));
            status.problems.extend(self.check_source(&served).into_iter().chain(of_acme));
            status.certificates.push(served);
        }

        status
    }

    fn check_tasks(&self, id: ServiceId) -> Option<Finding> {
        let tasks = service_status(self.state, self.state.service(id)?);
        if tasks.ready_tasks() != 0 {
            return None;
        }

        let name = self.service_name(id);
        let finding = if tasks.desired_tasks == 0 { Finding::warning } else { Finding::error };
        let advice = format!("See `swarm service ps --no-trunc {name}`");
        Some(finding(Finding::TASKS, format!("service {name} has no healthy task"), advice))
    }

    fn check_port(&self, route: &Route, backend: Backend) -> Option<Finding> {
        let refusal = route.refusal(backend);
        if !self.port_refusals.contains(&refusal) {
            return None;
        }

        let advice = if route.task_tls.is_some() {
            "Correct the port, the scheme or the serverstransport"
        } else {
            "Correct the port, or make the tasks listen on 0.0.0.0"
        };
        Some(Finding::error(ROUTE_CHECK, refusal.describe(), advice))
    }

    fn describe_certificate(&self, certificate: &Certificate) -> Option<CertificateStatus> {
        let (source, secret, expires_at) = match select(self.state, certificate, self.now)? {
            Selection::Secret(secret) => {
                let parsed = self
                    .secrets
                    .covering(&certificate.name)
                    .find(|parsed| parsed.id == secret.id)?;
                (
                    CertificateSource::Secret,
                    self.secret_name(secret.id).to_owned(),
                    parsed.expires_at,
                )
            }
            Selection::Acme(keyed) => (CertificateSource::Acme, String::new(), keyed.expires_at),
            Selection::ClusterCa(keyed) => {
                (CertificateSource::ClusterCa, String::new(), keyed.expires_at)
            }
        };
        Some(CertificateStatus { name: certificate.name.clone(), source, secret, expires_at })
    }

    /// Reports the certificates that only the operator can provide or renew.
    fn check_source(&self, served: &CertificateStatus) -> Option<Finding> {
        let CertificateStatus { name, source, secret, expires_at } = served;
        let acme = &self.proxy.acme;
        let advice =
            format!("Create a secret with a valid certificate and the label {CERTIFICATE_LABEL}");
        let size_advice = "Remove unused certificates, or use certificates with fewer names";
        let lacks_zone = name.starts_with('*') && validating_zone(self.state, name).is_none();

        match (source, self.secrets.covering(name).max()) {
            (_, Some(newest)) if self.secrets.excluded.contains(&newest.id) => {
                let message = format!(
                    "the certificate in the secret {} does not fit the proxy's table",
                    self.secret_name(newest.id)
                );
                Some(Finding::error(CERTIFICATE_CHECK, message, size_advice))
            }
            (CertificateSource::Secret, Some(newest))
                if self.secrets.excessive.contains(&newest.id) =>
            {
                let message = format!(
                    "the certificate in the secret {} exceeds the limit of its stack",
                    self.secret_name(newest.id)
                );
                let of_size = Finding::warning(CERTIFICATE_CHECK, message, size_advice);
                check_secret_expiry(secret, *expires_at, self.now).or(Some(of_size))
            }
            (CertificateSource::Secret, _) => check_secret_expiry(secret, *expires_at, self.now),
            (CertificateSource::ClusterCa, Some(unused))
                if self.secrets.best(name, self.now).is_none() =>
            {
                let reason =
                    if unused.expires_at <= self.now { "has expired" } else { "is not valid yet" };
                let secret = self.secret_name(unused.id);
                let message = format!("the certificate in the secret {secret} {reason}");
                Some(Finding::error(CERTIFICATE_CHECK, message, advice))
            }
            _ if lacks_zone && !acme.email.is_empty() && !is_internal(acme, name) => {
                let advice = "Add its DNS zone with `swarm route zone set`, or provide the \
                              certificate in a secret";
                Some(Finding::warning(
                    CERTIFICATE_CHECK,
                    format!("ACME cannot validate the wildcard {name}"),
                    advice,
                ))
            }
            (CertificateSource::Acme, _) if acme.email.is_empty() => {
                let message =
                    format!("the certificate of {name} will not be renewed, because ACME is off");
                Some(Finding::warning(
                    CERTIFICATE_CHECK,
                    message,
                    "Run `swarm update --acme-email ADDRESS`",
                ))
            }
            _ => None,
        }
    }

    fn check_acme(&self, certificate: &Certificate, source: CertificateSource) -> Option<Finding> {
        if !needs_acme(self.state, self.proxy, &self.names, certificate) {
            return None;
        }

        let name = &certificate.name;
        let directory = directory_url(&self.proxy.acme);
        let due = next_attempt(certificate, directory, self.names[name]);
        let (allowed, limit) = self.limits.earliest_order(certificate);
        let is_limited = allowed > due.max(self.now);
        let next = if is_limited {
            let delay = format_delay(allowed, self.now);
            format!("next attempt in {delay}, because of the limit of {limit}")
        } else if due > self.now {
            format!("next attempt in {}", format_delay(due, self.now))
        } else {
            "next attempt now".to_owned()
        };

        let Some(failure) = failure_at(certificate, directory) else {
            let is_waiting =
                issued_by(certificate, directory).is_none() || (is_limited && due <= self.now);
            if !is_waiting {
                return None;
            }

            let message = format!(
                "{name} waits for a certificate from ACME{}",
                if is_limited { format!("; {next}") } else { String::new() }
            );
            let advice = "Wait, or provide the certificate in a secret";
            return Some(Finding::warning(CERTIFICATE_CHECK, message, advice));
        };

        let explanation =
            failure.addresses.as_ref().and_then(|addresses| self.explain_addresses(addresses));
        let subject = explanation
            .map_or_else(|| format!("{name}:"), |explanation| format!("{name} {explanation};"));
        let of_dns = failure.dns_message.as_ref().filter(|message| **message != failure.message);
        let of_dns = of_dns.map(|message| format!("; with DNS-01: {message}")).unwrap_or_default();
        let advice = match failure.addresses {
            _ if failure.retry_after > self.now => {
                "Wait, as the server has asked, or provide the certificate in a secret"
            }
            _ if failure.dns_message.is_some() => ZONE_ADVICE,
            Some(_) => {
                "Point the name to the proxy's nodes, and open port 80 or 443. \
                 `swarm update --proxy=on` retries at once"
            }
            None => {
                "Check the ACME settings and the leader's path to the server. \
                 `swarm update --proxy=on` retries at once"
            }
        };

        // A failure is only a warning while a certificate from ACME still serves the name.
        let severity =
            if source == CertificateSource::Acme { Severity::Warning } else { Severity::Error };
        let message = format!("{subject} {}{of_dns}; {next}", failure.message);
        Some(Finding { severity, ..Finding::error(CERTIFICATE_CHECK, message, advice) })
    }

    /// The addresses only explain a failure. They never prevent an order, because NAT or a load
    /// balancer may lead to the nodes.
    fn explain_addresses(&self, addresses: &BTreeSet<IpAddr>) -> Option<String> {
        if addresses.is_empty() {
            return Some("does not resolve".to_owned());
        }

        addresses.iter().find_map(|address| {
            let Some(node) = self.nodes.get(address) else {
                return Some(format!("resolves to {address}, which is no node"));
            };
            let reason = match node.api.status.state {
                _ if !runs_on(self.proxy, node) => "runs no proxy".to_owned(),
                NodeState::Ready => return None,
                other => format!("is {other}"),
            };
            Some(format!("resolves to the node {}, which {reason}", node.api.description.hostname))
        })
    }

    fn service_name(&self, id: ServiceId) -> &str {
        self.state.service(id).map_or("", |service| {
            if (self.shows)(&service.current.spec.labels) {
                &service.current.spec.name
            } else {
                HIDDEN_NAME
            }
        })
    }

    fn secret_name(&self, id: SecretId) -> &str {
        self.state.secret(id).map_or("", |secret| {
            if (self.shows)(&secret.spec.labels) { &secret.spec.name } else { HIDDEN_NAME }
        })
    }
}

fn check_secret_expiry(secret: &str, expires_at: Timestamp, now: Timestamp) -> Option<Finding> {
    if expires_at.since(now) >= SECRET_TIME_LEFT_MIN {
        return None;
    }

    let message = format!(
        "the certificate in the secret {secret} expires in {}",
        format_delay(expires_at, now)
    );
    let advice =
        format!("Create a secret with a new certificate and the label {CERTIFICATE_LABEL}");
    Some(Finding::warning(CERTIFICATE_CHECK, message, advice))
}

fn format_delay(time: Timestamp, now: Timestamp) -> String {
    human::duration(time.as_nanos().saturating_sub(now.as_nanos())).to_lowercase()
}
