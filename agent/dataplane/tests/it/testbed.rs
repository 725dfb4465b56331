//! Simulates hosts and containers with network namespaces and plain sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use swarm_dataplane::{
    Dataplane, DesiredState, Netns, Network, Peer, Prefix, Subnet, TaskAddresses, UserspaceTunnel,
};

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const NET: &str = "net0123456789";

static TESTBEDS: AtomicU32 = AtomicU32::new(0);

/// Two hosts on one link, and their containers. Dropping it removes everything.
pub(crate) struct Testbed {
    name: String,
    pub(crate) planes: Vec<Dataplane>,
    pinned: Vec<String>,
    dir: tempfile::TempDir,
}

/// The entry point of the userspace tunnel process.
#[test]
#[ignore = "not a test: other tests start it"]
fn userspace_tunnel() {
    swarm_dataplane::run_userspace_tunnel().expect("a socket");
}

fn build_tunnel_command(program: &Path, prefix: Prefix) -> Command {
    let mut command = Command::new(program);
    command.args(["--exact", "--ignored", "--nocapture", "testbed::userspace_tunnel"]);
    // The last argument identifies the host in the process list.
    command.arg(prefix.to_string());

    // SAFETY: `setsid` is async-signal-safe.
    unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) };
    command
}

impl Testbed {
    pub(crate) fn new() -> Self {
        let name = format!("dp{}x{}", std::process::id(), TESTBEDS.fetch_add(1, Ordering::Relaxed));
        let mut bed = Self {
            name,
            planes: Vec::new(),
            pinned: Vec::new(),
            dir: tempfile::tempdir().expect("a directory"),
        };
        for host in [1, 2] {
            let namespace = bed.pin(&format!("h{host}"));
            bed.planes.push(bed.plane(host, namespace));
        }
        let one = bed.full_name("h1");
        let two = bed.full_name("h2");
        ip(&format!("-n {one} link add wire type veth peer name wire netns {two}"));
        for (host, address) in [(&one, "192.0.2.1/24"), (&two, "192.0.2.2/24")] {
            ip(&format!("-n {host} addr add {address} dev wire"));
            ip(&format!("-n {host} link set wire up"));
        }
        bed
    }

    /// Creates the dataplane of a newly started agent on host 1 or 2.
    pub(crate) fn plane(&self, host: u8, namespace: Netns) -> Dataplane {
        Dataplane::new(self.prefix(host), namespace, self.userspace_tunnel(host))
            .with_port_record(self.dir.path().join(format!("{host}.json")))
    }

    pub(crate) fn userspace_tunnel(&self, host: u8) -> UserspaceTunnel {
        let prefix = self.prefix(host);
        UserspaceTunnel {
            program: std::env::current_exe().expect("this program"),
            build_command: Arc::new(move |program| build_tunnel_command(program, prefix)),
            socket: self.dir.path().join(format!("{host}.sock")),
            log: self.dir.path().join(format!("{host}.log")),
        }
    }

    pub(crate) fn prefix(&self, host: u8) -> Prefix {
        Prefix::of(&format!("{}{host}", self.name))
    }

    pub(crate) fn full_name(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    /// Opens or creates a namespace.
    pub(crate) fn pin(&mut self, name: &str) -> Netns {
        let full = self.full_name(name);
        let (namespace, _) = Netns::ensure(&full).expect("a namespace (these tests need root)");
        ip(&format!("-n {full} link set lo up"));
        self.pinned.push(full);
        namespace
    }

    /// Creates a client outside the cluster at 198.51.100.2. It reaches host 1 at 198.51.100.1.
    pub(crate) fn external_client(&mut self) -> Netns {
        let client = self.pin("client");
        let entry = self.full_name("h1");
        let external_client = self.full_name("client");
        ip(&format!("-n {external_client} link add eth0 type veth peer name out netns {entry}"));
        ip(&format!("-n {external_client} addr add 198.51.100.2/24 dev eth0"));
        ip(&format!("-n {external_client} link set eth0 up"));
        ip(&format!("-n {entry} addr add 198.51.100.1/24 dev out"));
        ip(&format!("-n {entry} link set out up"));
        client
    }

    /// A container with one address of the network on host 1 or 2.
    pub(crate) fn container(&mut self, host: usize, address: Ipv4Addr) -> Netns {
        let name = format!("c{}", address.octets()[3]);
        let namespace = self.pin(&name);
        let host_name = self.full_name(&format!("h{host}"));
        let full = self.full_name(&name);
        let link =
            self.planes[host - 1].create_link(NET, address, &full, None, 1450).expect("a link");
        ip(&format!("-n {host_name} link set {link} netns {full}"));
        ip(&format!("-n {full} link set {link} name eth0"));
        ip(&format!("-n {full} addr add {address}/24 dev eth0"));
        ip(&format!("-n {full} link set eth0 up"));
        namespace
    }

    /// Creates a container that also has an address in `fd00::/64`, with the routes that the driver
    /// would request.
    pub(crate) fn dual_container(
        &mut self,
        host: usize,
        address: Ipv4Addr,
        ipv6: Ipv6Addr,
    ) -> Netns {
        let name = format!("c{}", address.octets()[3]);
        let namespace = self.pin(&name);
        let host_name = self.full_name(&format!("h{host}"));
        let full = self.full_name(&name);
        let router = "fd00::1".parse().expect("an address");
        let task = TaskAddresses { ipv4: address, ipv6: Some((ipv6, router)) };
        let link = self.planes[host - 1].create_link(NET, task, &full, None, 1430).expect("a link");
        ip(&format!("-n {host_name} link set {link} netns {full}"));
        ip(&format!("-n {full} link set {link} name eth0"));
        ip(&format!("-n {full} addr add {address}/24 dev eth0"));
        ip(&format!("-n {full} addr add {ipv6}/64 dev eth0 nodad"));
        ip(&format!("-n {full} link set eth0 up"));
        ip(&format!("-n {full} route add {router}/128 dev eth0"));
        for half in ["fd00::/65", "fd00:0:0:0:8000::/65"] {
            ip(&format!("-n {full} route add {half} via {router}"));
        }
        let [a, b, c, _] = address.octets();
        ip(&format!("-n {full} route add default via {a}.{b}.{c}.1"));
        ip(&format!("-n {full} route add default via {router}"));
        namespace
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        for plane in &mut self.planes {
            plane.clear().expect("an empty host");
        }
        for name in &self.pinned {
            Netns::remove(name).expect("a namespace that can be removed");
        }
    }
}

/// Runs `ip` and expects it to succeed.
pub(crate) fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split_whitespace()).output().expect("ip");
    assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The desired state of node 1 or 2. `tasks` pairs nodes with addresses.
