//! Gives a host the network of another site: a second LAN, a NAT, a narrow path, or a distant link.
//! The changes end when the host loses power.
//!
//! The switch is the router and the neighbour in each site. [`Host::ip`] stays the address at which
//! the others reach the host.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::host::Host;
use crate::network::switch::enter;
use crate::output::run;
use crate::testbed::Testbed;

/// A TAP device without offloads delivers no larger frame.
const FRAME_BYTES_MAX: usize = 2048;

/// Delays and loses the frames of one host. Dropping it disconnects the host.
#[derive(Debug)]
pub struct DistantLink {
    /// The name of the host that was moved away, and the prefix of the devices.
    port: String,
    _stop: PipeWriter,
}

impl Testbed {
    /// Runs a script in the network namespace of the switch. Its first failure is an error.
    pub fn outside_sh(&self, script: &str) -> Result<String> {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.outside_netns().display()))
            .args(["sh", "-ec", script]);
        run(command)?.ok()
    }

    /// Adds the interface `eth1` with `address`. Its /24 has one neighbour.
    pub fn add_lan(&self, host: &Host, address: Ipv4Addr, neighbour: Ipv4Addr) -> Result<()> {
        let port = format!("{}lan", host.hostname());
        let netns = host.name();
        self.outside_sh(&format!(
            "ip link add {port} up type veth peer name eth1 netns {netns}
             ip address add {neighbour}/24 dev {port}"
        ))?;
        self.change_routes(
            host,
            &format!("ip address add {address}/24 dev eth1 && ip link set eth1 up"),
        )
    }

    /// Moves the host into the /24 of `private`, behind a 1:1 NAT. Like many clouds, the NAT does
    /// not serve the host itself.
    pub fn move_behind_nat(&self, host: &Host, private: Ipv4Addr) -> Result<()> {
        // A real router sees complete checksums, but a veth pair leaves them open. With the inner
        // one open, the rewrite below breaks the outer one of VXLAN, and some kernels verify that.
        for sender in self.hosts() {
            sender.sh("ethtool --offload eth0 tx off")?.ok()?;
        }

        let port = host.hostname();
        let public = host.ip();
        let router = Ipv4Addr::from_bits(private.to_bits() & !0xff | 254);
        self.outside_sh(&format!(
            "sysctl --quiet --ignore net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=0
             ip link set {port} nomaster
             ip address add {router}/24 dev {port}
             ip route add {public} via {private}
             ip neighbour add proxy {public} dev br0
             echo 0 >/proc/sys/net/ipv4/neigh/br0/proxy_delay
             nft 'table ip {port} {{
                 chain from_site {{ type filter hook prerouting priority 0; iifname {port} ip saddr {private} ip saddr set {public}; }}
                 chain to_site {{
                     type filter hook postrouting priority 0
                     ip saddr {public} ip daddr {public} drop
                     ip daddr {public} ip daddr set {private}
                 }}
             }}'"
        ))?;
        let script = format!(
            "ip -4 address flush dev eth0 && ip address add {private}/24 dev eth0 && ip route add 10.0.0.0/8 via {router}"
        );
        self.change_routes(host, &script)
    }

    /// Like [`Self::move_behind_nat`], but the router chooses other ports and admits only replies.
    pub fn move_behind_home_router(&self, host: &Host, private: Ipv4Addr) -> Result<()> {
        self.move_behind_nat(host, private)?;
        let port = host.hostname();
        let public = host.ip();
        self.outside_sh(&format!(
            "nft delete table ip {port}
             nft 'table ip {port} {{
                 chain from_site {{ type nat hook postrouting priority 100; ip saddr {private} snat to {public} random; }}
                 chain to_site {{ type filter hook forward priority 0; oifname {port} ct state != {{ established, related }} drop; }}
             }}'"
        ))
        .map(drop)
    }

    /// Silently drops the packets above `mtu` bytes between the host and the others.
    pub fn narrow_path(&self, host: &Host, mtu: u16) -> Result<()> {
        // With offloads the switch would see packets of 64 KiB.
        for host in self.hosts() {
            host.sh("ip link set eth0 gso_max_segs 1")?.ok()?;
        }
        let drop_large = |side| {
            format!(
                "nft add rule bridge bed forward {side} {} meta length gt {mtu} drop\n",
                host.hostname()
            )
        };
        self.outside_sh(&["iifname", "oifname"].map(drop_large).concat()).map(drop)
    }

    /// Delays each frame between the host and the switch, and loses the share `loss` of them. Not
    /// every kernel has netem.
    pub fn move_away(&self, host: &Host, delay: Duration, loss: f64) -> Result<DistantLink> {
        let port = host.hostname();
        let near = open_tap(&self.outside_netns(), &format!("{port}near"))?;
        let far = open_tap(&self.outside_netns(), &format!("{port}far"))?;
        let (stop_rx, stop_tx) = io::pipe()?;
        for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
            let stop_rx = stop_rx.try_clone()?;
            thread::spawn(move || {
                relay(from, to, &stop_rx, delay, loss)
                    .expect("the devices live as long as their files")
            });
        }
        self.outside_sh(&format!(
            "sysctl --quiet --ignore net.bridge.bridge-nf-call-iptables=0
             ip link add {port}site up arp off type bridge
             ip link set {port}near master br0 txqueuelen 10000 up
             ip link set {port}far master {port}site txqueuelen 10000 up
             ip link set {port} master {port}site"
        ))?;
        Ok(DistantLink { port: port.to_owned(), _stop: stop_tx })
    }

    /// Moves a further host to the far end of the link, or returns one there after its boot.
    pub fn join_site(&self, host: &Host, link: &DistantLink) -> Result<()> {
        self.outside_sh(&format!("ip link set {} master {}site", host.hostname(), link.port))
            .map(drop)
    }

    /// Cuts or repairs the link. The hosts at each end still reach each other.
    pub fn set_site_link(&self, link: &DistantLink, is_up: bool) -> Result<()> {
        self.outside_sh(&format!(
            "ip link set {}near {}",
            link.port,
            if is_up { "up" } else { "down" }
        ))
        .map(drop)
    }
}

