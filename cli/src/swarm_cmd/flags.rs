//! Flags that `init`, `join` and `update` share.

use super::proxy_flags::ProxyFlags;
use crate::command_line::{BooleanFlag as _, values};
use crate::service::flags::parse::duration;
use crate::settings::Setting;
use swarm_types::{Availability, ExternalCa, ImageSharing, Nanos, SwarmSpec};

/// Flags for the cluster spec.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct SpecFlags {
    /// Enable manager autolocking (requiring an unlock key to start a stopped manager)
    #[arg(long, boolean_flag())]
    pub(crate) autolock: Option<bool>,
    /// Task history retention limit (default 5)
    #[arg(long, value_name = "int", value_parser = values::int)]
    pub(crate) task_history_limit: Option<i64>,
    /// Dispatcher heartbeat period (ns|us|ms|s|m|h) (default 5s)
    #[arg(long, value_name = "duration", value_parser = duration)]
    pub(crate) dispatcher_heartbeat: Option<Nanos>,
    /// Time after which a node that joined but never registered is removed, 0 for never
    /// (ns|us|ms|s|m|h) (default 24h)
    #[arg(long, value_name = "duration", value_parser = duration)]
    pub(crate) join_timeout: Option<Nanos>,
    /// Let the clients of managers reach the containers of other nodes ("on", "off") (default "on")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) remote_access: Option<bool>,
    /// Let services have devices, GPUs, privileged mode and namespaces of their hosts ("on", "off")
    /// (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) host_access: Option<bool>,
    /// Encrypt overlay networks, published ports and routes between all hosts ("on", "off")
    /// (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) encrypt: Option<bool>,
    /// Let nodes fetch missing images from each other; with "on" the tags of workers count too
    /// ("on", "managers", "off") (default "managers")
    #[arg(long, value_name = "string", value_parser = image_sharing)]
    pub(crate) image_sharing: Option<ImageSharing>,
    /// Let a manager pull an image with a digest, and the others fetch it from that node ("on",
    /// "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) share_pulled_images: Option<bool>,
    /// Keep the tasks of all services on the nodes of their local volumes, even if those are
    /// empty or several replicas share their name ("on", "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) sticky_volumes: Option<bool>,
    /// Number of additional Raft snapshots to retain
    #[arg(long, value_name = "uint", value_parser = values::uint)]
    pub(crate) max_snapshots: Option<u64>,
    /// Number of log entries between Raft snapshots (default 10000)
    #[arg(long, value_name = "uint", value_parser = values::uint)]
    pub(crate) snapshot_interval: Option<u64>,
    /// Validity period for node certificates (ns|us|ms|s|m|h) (default 2160h0m0s)
    #[arg(long, value_name = "duration", value_parser = duration)]
    pub(crate) cert_expiry: Option<Nanos>,
    /// Specifications of one or more certificate signing endpoints
    #[arg(long, value_name = "external-ca", value_parser = super::external_ca::external_ca)]
    pub(crate) external_ca: Vec<ExternalCa>,
    /// Serve the API to users over TLS on every manager ("on", "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) api: Option<bool>,
    /// TCP port of the API for users (default 2376)
    #[arg(long, value_name = "port", value_parser = parse_port)]
    pub(crate) api_port: Option<u16>,
    /// Further names and addresses under which users reach the managers, separated by commas;
    /// replaces the list, "" clears it
    #[arg(long, value_name = "list", value_delimiter = ',')]
    pub(crate) api_host: Vec<String>,
    /// DNS name under which the proxy serves the web UI; needs --api=on and --proxy=on, "" clears
    /// it
    #[arg(long, value_name = "string")]
    pub(crate) ui_host: Option<String>,
    /// Write the audit log ("on", "off") (default "on" from the first use of --api)
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    pub(crate) audit: Option<bool>,
    #[command(flatten)]
    pub(crate) proxy: ProxyFlags,
}

impl SpecFlags {
    /// Returns the settings among the flags that each node applies on its host.
    pub(super) fn list_node_settings(&self) -> Vec<Setting> {
        let mut settings = Vec::new();
        if self.proxy != ProxyFlags::default() || self.ui_host.is_some() {
            settings.push(Setting::Proxy);
        }
        if self.encrypt.is_some() {
            settings.push(Setting::Encryption);
        }
        if self.api.is_some() || self.api_port.is_some() || !self.api_host.is_empty() {
            settings.push(Setting::ApiPort);
        }
        settings
    }

