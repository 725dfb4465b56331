//! Connects the hosts with a bridge in a separate network namespace.
//!
//! In the machine's own namespace, a dockerd there would send bridged frames through its firewall.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use nix::sched::{CloneFlags, setns};

use crate::output::{run, run_with_input};

/// The switch of one testbed and the address plan of its hosts.
#[derive(Debug)]
pub(crate) struct Switch {
    /// The testbed's name, which is the prefix of all its namespaces.
    testbed: String,
    /// The testbed's number, which selects its /24 from the end of 10.0.0.0/16.
    number: u8,
    /// The routes that the test has given each host.
    routes: Mutex<BTreeMap<u8, String>>,
}

/// The last byte of the switch's own address, from which external clients connect.
const OUTSIDE: u8 = 254;
/// A machine in another subnet of the site. The ingress network gets the same subnet.
const NEIGHBOUR: &str = "10.0.0.254";

impl Switch {
    pub(crate) fn new(testbed: &str, number: u8) -> Self {
        Self { testbed: testbed.to_owned(), number, routes: Mutex::default() }
    }

    pub(crate) fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, u8::MAX - self.number, host)
    }

    pub(crate) fn outside_address(&self) -> Ipv4Addr {
        self.address(OUTSIDE)
    }

    pub(crate) fn ipv6(&self, host: u8) -> Ipv6Addr {
        Ipv6Addr::new(0xfd77, 0, 0, self.number.into(), 0, 0, 0, host.into())
    }

    pub(crate) fn outside_ipv6(&self) -> Ipv6Addr {
        self.ipv6(OUTSIDE)
    }

    /// Adds IPv6 addresses to these hosts and the switch. They skip duplicate address detection, so
    /// they are usable at once.
    pub(crate) fn add_ipv6(&self, hosts: impl Iterator<Item = u8>) -> Result<()> {
        let hosts = hosts.map(|host| (self.host_netns(host), "eth0", self.ipv6(host)));
        for (netns, device, address) in hosts.chain([(self.netns(), "br0", self.outside_ipv6())]) {
            ip(&["-n", &netns, "addr", "add", &format!("{address}/64"), "dev", device, "nodad"])?;
        }
        Ok(())
    }

    pub(crate) fn host_netns(&self, host: u8) -> String {
        format!("{}-h{host}", self.testbed)
    }

    pub(crate) fn netns(&self) -> String {
        format!("{}-sw", self.testbed)
    }

    /// Creates the namespace and the bridge.
    pub(crate) fn create(&self) -> Result<()> {
        let netns = self.netns();
        ip(&["netns", "add", &netns])?;
        ip(&["-n", &netns, "link", "set", "lo", "up"])?;
        ip(&["-n", &netns, "link", "add", "br0", "type", "bridge"])?;
        let address = format!("{}/24", self.outside_address());
        ip(&["-n", &netns, "addr", "add", &address, "dev", "br0"])?;
        ip(&["-n", &netns, "addr", "add", NEIGHBOUR, "dev", "br0"])?;
        ip(&["-n", &netns, "link", "set", "br0", "up"])?;
        self.nft(
            "table bridge bed {
                set blocked { type ifname . ifname; }
                set blocked_data { type ifname . ifname; }
                chain forward {
                    type filter hook forward priority 0;
                    iifname . oifname @blocked drop
                    iifname . oifname @blocked_data udp dport { 4789, 51820 } drop
                }
            }",
        )
    }

    /// Creates a host's namespace and links it to the switch. The default route is `unreachable`,
    /// so connections out of the testbed fail at once. As in a cloud, the addresses of the default
    /// pool have a route to the switch.
    pub(crate) fn attach_host(&self, host: u8) -> Result<()> {
        let netns = self.host_netns(host);
        let switch = self.netns();
        let port = port(host);
        ip(&["netns", "add", &netns])?;
        ip(&["-n", &netns, "link", "set", "lo", "up"])?;
        ip(&[
            "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns",
            &netns,
        ])?;
        ip(&["-n", &switch, "link", "set", &port, "master", "br0", "up"])?;
        // The MAC address is stable across reboots, so that neighbour caches stay valid.
        let mac = format!("02:77:00:00:{:02x}:{host:02x}", self.number);
        ip(&["-n", &netns, "link", "set", "eth0", "address", &mac])?;
        let address = format!("{}/24", self.address(host));
        ip(&["-n", &netns, "addr", "add", &address, "dev", "eth0"])?;
        ip(&["-n", &netns, "link", "set", "eth0", "up"])?;
        ip(&[
            "-n",
            &netns,
            "route",
            "add",
            "10.0.0.0/8",
            "via",
            &self.outside_address().to_string(),
        ])?;
        ip(&["-n", &netns, "route", "add", "unreachable", "default"])?;
        self.record_routes(host)
    }

    pub(crate) fn record_routes(&self, host: u8) -> Result<()> {
        let routes = self.observe_routes(host)?;
        self.routes.lock().expect("the lock is not poisoned").insert(host, routes);
        Ok(())
    }

    pub(crate) fn check_routes(&self, host: u8) -> Result<()> {
        let now = self.observe_routes(host)?;
        let before = self.routes.lock().expect("the lock is not poisoned")[&host].clone();
        ensure!(now == before, "the routes of host {host} have changed from\n{before}\nto\n{now}");
        Ok(())
    }

    /// Returns the main table without the subnets of bridges and of the mesh's link, and the way to
    /// the neighbour if there is one.
    fn observe_routes(&self, host: u8) -> Result<String> {
        let route = |args: &[&str]| {
            let mut command = Command::new("ip");
            command.args(["-n", &self.host_netns(host), "route"]).args(args);
            run(command)?.lines()
        };
        let mut lines = route(&["show"])?;
        lines.retain(|line| line.contains(" dev eth") || !line.contains(" proto kernel "));
        if lines.iter().any(|line| line.starts_with("10.0.0.0/8 ")) {
            lines.extend(route(&["get", NEIGHBOUR])?.into_iter().take(1));
        }
        Ok(Vec::from_iter(lines.iter().map(|line| line.trim().trim_end_matches(" linkdown")))
            .join("\n"))
    }

    /// Removes a host's namespace and its link.
    pub(crate) fn detach_host(&self, host: u8) -> Result<()> {
        // This deletes both ends. Otherwise the veth would exist for as long as a process holds the
        // namespace.
        ip(&["-n", &self.netns(), "link", "del", &port(host)])?;
        ip(&["netns", "del", &self.host_netns(host)])
    }

    /// Sets a host's link down or up. A frame in flight may still arrive.
    pub(crate) fn set_link(&self, host: u8, up: bool) -> Result<()> {
        let state = if up { "up" } else { "down" };
        ip(&["-n", &self.netns(), "link", "set", &port(host), state])
    }

    /// Starts or stops dropping the frames from `from` to `to`. The other direction is not
    /// affected.
    pub(crate) fn set_blocked(&self, from: u8, to: u8, blocked: bool) -> Result<()> {
        self.update_set("blocked", from, to, blocked)
    }

    /// Like [`Switch::set_blocked`], only for the default ports of VXLAN and WireGuard.
    pub(crate) fn set_data_path_blocked(&self, from: u8, to: u8, blocked: bool) -> Result<()> {
        self.update_set("blocked_data", from, to, blocked)
    }

    fn update_set(&self, set: &str, from: u8, to: u8, blocked: bool) -> Result<()> {
        let verb = if blocked { "add" } else { "delete" };
        let pair = format!("\"{}\" . \"{}\"", port(from), port(to));
        let element = format!("element bridge bed {set} {{ {pair} }}");
        // Faults may overlap, and nft cannot delete a missing element.
        self.nft(&format!("add {element}\n{verb} {element}"))
    }

    fn nft(&self, script: &str) -> Result<()> {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.netns(), "nft", "-f", "-"]);
        run_with_input(command, script.as_bytes())?.ok()?;
        Ok(())
    }
}

pub(crate) fn netns_path(name: &str) -> PathBuf {
    Path::new("/run/netns").join(name)
}

/// Connects from within a network namespace. The stream stays in it.
pub(crate) fn connect_from(
    netns: &Path,
    address: SocketAddr,
    timeout: Duration,
) -> Result<TcpStream> {
    enter(netns, || TcpStream::connect_timeout(&address, timeout))
        .with_context(|| format!("could not connect to {address}"))
}

/// Runs `work` in a network namespace. Entering one changes a thread permanently, so it gets its
/// own thread.
pub(crate) fn enter<T: Send>(
    netns: &Path,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> Result<T> {
    let file = std::fs::File::open(netns)
        .with_context(|| format!("could not open {}", netns.display()))?;
    let work_inside = || {
        setns(&file, CloneFlags::CLONE_NEWNET)?;
        work()
    };
    Ok(thread::scope(|scope| scope.spawn(work_inside).join())
        .map_err(|_| anyhow!("the thread in the namespace panicked"))??)
}

/// Name of a host's port on the switch.
fn port(host: u8) -> String {
    format!("h{host}")
}

fn ip(args: &[&str]) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(args);
    run(command)?.ok()?;
    Ok(())
}
