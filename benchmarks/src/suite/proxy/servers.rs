//! Configures the three proxies alike: 500 hosts with a plain and a TLS route each, one P-256
//! certificate, and one task on loopback.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    process::{Child, Command},
    sync::Arc,
    time::Duration,
};
use swarm_protocol::{
    frame,
    proxy::{KeyedCertificate, ProxyConfig, Readiness, RoutedTask, ToProxy},
};
use swarm_testkit::{bin_dir, until};
use swarm_types::{
    Labels, NetworkAttachmentConfig, NetworkId, NodeId, ProxySpec, ServiceId, ServiceSpec, TaskId,
};
use tempfile::TempDir;

const HOSTS: u128 = 500;
/// Traefik tries its rules in order, so a host in the middle has the average cost.
pub(super) const HOST: &str = "h250.bench.test";
const TIMEOUT: Duration = Duration::from_secs(60);
const HAPROXY_DEFAULTS: &str = "maxconn 6000\ndefaults\nmode http\ntimeout client 180s\ntimeout server 180s\ntimeout connect 5s";

#[derive(Clone, Copy)]
pub(super) enum Product<'a> {
    Traefik,
    Haproxy,
    Swarm,
    /// The directory of another build.
    Baseline(&'a Path),
}

/// Kills its process when dropped.
pub(super) struct Server(Child);

impl Server {
    fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("could not start {command:?}"))
    }

    fn spawn_haproxy(directory: &Path, file: &str, config: &str) -> Result<Self> {
        fs::write(directory.join(file), config)?;
        Self::spawn(Command::new("haproxy").args(["-f", file]).current_dir(directory))
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("could not stop process {}: {error}", self.pid());
        }
    }
}

pub(super) struct Site {
    pub http_port: u16,
    pub https_port: u16,
    pub task_port: u16,
    /// The address of its HTTPS port.
    pub traefik_address: Ipv4Addr,
    pub spec: ProxySpec,
    /// The labels of a further service, which only our proxy serves.
    pub neighbour: Option<Labels>,
    certificate: KeyedCertificate,
    client: Arc<rustls::ClientConfig>,
    directory: TempDir,
}