    /// Applies the flags that are set. `ca_cert` is the default certificate for external CAs.
    pub(crate) fn merge(&self, spec: &mut SwarmSpec, ca_cert: &str) {
        let autolock = &mut spec.encryption_config.auto_lock_managers;
        *autolock = self.autolock.unwrap_or(*autolock);
        let limit = &mut spec.orchestration.task_history_retention_limit;
        *limit = self.task_history_limit.or(*limit);
        let period = &mut spec.dispatcher.heartbeat_period;
        *period = self.dispatcher_heartbeat.unwrap_or(*period);
        spec.dispatcher.join_timeout = self.join_timeout.or(spec.dispatcher.join_timeout);

        spec.remote_access = self.remote_access.or(spec.remote_access);
        spec.host_access = self.host_access.or(spec.host_access);
        spec.encrypt_data_path = self.encrypt.or(spec.encrypt_data_path);
        spec.image_sharing = self.image_sharing.or(spec.image_sharing);
        spec.share_pulled_images = self.share_pulled_images.or(spec.share_pulled_images);
        spec.sticky_volumes = self.sticky_volumes.or(spec.sticky_volumes);

        spec.raft.keep_old_snapshots = self.max_snapshots.or(spec.raft.keep_old_snapshots);
        spec.raft.snapshot_interval = self.snapshot_interval.unwrap_or(spec.raft.snapshot_interval);
        spec.ca_config.node_cert_expiry =
            self.cert_expiry.unwrap_or(spec.ca_config.node_cert_expiry);
        spec.audit = self.audit.or(spec.audit);

        let has_api_flag = self.api.is_some()
            || self.api_port.is_some()
            || !self.api_host.is_empty()
            || self.ui_host.is_some();
        if has_api_flag {
            let api = spec.api.get_or_insert_default();
            api.enabled = self.api.unwrap_or(api.enabled);
            api.port = self.api_port.unwrap_or(api.port);
            if let Some(host) = &self.ui_host {
                api.ui_host = host.to_ascii_lowercase();
            }
            if !self.api_host.is_empty() {
                api.hosts = self.api_host.iter().filter(|host| !host.is_empty()).cloned().collect();
            }
        }

        self.proxy.merge(spec);

        if !self.external_ca.is_empty() {
            spec.ca_config.external_cas.clone_from(&self.external_ca);
            for ca in spec.ca_config.external_cas.iter_mut().filter(|ca| ca.ca_cert.is_empty()) {
                ca_cert.clone_into(&mut ca.ca_cert);
            }
        }
    }
}

fn image_sharing(text: &str) -> Result<ImageSharing, &'static str> {
    text.parse().map_err(|_| "expected \"on\", \"managers\" or \"off\"")
}

pub(crate) fn on_or_off(text: &str) -> Result<bool, &'static str> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected \"on\" or \"off\""),
    }
}

pub(super) fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port != 0).ok_or("expected a port from 1 to 65535")
}

/// Flags for the addresses and the availability of a new node.
#[derive(clap::Args, Debug, Clone, Default)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the doc comments are help texts")]
pub(crate) struct NodeFlags {
    /// Listen address (format: "<ip|interface>[:port]") (default 0.0.0.0:2377)
    #[arg(long, value_name = "node-addr", value_parser = listen_addr)]
    pub(crate) listen_addr: Option<String>,
    /// Advertised address (format: "<ip|interface>[:port]")
    #[arg(long, value_name = "string")]
    pub(crate) advertise_addr: Option<String>,
    /// Address or interface to use for data path traffic (format: "<ip|interface>")
    #[arg(long, value_name = "string")]
    pub(crate) data_path_addr: Option<String>,
    /// Availability of the node ("active", "pause", "drain") (default "active")
    #[arg(long, value_name = "string")]
    pub(crate) availability: Option<String>,
}

const LISTEN_ADDR: &str = "0.0.0.0:2377";
const LISTEN_PORT: &str = "2377";

impl NodeFlags {
    pub(crate) fn listen_addr(&self) -> String {
        self.listen_addr.clone().unwrap_or_else(|| LISTEN_ADDR.to_owned())
    }

