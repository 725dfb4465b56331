//! Selects the listen, advertise and data path addresses of a node by Docker's rules. The caller
//! passes in the interfaces.

use crate::membership::AddressError;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use swarm_protocol::CLUSTER_PORT;
use swarm_types::{is_public_address, may_be_anchor_address};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub is_up: bool,
    pub is_loopback: bool,
    /// The kind of a virtual interface (`veth`, `bridge` …); `None` for physical interfaces and the
    /// loopback.
    pub kind: Option<String>,
    /// In the kernel's order.
    pub addresses: Vec<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    pub host: IpAddr,
    pub port: u16,
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::net::SocketAddr::new(self.host, self.port).fmt(f)
    }
}

/// Normalizes an address as Docker does: a missing host or port comes from `0.0.0.0:2377`. The
/// error names `field`.
pub fn complete(field: &'static str, addr: &str) -> Result<String, AddressError> {
    if addr.is_empty() {
        return Err(AddressError::Empty { field });
    }

    let rest = addr.strip_prefix("tcp://").unwrap_or(addr);
    let Some((host, port)) = split(rest) else {
        return Ok(rest.to_owned());
    };

    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let port = if port.is_empty() { CLUSTER_PORT.to_string() } else { port.to_owned() };
    Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Resolves a normalized listen address. Its host is an interface name or an IP address.
pub fn listen(addr: &str, interfaces: &[Interface]) -> Result<HostPort, AddressError> {
    let (host, port) = split(addr).ok_or_else(|| AddressError::ListenForm(addr.to_owned()))?;
    let port = port.parse().map_err(|_| AddressError::ListenForm(addr.to_owned()))?;
    let host = match interface_address(host, interfaces)? {
        Some(ip) => ip,
        None => host.parse().map_err(|_| AddressError::Listen)?,
    };
    Ok(HostPort { host, port })
}

/// Widens `0.0.0.0` to `[::]` if the advertised address is IPv6, as Docker does. Docker's clients
/// send `0.0.0.0` by default.
#[must_use]
pub fn listen_for(listen: &HostPort, advertised: IpAddr) -> HostPort {
    let needs_ipv6 = listen.host == Ipv4Addr::UNSPECIFIED && advertised.is_ipv6();
    HostPort {
        host: if needs_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { listen.host },
        port: listen.port,
    }
}

/// Resolves the advertise address: `addr`, else `configured`, else the only address of this host.
/// The port defaults to `listen_port`.
pub fn advertise(
    addr: &str,
    configured: &str,
    listen_port: u16,
    interfaces: &[Interface],
) -> Result<HostPort, AddressError> {
    if !addr.is_empty() {
        let (host, port) = match split(addr) {
            Some((host, port)) if !port.is_empty() => {
                (host, port.parse().map_err(|_| AddressError::Advertise)?)
            }
            Some((host, _)) => (host, listen_port),
            None => (addr, listen_port),
        };
        let host = resolve_host(host, interfaces)?.ok_or(AddressError::Advertise)?;
        return Ok(HostPort { host, port });
    }

    let host = if configured.is_empty() {
        system_address(interfaces)?
    } else {
        resolve_host(configured, interfaces)?.ok_or(AddressError::DefaultAdvertise)?
    };
    Ok(HostPort { host, port: listen_port })
}

/// Resolves the source address of VXLAN traffic. `None` stands for the advertise address.
pub fn data_path(addr: &str, interfaces: &[Interface]) -> Result<Option<IpAddr>, AddressError> {
    if addr.is_empty() {
        return Ok(None);
    }
    resolve_host(addr, interfaces)?.ok_or(AddressError::DataPath).map(Some)
}

/// Checks that the first manager can identify its local address: a specific listen address, a local
/// advertise address, or the only address of the host.
pub fn check_local(
    listen: &HostPort,
    advertise: &HostPort,
    interfaces: &[Interface],
) -> Result<(), AddressError> {
    if !listen.host.is_unspecified() || is_local(advertise.host, interfaces) {
        return Ok(());
    }
    system_address(interfaces).map(|_| ()).map_err(|_| AddressError::MustListen)
}

#[must_use]
pub fn is_local(ip: IpAddr, interfaces: &[Interface]) -> bool {
    interfaces.iter().flat_map(|i| &i.addresses).any(|own| own.to_canonical() == ip.to_canonical())
}

/// Splits `HOST[:PORT]` or `[IPV6][:PORT]`. A missing port is empty. Returns `None` for several
/// colons without brackets.
pub(super) fn split(addr: &str) -> Option<(&str, &str)> {
    if let Some(rest) = addr.strip_prefix('[') {
        let (host, port) = rest.split_once(']')?;
        return match port.strip_prefix(':') {
            Some(port) => Some((host, port)),
            None if port.is_empty() => Some((host, "")),
            None => None,
        };
    }

    match addr.split_once(':') {
        Some((_, port)) if port.contains(':') => None,
        Some(both) => Some(both),
        None => Some((addr, "")),
    }
}

/// Resolves an interface name or an IP address. An unspecified address yields `None`.
fn resolve_host(host: &str, interfaces: &[Interface]) -> Result<Option<IpAddr>, AddressError> {
    if let Some(ip) = interface_address(host, interfaces)? {
        return Ok(Some(ip));
    }
    Ok(host.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified()))
}

