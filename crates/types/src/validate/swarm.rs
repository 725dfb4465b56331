//! Completes and validates the cluster spec.

use crate::{EntryPoints, Nanos, PortHandover, ProxySpec, SwarmSpec, objects::swarm::is_api_host};

/// The only valid name of a cluster spec.
const NAME: &str = "default";
const TASK_HISTORY_DEFAULT: i64 = 5;
const SNAPSHOT_INTERVAL_DEFAULT: u64 = 10_000;
const SLOW_FOLLOWERS_DEFAULT: u64 = 500;
/// Clients expect Docker's tick values, although elections do not use them.
const ELECTION_TICK_DEFAULT: i64 = 10;
const HEARTBEAT_TICK_DEFAULT: i64 = 1;
const HEARTBEAT_DEFAULT: Nanos = 5_000_000_000;
const CERT_EXPIRY_DEFAULT: Nanos = 90 * 24 * 3600 * 1_000_000_000;
/// A shorter validity would cause constant renewals.
const CERT_EXPIRY_MIN: Nanos = 3600 * 1_000_000_000;
/// Each write of the cluster object copies the middlewares.
const MIDDLEWARE_BYTES_MAX: usize = 256 << 10;
const PEM_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";
const PEM_PRIVATE_KEY: &str = "PRIVATE KEY-----";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSwarmSpec {
    #[error("swarm spec must be named \"default\"")]
    Name,
    #[error("minimum certificate expiry time is: 1h0m0s")]
    CertExpiry,
    #[error("heartbeat time period cannot be a negative duration")]
    Heartbeat,
    #[error("join timeout cannot be a negative duration")]
    JoinTimeout,
    #[error("invalid settings of the proxy: {0}")]
    Proxy(&'static str),
    #[error("invalid settings of the API port: {0}")]
    Api(&'static str),
    #[error("a label {}SERVICE must be standby or override", PortHandover::LABEL_PREFIX)]
    PortHandover,
}

/// Fills every unset field with its default. The cluster stores and shows this form.
#[must_use]
pub fn complete_swarm(mut spec: SwarmSpec) -> SwarmSpec {
    if spec.name.is_empty() {
        spec.name = NAME.to_owned();
    }

    spec.orchestration.task_history_retention_limit.get_or_insert(TASK_HISTORY_DEFAULT);
    spec.raft.keep_old_snapshots.get_or_insert(0);
    or_default(&mut spec.raft.snapshot_interval, SNAPSHOT_INTERVAL_DEFAULT);
    or_default(&mut spec.raft.log_entries_for_slow_followers, SLOW_FOLLOWERS_DEFAULT);
    or_default(&mut spec.raft.election_tick, ELECTION_TICK_DEFAULT);
    or_default(&mut spec.raft.heartbeat_tick, HEARTBEAT_TICK_DEFAULT);
    or_default(&mut spec.dispatcher.heartbeat_period, HEARTBEAT_DEFAULT);
    or_default(&mut spec.ca_config.node_cert_expiry, CERT_EXPIRY_DEFAULT);
    spec
}

fn or_default<T: Default + PartialEq>(field: &mut T, default: T) {
    if *field == T::default() {
        *field = default;
    }
}

/// Checks a spec that [`complete_swarm`] has completed.
pub fn check_swarm(spec: &SwarmSpec) -> Result<(), InvalidSwarmSpec> {
    if spec.name != NAME {
        return Err(InvalidSwarmSpec::Name);
    }
    if spec.ca_config.node_cert_expiry < CERT_EXPIRY_MIN {
        return Err(InvalidSwarmSpec::CertExpiry);
    }
    if spec.dispatcher.heartbeat_period < 0 {
        return Err(InvalidSwarmSpec::Heartbeat);
    }
    if spec.dispatcher.join_timeout.is_some_and(|timeout| timeout < 0) {
        return Err(InvalidSwarmSpec::JoinTimeout);
    }

    let has_invalid_handover = spec.labels.iter().any(|(name, value)| {
        name.starts_with(PortHandover::LABEL_PREFIX) && value.parse::<PortHandover>().is_err()
    });
    if has_invalid_handover {
        return Err(InvalidSwarmSpec::PortHandover);
    }

    check_api(spec)?;
    spec.proxy.as_deref().map_or(Ok(()), check_proxy)
}

/// Checks the settings of the API port, also against those of the proxy.
pub fn check_api(spec: &SwarmSpec) -> Result<(), InvalidSwarmSpec> {
    let Some(api) = &spec.api else { return Ok(()) };
    let is_proxy_port = spec
        .proxy
        .as_ref()
        .is_some_and(|proxy| proxy.enabled && proxy.ports().contains(&api.port.into()));

    let rules = [
        (api.port != 0, "it needs a port from 1 to 65535"),
        (api.port != 2377, "port 2377 serves the nodes"),
        (
            !(30_000..=32_767).contains(&api.port),
            "the ports 30000 to 32767 are assigned to services",
        ),
        (!(api.enabled && is_proxy_port), "the proxy and the API need different ports"),
        (api.hosts.len() <= 64, "it can have at most 64 hosts"),
        (
            api.hosts.iter().all(|host| is_api_host(host)),
            "a host must be a DNS name or an IP address, without a port",
        ),
        (
            api.ui_host.is_empty() || is_ui_host(&api.ui_host),
            "the host of the web UI must be a DNS name in lower case, without a port",
        ),
    ];

    match rules.into_iter().find(|(holds, _)| !holds) {
        Some((_, rule)) => Err(InvalidSwarmSpec::Api(rule)),
        None => Ok(()),
    }
}

fn is_ui_host(host: &str) -> bool {
    is_api_host(host)
        && host.parse::<std::net::IpAddr>().is_err()
        && !host.contains(char::is_uppercase)
}

/// Checks all settings of the proxy except its constraints.
pub fn check_proxy(proxy: &ProxySpec) -> Result<(), InvalidSwarmSpec> {
    let acme = &proxy.acme;
    let is_word = |text: &str| {
        !text.is_empty()
            && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,".contains(&byte))
    };
    let is_email =
        acme.email.split_once('@').is_some_and(|(user, domain)| is_word(user) && is_word(domain));

    let EntryPoints { http, https, tls_options, .. } = proxy.entry_points();
    let names = [http, https]
        .into_iter()
        .flat_map(|entry_point| entry_point.names.iter().chain(&entry_point.middlewares));
    let names = Vec::from_iter(names.chain(tls_options));
    let options = || proxy.definition_options();

    let rules = [
        (
            names.len() <= 128
                && names.iter().all(|name| name.len() <= 128 && name.splitn(2, '@').all(is_word)),
            "the entry points take at most 128 names of 128 characters, without spaces",
        ),
        (
            !http
                .names
                .iter()
                .any(|name| https.names.iter().any(|other| other.eq_ignore_ascii_case(name))),
            "the two entry points need different names",
        ),
        (
            options().all(|(key, _)| ProxySpec::split_label(key).is_some()),
            "an option of a middleware must have the form name@file.TYPE.OPTION",
        ),
        (
            options().map(|(key, value)| key.len() + value.len()).sum::<usize>()
                <= MIDDLEWARE_BYTES_MAX,
            "its middlewares exceed 256 KiB",
        ),
        (
            !proxy.ports().contains(&0) && proxy.http_port != proxy.https_port,
            "it needs two different ports from 1 to 65535",
        ),
        // The proxy could bind the port while the manager restarts.
        (!proxy.ports().contains(&2377), "port 2377 belongs to the managers"),
        (
            proxy.max_connections > 0 && proxy.max_connections_per_client > 0,
            "a limit of connections must be at least 1",
        ),
        (
            !proxy.proxy_protocol || !proxy.trusted_proxies.is_empty(),
            "the PROXY protocol needs the trusted addresses of the load balancers",
        ),
        (
            acme.email.is_empty() || is_email,
            "the ACME email must be one address such as ops@example.com",
        ),
        (
            acme.directory.is_empty()
                || acme.directory.strip_prefix("https://").is_some_and(is_word),
            "the ACME directory must be an https:// URL",
        ),
        (
            acme.ca_cert.is_empty() || acme.ca_cert.contains(PEM_CERTIFICATE),
            "the ACME CA certificate must be in PEM",
        ),
        // Every client and every proxy can read the settings.
        (
            !acme.ca_cert.contains(PEM_PRIVATE_KEY),
            "the ACME CA certificate must not include a private key",
        ),
    ];

    match rules.into_iter().find(|(holds, _)| !holds) {
        Some((_, rule)) => Err(InvalidSwarmSpec::Proxy(rule)),
        None => Ok(()),
    }
}