    pub(crate) fn availability(&self) -> Result<Availability, String> {
        let Some(word) = self.availability.as_deref() else {
            return Ok(Availability::default());
        };
        word.parse().map_err(|_| {
            format!("invalid availability {word:?}, only active, pause and drain are supported")
        })
    }
}

/// Parses a listen address. The host defaults to `0.0.0.0` and the port to 2377.
pub(crate) fn listen_addr(text: &str) -> Result<String, String> {
    let address = text.strip_prefix("tcp://").unwrap_or(text);
    if address.is_empty() {
        return Ok(LISTEN_ADDR.to_owned());
    }
    if address.contains("://") {
        return Err(format!("invalid proto, expected tcp: {text}"));
    }

    let invalid = || format!("invalid bind address format: {text}");
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => {
            let (host, after) = rest.split_once(']').ok_or_else(invalid)?;
            (host, after.strip_prefix(':').unwrap_or_default())
        }
        None => address.rsplit_once(':').unwrap_or((address, "")),
    };
    if host.contains(':') && !address.starts_with('[') {
        return Err(invalid());
    }

    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let port = if port.is_empty() { LISTEN_PORT } else { port };
    if port.parse::<u16>().is_err() {
        return Err(format!(
            "parse {:?}: invalid port {:?} after host",
            format!("tcp://{address}"),
            format!(":{port}")
        ));
    }

    Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Parses comma-separated CIDR subnets.
pub(crate) fn pools(text: &str) -> Result<Pools, String> {
    text.split(',')
        .map(|pool| {
            cidr(pool.trim())
                .ok_or_else(|| format!("invalid string being converted to CIDR: {}", pool.trim()))
        })
        .collect::<Result<_, _>>()
        .map(Pools)
}

/// The subnets of one `--default-addr-pool`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pools(pub(crate) Vec<String>);

/// Parses a CIDR address and clears its host bits.
fn cidr(text: &str) -> Option<String> {
    let (address, prefix) = text.split_once('/')?;
    let address: std::net::IpAddr = address.parse().ok()?;
    // `parse` alone would accept a plus sign.
    if !prefix.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }

    let prefix: u8 = prefix.parse().ok()?;
    Some(ipnet::IpNet::new(address, prefix).ok()?.trunc().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_has_default_host_and_port() {
        assert_eq!(listen_addr("10.0.0.1"), Ok("10.0.0.1:2377".into()));
        assert_eq!(listen_addr("eth0:4000"), Ok("eth0:4000".into()));
        assert_eq!(listen_addr(":4000"), Ok("0.0.0.0:4000".into()));
        assert_eq!(listen_addr("tcp://[::1]:4000"), Ok("[::1]:4000".into()));
        assert_eq!(listen_addr("[::1]"), Ok("[::1]:2377".into()));
        assert_eq!(
            listen_addr("10.0.0.1:http"),
            Err("parse \"tcp://10.0.0.1:http\": invalid port \":http\" after host".into())
        );
        assert_eq!(listen_addr("::1"), Err("invalid bind address format: ::1".into()));
        assert_eq!(listen_addr("udp://a"), Err("invalid proto, expected tcp: udp://a".into()));
    }

    #[test]
    fn pools_are_networks() {
        assert_eq!(
            pools("10.1.2.3/16, fd00::1/64"),
            Ok(Pools(vec!["10.1.0.0/16".into(), "fd00::/64".into()]))
        );
        assert_eq!(pools("10.0.0.0/0"), Ok(Pools(vec!["0.0.0.0/0".into()])));
        for wrong in ["10.0.0.0", "10.0.0.0/33", "x/8", "10.0.0.0/+8"] {
            assert_eq!(
                pools(wrong),
                Err(format!("invalid string being converted to CIDR: {wrong}"))
            );
        }
    }

    #[test]
    fn only_given_settings_are_changed() {
        let mut spec = SwarmSpec::default();
        spec.raft.snapshot_interval = 7;
        SpecFlags { task_history_limit: Some(-1), cert_expiry: Some(5), ..SpecFlags::default() }
            .merge(&mut spec, "");
        assert_eq!(spec.orchestration.task_history_retention_limit, Some(-1));
        assert_eq!((spec.raft.snapshot_interval, spec.ca_config.node_cert_expiry), (7, 5));
    }
}