/// Returns the only IPv4 address of the named interface, else its only IPv6 address.
fn interface_address(name: &str, interfaces: &[Interface]) -> Result<Option<IpAddr>, AddressError> {
    let Some(interface) = interfaces.iter().find(|i| i.name == name) else {
        return Ok(None);
    };

    let only = |family, is_family: fn(&IpAddr) -> bool| {
        let mut candidates = interface.addresses.iter().filter(|ip| is_family(ip));
        match (candidates.next(), candidates.next()) {
            (Some(first), Some(second)) => Err(AddressError::InterfaceAmbiguous {
                name: name.to_owned(),
                family,
                first: first.to_string(),
                second: second.to_string(),
            }),
            (first, _) => Ok(first.copied()),
        }
    };

    let v4 = only("IPv4", IpAddr::is_ipv4)?;
    let v6 = only("IPv6", IpAddr::is_ipv6)?;
    v4.or(v6).map(Some).ok_or_else(|| AddressError::InterfaceEmpty(name.to_owned()))
}

/// Returns the only global unicast address of the physical interfaces. A host without one (a
/// container, a network namespace) uses its virtual interfaces, except Docker's bridges.
///
/// Unlike Docker, it also has a result for a host with an anchor address and one private network.
pub fn system_address(interfaces: &[Interface]) -> Result<IpAddr, AddressError> {
    let up = || interfaces.iter().filter(|i| i.is_up);
    let has_physical =
        up().any(|i| i.kind.is_none() && i.addresses.iter().any(|ip| is_global_unicast(*ip)));
    let candidates: Vec<_> = if has_physical {
        up().filter(|i| i.kind.is_none()).collect()
    } else {
        up().filter(|i| !i.is_loopback && !is_docker_bridge(&i.name)).collect()
    };

    match find_address_beside_anchor(&candidates, interfaces) {
        Some(address) => Ok(address),
        None => single_address(candidates.into_iter()),
    }
}

/// Returns the only other private IPv4 address of a host that has an anchor address.
fn find_address_beside_anchor(candidates: &[&Interface], all: &[Interface]) -> Option<IpAddr> {
    let addresses = candidates.iter().flat_map(|interface| &interface.addresses).copied();
    let (anchors, others): (Vec<_>, Vec<_>) = addresses
        .filter(|ip| ip.is_ipv4() && is_global_unicast(*ip) && !is_public_address(*ip))
        .partition(|ip| may_be_anchor(*ip, all));

    match others[..] {
        [only] if !anchors.is_empty() => Some(only),
        _ => None,
    }
}

/// An address with the label `eth0:1` is listed as an interface of its own, but belongs to `eth0`.
pub(super) fn may_be_anchor(ip: IpAddr, interfaces: &[Interface]) -> bool {
    let Some(carrier) = interfaces.iter().find(|i| i.addresses.contains(&ip)) else {
        return false;
    };

    let device = carrier.name.split(':').next();
    let of_device = interfaces.iter().filter(|i| i.name.split(':').next() == device);
    may_be_anchor_address(ip, of_device.flat_map(|i| &i.addresses).copied())
}

fn is_docker_bridge(name: &str) -> bool {
    let is_network = |id: &str| id.len() == 12 && id.bytes().all(|b| b.is_ascii_hexdigit());
    name == "docker0"
        || name == "docker_gwbridge"
        || name.strip_prefix("br-").is_some_and(is_network)
}

fn single_address<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
) -> Result<IpAddr, AddressError> {
    let mut found: Option<(&str, IpAddr)> = None;
    for interface in interfaces {
        let Some(ip) = global_address(interface)? else {
            continue;
        };
        if let Some((name, other)) = found {
            let conflict =
                format!("different interfaces ({other} on {name} and {ip} on {})", interface.name);
            return Err(AddressError::Ambiguous(conflict));
        }
        found = Some((&interface.name, ip));
    }

    found.map(|(_, ip)| ip).ok_or(AddressError::NotFound)
}

