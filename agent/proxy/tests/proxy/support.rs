//! Runs the proxy's binary, and plays its agent.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_protocol::{
    frame::{self, FrameDecoder},
    proxy::{FromProxy, KeyedCertificate, ProxyConfig, Readiness, RoutedTask, ToProxy},
};
use swarm_types::{NetworkId, NodeId, ServiceId, ServiceSpec, TaskId};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, UnixStream},
    process::{Child, Command},
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn until<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = probe().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The kernel gives the port to no other test while the socket lives, but a listener with
/// `SO_REUSEADDR` can bind it.
pub(crate) fn reserve_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into()).unwrap();
    socket.set_reuseaddr(true).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

pub(crate) fn self_signed(name: &str) -> KeyedCertificate {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    KeyedCertificate { chain: cert.pem(), key: signing_key.serialize_pem() }
}

pub(crate) struct TestProxy {
    pub http_port: u16,
    pub https_port: u16,
    /// Reserved for tasks, on all loopback addresses.
    pub task_port: u16,
    /// [`Self::apply`] sends the changes.
    pub config: ProxyConfig,
    /// The oldest first.
    pub processes: Vec<Child>,
    pub directory: TempDir,
    control: Option<(UnixStream, FrameDecoder)>,
    sent: ProxyConfig,
    seq: u64,
    _reservations: [(TcpSocket, u16); 3],
}

impl TestProxy {
    /// The proxy has no configuration yet. `config` has a default certificate.
    pub(crate) async fn start() -> Self {
        let reservations = [(); 3].map(|()| reserve_port());
        let mut proxy = Self {
            http_port: reservations[0].1,
            https_port: reservations[1].1,
            task_port: reservations[2].1,
            config: ProxyConfig::default(),
            processes: Vec::new(),
            directory: TempDir::new().unwrap(),
            control: None,
            sent: ProxyConfig::default(),
            seq: 0,
            _reservations: reservations,
        };
        proxy.config.certificates.insert(String::new(), Arc::new(self_signed("default.test")));
        proxy.launch(&[]).await;
        proxy
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarm-proxy"));
        command
            .arg("--control-socket")
            .arg(self.directory.path().join("proxy.sock"))
            .kill_on_drop(true);
        command.arg(format!("--launch-id={}", self.processes.len()));
        command.args([
            format!("--http-port={}", self.http_port),
            format!("--https-port={}", self.https_port),
        ]);
        command.stdout(
            File::options()
                .create(true)
                .append(true)
                .open(self.directory.path().join("access.log"))
                .unwrap(),
        );
        command
    }

    /// Starts a process, and waits until it has the control socket. Sends no configuration.
    pub(crate) async fn launch(&mut self, flags: &[&str]) {
        let hello = FromProxy::Hello { launch_id: self.processes.len().to_string() };
        self.processes.push(self.command().args(flags).spawn().unwrap());
        self.sent = ProxyConfig::default();
        until("the control socket", async || {
            self.control = Some((
                UnixStream::connect(self.directory.path().join("proxy.sock")).await.ok()?,
                FrameDecoder::default(),
            ));
            self.receive().await.filter(|message| *message == hello)
        })
        .await;
    }

    /// Replaces the routes. The services have the numbers 0, 1 and so on.
    pub(crate) fn set_services(&mut self, specs: &[ServiceSpec]) {
        let services: Vec<_> =
            (0..).map(|number| ServiceId::from_random([number; 16])).zip(specs).collect();
        let routes = swarm_routing::compile(&services, &self.config.spec).routes;
        self.config.routes =
            routes.into_iter().map(|route| (route.name.clone(), Arc::new(route))).collect();
    }

    /// The task has the address 127.0.0.`number`.
    pub(crate) fn set_task(&mut self, service: u8, number: u8, readiness: Readiness) {
        let task = RoutedTask {
            service: ServiceId::from_random([service; 16]),
            node: NodeId::from_random([0; 16]),
            network: NetworkId::from_random([0; 16]),
            address: Ipv4Addr::new(127, 0, 0, number),
            is_encrypted: false,
            ports: [self.task_port].into(),
            readiness,
            lifecycle: Default::default(),
        };
        self.config.tasks.insert(
            TaskId::from_random([service, number].repeat(8).try_into().unwrap()),
            Arc::new(task),
        );
    }

    /// Returns the problems.
    pub(crate) async fn apply(&mut self) -> Vec<String> {
        self.send_update().await;
        self.wait_for_ack().await
    }

    pub(crate) async fn send_update(&mut self) {
        self.seq += 1;
        let previous = std::mem::replace(&mut self.sent, self.config.clone());
        self.send(ToProxy::Update { seq: self.seq, delta: self.config.changes_since(&previous) })
            .await;
    }

    pub(crate) async fn wait_for_ack(&mut self) -> Vec<String> {
        loop {
            match self.receive().await.unwrap() {
                FromProxy::Applied { seq, problems, .. } if seq == self.seq => return problems,
                _ => {}
            }
        }
    }

    pub(crate) async fn metrics(&mut self) -> String {
        self.send(ToProxy::Metrics).await;
        let Some(FromProxy::Metrics(text)) = self.receive().await else {
            panic!("the proxy sent no metrics")
        };
        text
    }

    /// Returns a field of `/proc/PID/status` of the newest process.
    pub(crate) fn status_field(&self, name: &str) -> String {
        let status = fs::read_to_string(format!(
            "/proc/{}/status",
            self.processes.last().unwrap().id().unwrap()
        ))
        .unwrap();
        status
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
            .unwrap()
            .trim()
            .to_owned()
    }

    pub(crate) async fn send(&mut self, message: ToProxy) {
        self.control
            .as_mut()
            .unwrap()
            .0
            .write_all(&frame::encode(&message).unwrap())
            .await
            .unwrap();
    }

    pub(crate) async fn receive(&mut self) -> Option<FromProxy> {
        let (stream, decoder) = self.control.as_mut().unwrap();
        loop {
            if let Some(message) = decoder.next_value().unwrap() {
                return Some(message);
            }
            let mut bytes = Vec::with_capacity(4096);
            tokio::time::timeout(TIMEOUT, stream.read_buf(&mut bytes))
                .await
                .unwrap()
                .ok()
                .filter(|length| *length > 0)?;
            decoder.extend(&bytes);
        }
    }
}
