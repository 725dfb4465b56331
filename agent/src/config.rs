//! Builds the agent's configuration from flags, a TOML file with the same keys, and the
//! environment.

use serde::Deserialize;
use std::{
    io,
    net::ToSocketAddrs as _,
    path::{Path, PathBuf},
};
use swarm_backend::{Endpoint, InvalidEndpoint};
use swarm_gateway::listener::TlsFiles;
use swarm_host::logging::{LogFormat, LogLevel};
use swarm_types::{GenericResource, Labels};

const DEFAULT_STATE_DIR: &str = "/var/lib/swarm";
const DEFAULT_RUNTIME_DIR: &str = "/run/swarm";
const DEFAULT_HOST: &str = "unix:///run/swarm/swarm.sock";
const DEFAULT_CLUSTER_HOST: &str = "unix:///run/swarm/cluster.sock";
const DEFAULT_DOCKER_HOST: &str = "unix:///var/run/docker.sock";
const DEFAULT_PLUGIN_DIR: &str = "/run/docker/plugins";
const MANAGER_BINARY: &str = "swarm-manager";
const PROXY_BINARY: &str = "swarm-proxy";
/// dockerd's API ports.
const PORT_PLAIN: u16 = 2375;
const PORT_TLS: u16 = 2376;
/// Follows dockerd's conventional port for metrics.
const PORT_METRICS: u16 = 9324;
/// WireGuard's conventional UDP port.
const TUNNEL_PORT: u16 = 51_820;
/// The value `1` sets [`Config::prefer_offline_images`].
const PREFER_OFFLINE_VARIABLE: &str = "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE";

/// The command line.
#[derive(Debug, clap::Parser)]
#[command(name = "swarm-agent", version, about = "Runs this host's part of a swarm")]
pub struct Flags {
    /// Configuration file (TOML) with the same keys as these flags; flags win
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Remove the manager process, the tasks and the networks that a stopped agent has left on this
    /// host, and exit; the state stays
    #[arg(long)]
    pub clean_up: bool,
    #[command(flatten)]
    settings: Settings,
}