/// Returns the only global unicast IPv4 address of the interface, else the only such IPv6 address.
fn global_address(interface: &Interface) -> Result<Option<IpAddr>, AddressError> {
    let only = |is_family: fn(&IpAddr) -> bool| {
        let mut candidates =
            interface.addresses.iter().filter(|ip| is_global_unicast(**ip) && is_family(ip));
        match (candidates.next(), candidates.next()) {
            (Some(first), Some(second)) => Err(AddressError::Ambiguous(format!(
                "interface {} ({first} and {second})",
                interface.name
            ))),
            (first, _) => Ok(first.copied()),
        }
    };

    let v4 = only(IpAddr::is_ipv4)?;
    let v6 = only(IpAddr::is_ipv6)?;
    Ok(v4.or(v6))
}

/// Go's `IsGlobalUnicast`: not unspecified, loopback, link-local, multicast or broadcast; private
/// addresses count.
pub(super) fn is_global_unicast(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_link_local()
                || ip.is_multicast()
                || ip.is_broadcast())
        }
        IpAddr::V6(ip) => {
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_unicast_link_local()
                || ip.is_multicast())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str, kind: Option<&str>, addresses: &[&str]) -> Interface {
        Interface {
            name: name.into(),
            is_up: true,
            is_loopback: name == "lo",
            kind: kind.map(Into::into),
            addresses: addresses.iter().map(|ip| ip.parse().expect("an address")).collect(),
        }
    }

    fn lo() -> Interface {
        interface("lo", None, &["127.0.0.1", "::1"])
    }

    fn plain_host() -> Vec<Interface> {
        vec![
            lo(),
            interface("eth0", None, &["10.0.0.5", "fe80::1"]),
            interface("docker0", Some("bridge"), &["172.17.0.1"]),
            interface("veth12", Some("veth"), &["fe80::2"]),
        ]
    }

    fn text<T: std::fmt::Display>(result: Result<T, AddressError>) -> String {
        result.map_or_else(|e| format!("! {e}"), |v| v.to_string())
    }

    fn advertised(addr: &str, configured: &str, interfaces: &[Interface]) -> String {
        text(advertise(addr, configured, 2377, interfaces))
    }

    #[test]
    fn addresses_of_requests_are_completed() {
        let complete = |addr| text(super::complete("ListenAddr", addr));
        assert_eq!(complete(""), "! invalid ListenAddr \"\": invalid empty address");
        assert_eq!(complete("eth0"), "eth0:2377");
        assert_eq!(complete(":99"), "0.0.0.0:99");
        assert_eq!(complete("tcp://1.2.3.4"), "1.2.3.4:2377");
        assert_eq!(complete("[::1]"), "[::1]:2377");
        assert_eq!(complete("[::1]:5"), "[::1]:5");
    }

    #[test]
    fn a_listen_address_is_an_interface_or_an_ip() {
        let listen = |addr| text(super::listen(addr, &plain_host()));
        assert_eq!(listen("eth0:99"), "10.0.0.5:99");
        assert_eq!(listen("0.0.0.0:2377"), "0.0.0.0:2377");
        assert_eq!(listen("[::]:2377"), "[::]:2377");
        let anywhere = super::listen("0.0.0.0:2377", &plain_host()).expect("is fine");
        let advertised =
            |ip: &str| super::listen_for(&anywhere, ip.parse().expect("an address")).to_string();
        assert_eq!(
            (advertised("10.0.0.5"), advertised("fd00::5")),
            ("0.0.0.0:2377".into(), "[::]:2377".into())
        );
        for bad in ["eth9:99", "nonsense:2377"] {
            assert_eq!(
                listen(bad),
                "! listen address must be an IP address or network interface (with optional port number)",
                "{bad}"
            );
        }
        assert_eq!(listen("1.2.3.4:99999"), "! could not parse listen address 1.2.3.4:99999");
    }

    #[test]
    fn the_only_physical_address_is_advertised() {
        assert_eq!(advertised("", "", &plain_host()), "10.0.0.5:2377");
        let mut two = plain_host();
        two.push(interface("eth1", None, &["10.1.0.5"]));
        assert_eq!(
            advertised("", "", &two),
            "! could not choose an IP address to advertise since this system has multiple addresses on different interfaces \
             (10.0.0.5 on eth0 and 10.1.0.5 on eth1)"
        );
        two[2].is_up = false;
        two[1].is_up = false;
        assert_eq!(advertised("", "", &two), "10.1.0.5:2377");
        let both = [lo(), interface("eth0", None, &["10.0.0.5", "10.0.0.6"])];
        assert_eq!(
            advertised("", "", &both),
            "! could not choose an IP address to advertise since this system has multiple addresses on interface eth0 \
             (10.0.0.5 and 10.0.0.6)"
        );
        let v6 = [lo(), interface("eth0", None, &["2001:db8::1", "fe80::1"])];
        assert_eq!(advertised("", "", &v6), "[2001:db8::1]:2377");
    }

    #[test]
    fn a_host_with_an_anchor_address_advertises_its_private_network() {
        let device = |name, addresses: &[&str]| interface(name, None, addresses);
        let public = device("eth0", &["192.0.2.5", "10.19.0.5", "2001:db8::5"]);
        let private = device("eth1", &["10.114.0.2", "2001:db8:1::2"]);
        let labelled =
            [device("eth0", &["192.0.2.5"]), device("eth0:1", &["10.19.0.5"]), private.clone()];

        assert_eq!(advertised("", "", &[lo(), public.clone(), private.clone()]), "10.114.0.2:2377");
        assert_eq!(advertised("", "", &labelled), "10.114.0.2:2377");
        for ambiguous in [
            vec![public.clone()],
            vec![public, private.clone(), device("eth2", &["10.115.0.2"])],
            vec![device("eth0", &["10.0.0.5", "2001:db8::5"]), private],
        ] {
            let result = advertised("", "", &ambiguous);
            assert!(result.starts_with("! could not choose"), "{ambiguous:?}: {result}");
        }
    }

    #[test]
    fn a_host_without_physical_interfaces_uses_virtual_ones() {
        let namespace = [
            lo(),
            interface("eth0", Some("veth"), &["10.9.0.2"]),
            interface("docker0", Some("bridge"), &["172.17.0.1"]),
        ];
        assert_eq!(advertised("", "", &namespace), "10.9.0.2:2377");
        assert_eq!(advertised("", "", &[lo()]), "! could not find the system's IP address");
    }

    #[test]
    fn a_given_address_is_an_interface_or_an_ip() {
        let host = [
            lo(),
            interface("eth0", None, &["10.0.0.5"]),
            interface("eth1", None, &["10.1.0.5", "10.1.0.6"]),
        ];
        assert_eq!(advertised("eth0", "", &host), "10.0.0.5:2377");
        assert_eq!(advertised("eth0:99", "", &host), "10.0.0.5:99");
        assert_eq!(advertised("192.0.2.1:99", "", &host), "192.0.2.1:99");
        assert_eq!(advertised("2001:db8::1", "", &host), "[2001:db8::1]:2377");
        assert_eq!(advertised("lo", "", &host), "127.0.0.1:2377");
        assert_eq!(
            advertised("eth1", "", &host),
            "! interface eth1 has more than one IPv4 address (10.1.0.5 and 10.1.0.6)"
        );
        for bad in ["eth9", "0.0.0.0", "0.0.0.0:99", "10.0.0.5:x", "[::]"] {
            assert_eq!(
                advertised(bad, "", &host),
                "! advertise address must be a non-zero IP address or network interface (with optional port number)",
                "{bad}"
            );
        }
    }

    #[test]
    fn the_configured_address_is_the_default() {
        let host = plain_host();
        assert_eq!(advertised("", "192.0.2.7", &host), "192.0.2.7:2377");
        assert_eq!(advertised("10.0.0.5", "192.0.2.7", &host), "10.0.0.5:2377");
        assert_eq!(
            advertised("", "nonsense", &host),
            "! default advertise address must be a non-zero IP address or network interface (without a port number)"
        );
    }

    #[test]
    fn a_foreign_advertise_address_needs_a_local_one() {
        let host_port =
            |host: &str| HostPort { host: host.parse().expect("an address"), port: 2377 };
        let check = |listen: &str, advertise: &str, interfaces: &[Interface]| {
            check_local(&host_port(listen), &host_port(advertise), interfaces)
        };
        let two =
            [lo(), interface("eth0", None, &["10.0.0.5"]), interface("eth1", None, &["10.1.0.5"])];
        assert_eq!(check("0.0.0.0", "10.1.0.5", &two), Ok(()));
        assert_eq!(check("0.0.0.0", "192.0.2.1", &two), Err(AddressError::MustListen));
        assert_eq!(check("10.0.0.5", "192.0.2.1", &two), Ok(()));
        assert_eq!(check("0.0.0.0", "192.0.2.1", &plain_host()), Ok(()));
    }

    #[test]
    fn the_data_path_address_has_no_port() {
        let path = |addr| data_path(addr, &[interface("eth0", None, &["10.0.0.5"])]);
        assert_eq!(path(""), Ok(None));
        assert_eq!(path("eth0"), Ok(Some("10.0.0.5".parse().expect("an address"))));
        for bad in ["zz", "0.0.0.0", "10.0.0.5:99"] {
            assert_eq!(path(bad), Err(AddressError::DataPath), "{bad}");
        }
    }
}