fn open_tap(netns: &Path, name: &str) -> Result<File> {
    let open = || {
        let file = File::options().read(true).write(true).open("/dev/net/tun")?;
        let mut request = [0_u8; size_of::<libc::ifreq>()];
        request[..name.len()].copy_from_slice(name.as_bytes());
        request[libc::IFNAMSIZ..][..2]
            .copy_from_slice(&((libc::IFF_TAP | libc::IFF_NO_PI) as u16).to_ne_bytes());
        // SAFETY: the buffer has the size of the `ifreq` that the kernel copies.
        nix::errno::Errno::result(unsafe {
            libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr())
        })?;
        Ok(file)
    };
    enter(netns, open).with_context(|| format!("could not create the TAP device {name}"))
}

fn relay(
    mut from: File,
    mut to: File,
    stop_rx: &PipeReader,
    delay: Duration,
    loss: f64,
) -> io::Result<()> {
    let mut queue: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let mut frame = [0; FRAME_BYTES_MAX];
    loop {
        while let Some((_, frame)) = queue.front().filter(|(due, _)| *due <= Instant::now()) {
            // A device that is still down loses the frame.
            let _ = to.write_all(frame);
            queue.pop_front();
        }
        let wait_ms = queue
            .front()
            .map(|(due, _)| due.saturating_duration_since(Instant::now()).as_millis() as u16 + 1);
        let mut files =
            [from.as_fd(), stop_rx.as_fd()].map(|file| PollFd::new(file, PollFlags::POLLIN));
        match poll(&mut files, PollTimeout::from(wait_ms)) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => continue,
            result => result?,
        };
        if files[1].any() == Some(true) {
            return Ok(());
        }
        let length = from.read(&mut frame)?;
        if !rand::random_bool(loss) {
            queue.push_back((Instant::now() + delay, frame[..length].to_vec()));
        }
    }
}