/// The settings that flags and the configuration file share.
#[derive(Debug, Clone, Default, clap::Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Settings {
    /// Directory of this host's state [default: /var/lib/swarm]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Where to serve the API: unix://PATH or tcp://IP:PORT; may be repeated [default:
    /// unix:///run/swarm/swarm.sock]
    #[arg(short = 'H', long, value_name = "HOST")]
    host: Vec<String>,
    /// Where to serve the API for all nodes; may be repeated [default:
    /// unix:///run/swarm/cluster.sock with the default host]
    #[arg(long, value_name = "HOST")]
    cluster_host: Vec<String>,
    /// Serve tcp hosts over TLS
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
    /// Serve tcp hosts over TLS and ask clients for a certificate
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tlsverify: Option<bool>,
    /// Authorities that client certificates are checked against [default: ~/.docker/ca.pem]
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// Certificate of the API [default: ~/.docker/cert.pem]
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// Key of the API's certificate [default: ~/.docker/key.pem]
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
    /// Address of dockerd [default: unix:///var/run/docker.sock]
    #[arg(long, value_name = "HOST")]
    docker_host: Option<String>,
    /// Directory where dockerd looks for network drivers [default: /run/docker/plugins]
    #[arg(long, value_name = "DIR")]
    plugin_dir: Option<PathBuf>,
    /// Name of this host in the swarm [default: the system's]
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Label added to those of the engine; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Generic resource of this host: KIND=COUNT, or KIND=NAME for each named unit; may be repeated
    #[arg(long, value_name = "KIND=VALUE")]
    node_generic_resource: Vec<String>,
    /// Manager binary [default: swarm-manager next to this binary, then in PATH]
    #[arg(long, value_name = "FILE")]
    manager_bin: Option<PathBuf>,
    /// systemd unit that runs the manager [default: the agent runs the manager itself]
    #[arg(long, value_name = "UNIT")]
    manager_unit: Option<String>,
    /// IP address or interface advertised to other nodes when init or join names none
    #[arg(long, value_name = "ADDR")]
    default_advertise_addr: Option<String>,
    /// UDP port that other nodes send packets of encrypted networks to [default: 51820]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    encrypted_port: Option<u16>,
    /// Where to serve metrics for Prometheus, without authentication: unix://PATH or tcp://IP:PORT
    /// [default: off]
    #[arg(long, value_name = "HOST")]
    metrics_addr: Option<String>,
    /// Let the clients of other managers reach this host's containers [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    remote_access: Option<bool>,
    /// Remove unused images while the engine's disk is at least this full; 0 removes none [default:
    /// only fetched images, from 85]
    #[arg(long, value_name = "PERCENT")]
    image_gc_threshold: Option<u8>,
    /// Minimum log level [default: info]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<LogLevel>,
    /// Log format [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("could not read the configuration file {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not use the configuration file {path}")]
    Parse {
        path: PathBuf,
        #[source]
        source: Box<toml::de::Error>,
    },
    #[error("invalid {key} {value:?}")]
    Host {
        key: &'static str,
        value: String,
        #[source]
        source: InvalidEndpoint,
    },
    #[error("host {0:?} is given twice")]
    DuplicateHost(String),
    #[error("invalid label {0:?}: expected KEY=VALUE")]
    Label(String),
    #[error("invalid generic resource {0:?}: expected KIND=COUNT or KIND=NAME")]
    GenericResource(String),
    /// Managers reject a node whose description contains control characters.
    #[error("{key} {value:?} has control characters")]
    ControlCharacters { key: &'static str, value: String },
    #[error("invalid image-gc-threshold {0}: expected a percentage")]
    GcThreshold(u8),
    #[error("hostname must not be empty")]
    EmptyHostname,
    #[error("could not read this host's name; set hostname")]
    Hostname(#[source] io::Error),
}

#[derive(Debug, Clone)]
pub struct Config {
    pub state_dir: PathBuf,
    /// The API's listeners; at least one.
    pub hosts: Vec<Endpoint>,
    /// The listeners of the API for all nodes.
    pub cluster_hosts: Vec<Endpoint>,
    /// `None` serves the TCP listeners in clear text.
    pub tls: Option<TlsFiles>,
    pub docker_host: Endpoint,
    /// Where dockerd looks for network drivers.
    pub plugin_dir: PathBuf,
    pub hostname: String,
    /// Added to the engine's labels.
    pub labels: Labels,
    /// Added to the engine's generic resources.
    pub generic_resources: Vec<GenericResource>,
    /// A bare name is looked up in `PATH`.
    pub manager_bin: PathBuf,
    /// Always beside the agent's own binary.
    pub proxy_bin: PathBuf,
    /// The systemd unit that runs the manager. `None`: the agent runs the manager itself.
    pub manager_unit: Option<String>,
    pub runtime_dir: PathBuf,
    /// The IP address or interface to use when init or join names none. Empty means autodetection.
    pub default_advertise_addr: String,
    /// The UDP port of encrypted networks.
    pub encrypted_port: u16,
    /// `None` serves no metrics.
    pub metrics_addr: Option<Endpoint>,
    /// Whether the agent serves the streams that managers open to it.
    pub remote_access: bool,
    /// The percentage of the engine's disk from which the agent removes old images. Zero removes
    /// none. `None` removes only the images that the agent has fetched.
    pub image_gc_threshold: Option<u8>,
    /// The log level and format also apply to the manager.
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    /// Skips the pull of an image that is already on the host.
    pub prefer_offline_images: bool,
}

#[derive(Debug, Default)]
struct Environment {
    prefer_offline: Option<String>,
    /// `DOCKER_CERT_PATH` or `~/.docker`.
    cert_dir: PathBuf,
    exe: Option<PathBuf>,
    /// `RUNTIME_DIRECTORY`, which systemd sets.
    runtime_dir: Option<PathBuf>,
}

impl Environment {
    fn of_this_process() -> Self {
        let var = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let home = || PathBuf::from(var("HOME").unwrap_or_else(|| "/root".into())).join(".docker");

        Self {
            prefer_offline: std::env::var(PREFER_OFFLINE_VARIABLE).ok(),
            cert_dir: var("DOCKER_CERT_PATH").map_or_else(home, PathBuf::from),
            exe: std::env::current_exe().ok(),
            runtime_dir: var("RUNTIME_DIRECTORY").map(PathBuf::from),
        }
    }
}

impl Flags {
    /// Builds the configuration. Flags override the file, and the file overrides the defaults.
    pub fn config(self) -> Result<Config, ConfigError> {
        let file = match &self.config {
            Some(path) => read_file(path)?,
            None => Settings::default(),
        };
        self.settings.merge_over(file).complete(&Environment::of_this_process())
    }
}

#[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
fn read_file(path: &Path) -> Result<Settings, ConfigError> {
    let text = std::fs::File::open(path)
        .and_then(swarm_text::read)
        .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    toml::from_str(&text)
        .map_err(|source| ConfigError::Parse { path: path.to_owned(), source: Box::new(source) })
}

impl Settings {
    /// Fills unset values from `fallback`. Lists are never concatenated.
    fn merge_over(self, fallback: Self) -> Self {
        let list = |preferred: Vec<String>, fallback: Vec<String>| {
            if preferred.is_empty() { fallback } else { preferred }
        };

        Self {
            state_dir: self.state_dir.or(fallback.state_dir),
            host: list(self.host, fallback.host),
            cluster_host: list(self.cluster_host, fallback.cluster_host),
            tls: self.tls.or(fallback.tls),
            tlsverify: self.tlsverify.or(fallback.tlsverify),
            tlscacert: self.tlscacert.or(fallback.tlscacert),
            tlscert: self.tlscert.or(fallback.tlscert),
            tlskey: self.tlskey.or(fallback.tlskey),
            docker_host: self.docker_host.or(fallback.docker_host),
            plugin_dir: self.plugin_dir.or(fallback.plugin_dir),
            hostname: self.hostname.or(fallback.hostname),
            label: list(self.label, fallback.label),
            node_generic_resource: list(self.node_generic_resource, fallback.node_generic_resource),
            manager_bin: self.manager_bin.or(fallback.manager_bin),
            manager_unit: self.manager_unit.or(fallback.manager_unit),
            default_advertise_addr: self.default_advertise_addr.or(fallback.default_advertise_addr),
            encrypted_port: self.encrypted_port.or(fallback.encrypted_port),
            metrics_addr: self.metrics_addr.or(fallback.metrics_addr),
            remote_access: self.remote_access.or(fallback.remote_access),
            image_gc_threshold: self.image_gc_threshold.or(fallback.image_gc_threshold),
            log_level: self.log_level.or(fallback.log_level),
            log_format: self.log_format.or(fallback.log_format),
        }
    }

    fn complete(self, environment: &Environment) -> Result<Config, ConfigError> {
        let tls = self.tls_files(&environment.cert_dir);
        let port = if tls.is_some() { PORT_TLS } else { PORT_PLAIN };

        let host_values =
            if self.host.is_empty() { vec![DEFAULT_HOST.to_owned()] } else { self.host };
        let mut hosts = Vec::new();
        for value in host_values {
            let host = endpoint("host", &value, port)?;
            if hosts.contains(&host) {
                return Err(ConfigError::DuplicateHost(value));
            }
            hosts.push(host);
        }

        // Agents that share a machine have other sockets, and must not compete for this one.
        let has_default_cluster_host = self.cluster_host.is_empty()
            && hosts.iter().any(|host| host.to_string() == DEFAULT_HOST);
        let cluster_hosts = if has_default_cluster_host {
            vec![DEFAULT_CLUSTER_HOST.to_owned()]
        } else {
            self.cluster_host
        };
        let cluster_hosts = cluster_hosts
            .iter()
            .map(|value| endpoint("cluster-host", value, port))
            .collect::<Result<_, _>>()?;

        let docker_host = self.docker_host.as_deref().unwrap_or(DEFAULT_DOCKER_HOST);
        let hostname = match self.hostname {
            Some(name) if name.trim().is_empty() => return Err(ConfigError::EmptyHostname),
            Some(name) => name,
            None => system_hostname()?,
        };

        let described = [
            ("hostname", std::slice::from_ref(&hostname)),
            ("label", &self.label),
            ("node-generic-resource", &self.node_generic_resource),
        ];
        for (key, values) in described {
            if let Some(value) = values.iter().find(|value| value.contains(char::is_control)) {
                return Err(ConfigError::ControlCharacters { key, value: value.clone() });
            }
        }

        Ok(Config {
            state_dir: self.state_dir.unwrap_or_else(|| DEFAULT_STATE_DIR.into()),
            hosts,
            cluster_hosts,
            tls,
            docker_host: endpoint("docker-host", docker_host, PORT_PLAIN)?,
            plugin_dir: self.plugin_dir.unwrap_or_else(|| DEFAULT_PLUGIN_DIR.into()),
            hostname,
            labels: self.label.iter().map(|label| parse_label(label)).collect::<Result<_, _>>()?,
            generic_resources: self
                .node_generic_resource
                .iter()
                .map(|text| parse_resource(text))
                .collect::<Result<_, _>>()?,
            manager_bin: self
                .manager_bin
                .unwrap_or_else(|| find_manager(environment.exe.as_deref())),
            proxy_bin: environment.exe.clone().unwrap_or_default().with_file_name(PROXY_BINARY),
            manager_unit: self.manager_unit,
            runtime_dir: environment
                .runtime_dir
                .clone()
                .unwrap_or_else(|| DEFAULT_RUNTIME_DIR.into()),
            default_advertise_addr: self.default_advertise_addr.unwrap_or_default(),
            encrypted_port: self.encrypted_port.unwrap_or(TUNNEL_PORT),
            metrics_addr: self
                .metrics_addr
                .map(|value| endpoint("metrics-addr", &value, PORT_METRICS))
                .transpose()?,
            remote_access: self.remote_access.unwrap_or(true),
            image_gc_threshold: match self.image_gc_threshold {
                Some(percent @ 101..) => return Err(ConfigError::GcThreshold(percent)),
                percent => percent,
            },
            log_level: self.log_level.unwrap_or_default(),
            log_format: self.log_format.unwrap_or_default(),
            prefer_offline_images: environment.prefer_offline.as_deref() == Some("1"),
        })
    }

    /// As in dockerd, `--tlsverify` enables TLS with client certificates, and `--tls` enables it
    /// without them.
    fn tls_files(&self, cert_dir: &Path) -> Option<TlsFiles> {
        let verify = self.tlsverify.unwrap_or(false);
        if !verify && !self.tls.unwrap_or(false) {
            return None;
        }

        let file =
            |given: &Option<PathBuf>, name| given.clone().unwrap_or_else(|| cert_dir.join(name));
        Some(TlsFiles {
            cert: file(&self.tlscert, "cert.pem"),
            key: file(&self.tlskey, "key.pem"),
            client_ca: if verify { Some(file(&self.tlscacert, "ca.pem")) } else { None },
        })
    }
}

fn endpoint(key: &'static str, value: &str, default_port: u16) -> Result<Endpoint, ConfigError> {
    Endpoint::parse(value, default_port).map_err(|source| ConfigError::Host {
        key,
        value: value.to_owned(),
        source,
    })
}

fn parse_label(label: &str) -> Result<(String, String), ConfigError> {
    match label.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.to_owned()))
        }
        _ => Err(ConfigError::Label(label.to_owned())),
    }
}