pub(crate) fn desired(
    node: u16,
    tasks: &[(u16, Ipv4Addr)],
    services: &[(Ipv4Addr, &[Ipv4Addr])],
) -> DesiredState {
    let vtep = |node: u16| Ipv4Addr::from(u32::from(Ipv4Addr::new(192, 0, 2, 0)) + u32::from(node));
    let other = 3 - node;
    let network = Network {
        vni: 4100,
        subnets: vec![Subnet {
            range: "10.0.1.0/24".parse().expect("a subnet"),
            gateway: Ipv4Addr::new(10, 0, 1, 1).into(),
        }],
        mtu: 1450,
        tcp_mtu: None,
        encrypted: false,
        local: tasks
            .iter()
            .filter(|(on, _)| *on == node)
            .map(|(_, task)| IpAddr::V4(*task))
            .collect(),
        transit: Default::default(),
        avoided: Default::default(),
        contested: Default::default(),
        remote: tasks
            .iter()
            .filter(|(on, _)| *on != node)
            .map(|(on, task)| (IpAddr::V4(*task), *on))
            .collect(),
        services: services
            .iter()
            .map(|(vip, tasks)| {
                (
                    IpAddr::V4(*vip),
                    tasks.iter().map(|task| IpAddr::V4(*task)).collect::<BTreeSet<_>>(),
                )
            })
            .collect(),
    };
    DesiredState {
        node,
        vtep: vtep(node).into(),
        data_port: 4789,
        nodes: BTreeMap::from([(other, Peer { vtep: vtep(other).into() })]),
        networks: BTreeMap::from([(NET.to_owned(), network)]),
        mesh: None,
        tunnel: None,
        checks_ingress_sources: false,
    }
}

/// Starts a server that sends its name and the client's address to `count` clients.
pub(crate) fn serve(
    namespace: &Netns,
    name: &'static str,
    port: u16,
    count: usize,
) -> std::thread::JoinHandle<()> {
    serve_at(namespace, Ipv4Addr::UNSPECIFIED.into(), name, port, count)
}

/// Like [`serve`], on one address. `::` covers both address families.
pub(crate) fn serve_at(
    namespace: &Netns,
    at: IpAddr,
    name: &'static str,
    port: u16,
    count: usize,
) -> std::thread::JoinHandle<()> {
    let listener = namespace
        .enter(|| Ok(TcpListener::bind((at, port)).expect("a free port")))
        .expect("a listener");
    std::thread::spawn(move || {
        for _ in 0..count {
            let (mut client, from) = listener.accept().expect("a client");
            write!(client, "{name} {}", from.ip().to_canonical()).expect("an answer");
        }
    })
}

/// Connects from `namespace` and returns the server's response.
pub(crate) fn query(namespace: &Netns, to: (impl Into<IpAddr>, u16)) -> String {
    let to = SocketAddr::new(to.0.into(), to.1);
    let result = namespace.enter(|| {
        let mut answer = String::new();
        let mut stream = TcpStream::connect_timeout(&to, TIMEOUT).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.read_to_string(&mut answer).expect("an answer");
        Ok(answer)
    });
    result.expect("a namespace to ask from")
}