impl Site {
    pub(super) fn new() -> Result<Self> {
        // Outside the range of outgoing connections, which could take a port between two rounds.
        let free: Vec<u16> = (20_000..30_000)
            .filter(|port| TcpListener::bind(("0.0.0.0", *port)).is_ok())
            .take(3)
            .collect();
        let [http_port, https_port, task_port] =
            free[..].try_into().context("too few free ports")?;
        let directory = TempDir::new()?;
        let rcgen::CertifiedKey { cert, signing_key } =
            rcgen::generate_simple_self_signed(["*.bench.test".to_owned()])?;
        let certificate = KeyedCertificate { chain: cert.pem(), key: signing_key.serialize_pem() };
        fs::write(
            directory.path().join("site.pem"),
            format!("{}{}", certificate.chain, certificate.key),
        )?;
        let mut roots = rustls::RootCertStore::empty();
        roots.add(cert.der().clone())?;
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ));
        let client = Arc::new(
            builder
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_no_client_auth(),
        );
        Ok(Self {
            http_port,
            https_port,
            task_port,
            traefik_address: Ipv4Addr::LOCALHOST,
            spec: ProxySpec::default(),
            neighbour: None,
            certificate,
            client,
            directory,
        })
    }

    pub(super) fn start_task(&self) -> Result<Server> {
        let task_port = self.task_port;
        let response =
            format!("http-request return content-type text/plain string {}", "x".repeat(100));
        let config = format!(
            "global\nnbthread 1\n{HAPROXY_DEFAULTS}\nfrontend task\nbind 127.0.0.1:{task_port}\n{response}\n"
        );
        Server::spawn_haproxy(self.directory.path(), "task.cfg", &config)
    }

    /// Starts a task that accepts large heads, and has 100 KB of text at `/large`. Also returns its
    /// port.
    pub(super) fn start_large_task(&self) -> Result<(Server, u16)> {
        let port = (self.task_port + 1..30_000)
            .find(|port| TcpListener::bind(("0.0.0.0", *port)).is_ok())
            .context("no free port")?;
        fs::write(
            self.directory.path().join("large.txt"),
            String::from_iter((0..20_000).map(|_| format!("{:04x} ", rand::random::<u16>()))),
        )?;
        let response = "http-request return content-type text/plain";
        let config = format!(
            "global\nnbthread 1\ntune.bufsize 131072\n{HAPROXY_DEFAULTS}\nfrontend task\nbind 127.0.0.1:{port}\n\
            {response} file large.txt if {{ path /large }}\n{response} string x\n"
        );
        Ok((Server::spawn_haproxy(self.directory.path(), "large.cfg", &config)?, port))
    }

    /// Returns the open connection after a successful response.
    pub(super) fn request_by_tls(&self) -> Result<TcpStream> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.https_port))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut stream = rustls::StreamOwned::new(
            rustls::ClientConnection::new(Arc::clone(&self.client), HOST.try_into()?)?,
            socket,
        );
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())?;
        let status = BufReader::new(&mut stream).lines().next().context("no response")??;
        ensure!(status.starts_with("HTTP/1.1 200"), "{status}");
        Ok(stream.sock)
    }

    pub(super) fn start_proxy(&self, product: Product<'_>) -> Result<Server> {
        let server = match product {
            Product::Traefik => self.start_traefik(),
            Product::Haproxy => self.start_haproxy(),
            Product::Swarm => self.start_ours(&bin_dir()?),
            Product::Baseline(programs) => self.start_ours(programs),
        }?;
        until("the first response", TIMEOUT, || self.request_by_tls())?;
        Ok(server)
    }

    fn start_traefik(&self) -> Result<Server> {
        let mut config =
            json!({"tls": {"certificates": [{"certFile": "site.pem", "keyFile": "site.pem"}]}});
        for (_, name) in names() {
            let http = &mut config["http"];
            let rule = format!("Host(`{name}.bench.test`)");
            http["routers"][&name] = json!({"rule": rule, "service": name, "entryPoints": ["web"]});
            http["routers"][format!("{name}-tls")] =
                json!({"rule": rule, "service": name, "entryPoints": ["websecure"], "tls": {}});
            http["services"][&name] = json!({"loadBalancer": {"servers": [{"url": format!("http://127.0.0.1:{}", self.task_port)}]}});
        }
        fs::write(self.directory.path().join("routes.yml"), config.to_string())?;
        let mut command = Command::new("traefik");
        command.args([
            "--global.checknewversion=false",
            "--providers.file.filename=routes.yml",
            "--metrics.prometheus.entrypoint=web",
        ]);
        command.arg(format!("--entrypoints.web.address=127.0.0.1:{}", self.http_port));
        command.arg(format!(
            "--entrypoints.websecure.address={}:{}",
            self.traefik_address, self.https_port
        ));
        Server::spawn(command.current_dir(&self.directory))
    }

    /// HAProxy always counts the requests of each backend.
    fn start_haproxy(&self) -> Result<Server> {
        let Self { http_port, https_port, task_port, .. } = self;
        let hosts =
            String::from_iter(names().map(|(_, name)| format!("{name}.bench.test {name}\n")));
        fs::write(self.directory.path().join("hosts.map"), hosts)?;
        let mut config = format!(
            "global\n{HAPROXY_DEFAULTS}\noption forwardfor\nhttp-reuse always\nfrontend site\nbind 127.0.0.1:{http_port}\n\
            bind 127.0.0.1:{https_port} ssl crt site.pem alpn h2,http/1.1\nuse_backend %[req.hdr(host),lower,map(hosts.map)]\n"
        );
        config.extend(
            names().map(|(_, name)| format!("backend {name}\nserver task 127.0.0.1:{task_port}\n")),
        );
        Server::spawn_haproxy(self.directory.path(), "proxy.cfg", &config)
    }

    fn start_ours(&self, programs: &Path) -> Result<Server> {
        let socket = self.directory.path().join("proxy.sock");
        let mut command = Command::new(programs.join("swarm-proxy"));
        command.args([
            format!("--http-port={}", self.http_port),
            format!("--https-port={}", self.https_port),
        ]);
        let server =
            Server::spawn(command.args(["--launch-id=bench", "--control-socket"]).arg(&socket))?;
        let update = ToProxy::Update {
            seq: 1,
            delta: self.build_config()?.changes_since(&ProxyConfig::default()),
        };
        let mut control =
            until("the control socket", TIMEOUT, || Ok(UnixStream::connect(&socket)?))?;
        control.write_all(&frame::encode(&update)?)?;
        // The proxy closes the connection after it has read the update.
        control.shutdown(std::net::Shutdown::Write)?;
        std::io::copy(&mut control, &mut std::io::sink())?;
        Ok(server)
    }

    fn build_config(&self) -> Result<ProxyConfig> {
        let mut config =
            ProxyConfig { spec: Arc::new(self.spec.clone()), ..ProxyConfig::default() };
        config.certificates.insert("*.bench.test".into(), Arc::new(self.certificate.clone()));
        let mut specs = Vec::new();
        let neighbour = self
            .neighbour
            .clone()
            .map(|labels| (labels, HOSTS.to_be_bytes(), "neighbour".to_owned()));
        for (labels, id, name) in names()
            .map(|(id, name)| (labels(&name, self.task_port).into(), id, name))
            .chain(neighbour)
        {
            let mut spec = ServiceSpec { labels, name, ..ServiceSpec::default() };
            spec.task_template
                .networks
                .push(NetworkAttachmentConfig { target: "front".into(), ..Default::default() });
            let task = RoutedTask {
                service: ServiceId::from_random(id),
                node: NodeId::from_random(id),
                network: NetworkId::from_random(id),
                address: Ipv4Addr::LOCALHOST,
                is_encrypted: false,
                ports: [self.task_port].into(),
                readiness: Readiness::InService,
                lifecycle: Default::default(),
            };
            specs.push((task.service, spec));
            config.tasks.insert(TaskId::from_random(id), Arc::new(task));
        }
        let compiled = swarm_routing::compile(
            &Vec::from_iter(specs.iter().map(|(id, spec)| (*id, spec))),
            &config.spec,
        );
        ensure!(compiled.problems.is_empty(), "the routes have problems: {:?}", compiled.problems);
        config.routes = compiled
            .routes
            .into_iter()
            .map(|route| (route.name.clone(), Arc::new(route)))
            .collect();
        Ok(config)
    }
}

/// Returns the bytes of an id and a name for each host.
fn names() -> impl Iterator<Item = ([u8; 16], String)> {
    (0..HOSTS).map(|number| (number.to_be_bytes(), format!("h{number:03}")))
}

/// Routes `NAME.bench.test` by HTTP and HTTPS.
pub(super) fn labels(name: &str, port: u16) -> [(String, String); 5] {
    let rule = format!("Host(`{name}.bench.test`)");
    [
        ("traefik.enable".into(), "true".into()),
        (format!("traefik.http.routers.{name}.rule"), rule.clone()),
        (format!("traefik.http.routers.{name}-tls.rule"), rule),
        (format!("traefik.http.routers.{name}-tls.tls"), "true".into()),
        (format!("traefik.http.services.{name}.loadbalancer.server.port"), port.to_string()),
    ]
}