fn parse_resource(text: &str) -> Result<GenericResource, ConfigError> {
    let refuse = || ConfigError::GenericResource(text.to_owned());
    let (kind, value) =
        text.split_once('=').map(|(kind, value)| (kind.trim(), value.trim())).ok_or_else(refuse)?;
    if kind.is_empty() || value.is_empty() {
        return Err(refuse());
    }

    match value.parse::<i64>() {
        Ok(value) if value < 0 => Err(refuse()),
        Ok(value) => Ok(GenericResource::Discrete { kind: kind.to_owned(), value }),
        Err(_) => Ok(GenericResource::Named { kind: kind.to_owned(), value: value.to_owned() }),
    }
}

#[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
fn find_manager(exe: Option<&Path>) -> PathBuf {
    let beside = exe.and_then(Path::parent).map(|dir| dir.join(MANAGER_BINARY));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| MANAGER_BINARY.into())
}

fn system_hostname() -> Result<String, ConfigError> {
    let name = nix::unistd::gethostname().map_err(|errno| ConfigError::Hostname(errno.into()))?;
    name.into_string().map_err(|_| ConfigError::Hostname(io::Error::other("it is not UTF-8")))
}

impl Config {
    /// Returns the non-loopback TCP listeners without client authentication. Any client that
    /// reaches one has root on this host.
    #[must_use]
    pub fn exposed_hosts(&self) -> Vec<&Endpoint> {
        let verifies_clients = self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        if verifies_clients {
            return Vec::new();
        }

        self.hosts.iter().chain(&self.cluster_hosts).filter(|host| is_exposed(host)).collect()
    }
}

fn is_exposed(host: &Endpoint) -> bool {
    let Endpoint::Tcp(authority) = host else { return false };

    let mut addresses = authority.to_socket_addrs().into_iter().flatten().peekable();
    let is_unresolved = addresses.peek().is_none();
    is_unresolved || addresses.any(|address| !address.ip().to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    fn settings(args: &[&str]) -> Settings {
        Flags::try_parse_from([&["swarm-agent"], args].concat()).expect("flags parse").settings
    }

    fn complete(settings: Settings) -> Result<Config, ConfigError> {
        let environment = Environment {
            prefer_offline: None,
            cert_dir: "/certs".into(),
            ..Environment::default()
        };
        settings.complete(&environment)
    }

    #[test]
    fn defaults_point_at_the_local_dockerd() {
        let config = complete(settings(&[])).expect("completes");
        assert_eq!(config.state_dir, Path::new("/var/lib/swarm"));
        assert_eq!(config.hosts, [Endpoint::Unix("/run/swarm/swarm.sock".into())]);
        assert_eq!(config.docker_host, Endpoint::Unix("/var/run/docker.sock".into()));
        assert_eq!(
            (config.tls.is_none(), config.log_level, config.prefer_offline_images),
            (true, LogLevel::Info, false)
        );
        assert_eq!(config.manager_bin, Path::new("swarm-manager"));
        assert_eq!(config.metrics_addr, None);
        assert!(!config.hostname.is_empty());
    }

    #[test]
    fn flags_win_over_the_file_and_lists_are_not_mixed() {
        let file: Settings = toml::from_str(
            "state-dir = \"/a\"\nhost = [\"unix:///f.sock\"]\nlabel = [\"a=1\", \"b=2\"]\nlog-level = \"debug\"\ntlsverify = true\n",
        )
        .expect("file parses");
        let config = complete(
            settings(&["--label", "c=x=y", "--state-dir=/b", "--tlsverify=false"]).merge_over(file),
        )
        .expect("completes");
        assert_eq!(config.state_dir, Path::new("/b"));
        assert_eq!(config.hosts, [Endpoint::Unix("/f.sock".into())]);
        assert_eq!(config.labels, Labels::from([("c".into(), "x=y".into())]));
        assert_eq!((config.log_level, config.tls), (LogLevel::Debug, None));
    }

    #[test]
    fn unknown_keys_and_wrong_types_are_refused_by_name() {
        let refused = |text| toml::from_str::<Settings>(text).expect_err("is refused").to_string();
        assert!(refused("statedir = \"/a\"").contains("unknown field `statedir`"));
        assert!(refused("config = \"/a\"").contains("unknown field `config`"));
        assert!(refused("host = \"unix:///a\"").contains("host"));
        assert!(refused("log-level = \"loud\"").contains("loud"));
    }

    #[test]
    fn tls_is_as_dockerd_reads_its_flags() {
        let tls = |args: &[&str]| complete(settings(args)).expect("completes").tls;
        let files = |client_ca: Option<&str>| TlsFiles {
            cert: "/certs/cert.pem".into(),
            key: "/certs/key.pem".into(),
            client_ca: client_ca.map(PathBuf::from),
        };
        assert_eq!(tls(&["--tls"]), Some(files(None)));
        assert_eq!(tls(&["--tlsverify"]), Some(files(Some("/certs/ca.pem"))));
        assert_eq!(tls(&["--tls", "--tlscacert", "/x"]), Some(files(None)));
        assert_eq!(tls(&["--tlsverify", "--tlscacert", "/x"]), Some(files(Some("/x"))));
    }

    #[test]
    fn clear_text_beyond_this_machine_is_noticed() {
        let exposed = |args: &[&str]| {
            let config = complete(settings(args)).expect("completes");
            config.exposed_hosts().iter().map(|host| host.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            exposed(&["-H", "tcp://127.0.0.1:1", "-H", "unix:///s", "-H", "tcp://[::1]:1"]),
            ""
        );
        assert_eq!(
            exposed(&["-H", "tcp://0.0.0.0:1", "-H", "tcp://10.0.0.1"]),
            "tcp://0.0.0.0:1 tcp://10.0.0.1:2375"
        );
        assert_eq!(exposed(&["--tls", "-H", "tcp://10.0.0.1"]), "tcp://10.0.0.1:2376");
        assert_eq!(exposed(&["--tlsverify", "-H", "tcp://10.0.0.1"]), "");
    }

    #[test]
    fn bad_values_are_named() {
        let refused = |args: &[&str]| complete(settings(args)).expect_err("is refused").to_string();
        assert_eq!(refused(&["-H", "http://x"]), "invalid host \"http://x\"");
        assert_eq!(
            refused(&["-H", "unix:///a", "-H", "unix:///a"]),
            "host \"unix:///a\" is given twice"
        );
        assert_eq!(refused(&["--docker-host", "unix://"]), "invalid docker-host \"unix://\"");
        assert_eq!(
            refused(&["--node-generic-resource", "GPU"]),
            "invalid generic resource \"GPU\": expected KIND=COUNT or KIND=NAME"
        );
        assert_eq!(refused(&["--label", "x"]), "invalid label \"x\": expected KEY=VALUE");
        assert_eq!(refused(&["--hostname", " "]), "hostname must not be empty");
        assert_eq!(
            refused(&["--hostname", "h1\u{1b}[2J"]),
            "hostname \"h1\\u{1b}[2J\" has control characters"
        );
        assert_eq!(refused(&["--label", "a=b\n"]), "label \"a=b\\n\" has control characters");
    }
}
