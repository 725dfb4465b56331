//! Validates and parses requests to create a cluster network.

use super::{InvalidSpec, check_service_name};
use crate::{
    DRIVER_OVERLAY, Ipam, IpamConfig, IpamOptions, LABEL_PREDEFINED, NetworkCreate, NetworkDriver,
    NetworkSpec, OPTION_ENCRYPTED, OPTION_MTU, OPTION_PRESERVE_CLIENT_IP, OPTION_VXLAN_IDS,
    SCOPE_SWARM, Subnet, VXLAN_ID_MAX,
};
use ipnet::IpNet;
use std::{collections::BTreeMap, net::IpAddr};

/// The names that the engine reserves.
pub const PREDEFINED_NETWORKS: [&str; 4] = ["bridge", "host", "none", "default"];
/// The option form of `EnableIPv4`.
const OPTION_ENABLE_IPV4: &str = "com.docker.network.enable_ipv4";
/// The only supported IPAM driver.
const IPAM_DEFAULT: &str = "default";
/// The MTUs that the kernel accepts.
const MTUS: std::ops::RangeInclusive<u32> = 68..=65_535;
/// The minimum MTU of a plain and of an encrypted IPv6 network: 1280 bytes plus the encapsulation.
const MTU_MIN_IPV6: (u32, u32) = (1330, 1410);
const VXLAN_IDS: std::ops::RangeInclusive<u32> = 1..=VXLAN_ID_MAX;
/// A subnet needs four addresses: network, broadcast, gateway and one to allocate.
const HOST_BITS_MIN: u8 = 2;

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InvalidNetwork {
    #[error("{0} is a pre-defined network and cannot be created")]
    Predefined(String),
    #[error(transparent)]
    Name(#[from] InvalidSpec),
    #[error("only overlay driver is currently supported for ingress network")]
    IngressDriver,
    #[error("ingress network cannot be attachable")]
    AttachableIngress,
    #[error("ingress network cannot be internal")]
    InternalIngress,
    #[error(
        "label {LABEL_PREDEFINED} is for internally created predefined networks and cannot be \
         applied by users"
    )]
    PredefinedLabel,
    #[error("{0} are not supported if the network depends on a configuration network")]
    ConfigFromConflict(&'static str),
    #[error("plugin {0:?} not found")]
    PluginNotFound(String),
    /// The network driver or the IPAM driver cannot serve a cluster network.
    #[error("error during lookup of plugin {0}")]
    Driver(String),
    #[error("IPv4 cannot be disabled in a Swarm scoped network")]
    WithoutIpv4,
    #[error("ipam configuration: invalid subnet {0}")]
    Subnet(String),
    #[error("ipam configuration: invalid subnet {given}: it should be {expected}")]
    HostBits { given: String, expected: IpNet },
    #[error("ipam configuration: invalid subnet {0}: it is too small for a gateway and a task")]
    SubnetTooSmall(String),
    #[error("ipam configuration: invalid subnet {0}: IPv6 is not enabled for the network")]
    Ipv6(String),
    #[error("invalid pool request: Pool overlaps with other one on this address space")]
    Overlap,
    #[error("ipam configuration: invalid range {0}")]
    Range(String),
    #[error("ipam configuration: invalid {what} {given}")]
    Address {
        /// `gateway` or `auxiliary address`.
        what: &'static str,
        given: String,
    },
    #[error("ipam configuration: subnet {subnet} does not contain {what} {given}")]
    OutsideSubnet {
        subnet: String,
        /// `range`, `gateway` or `auxiliary address`.
        what: &'static str,
        given: String,
    },
    #[error("invalid MTU value: {0}")]
    Mtu(String),
    #[error("invalid MTU value: {given}: this network needs at least {minimum} for IPv6")]
    MtuOfIpv6 { given: u32, minimum: u32 },
    /// All other networks always preserve the client address.
    #[error("{OPTION_PRESERVE_CLIENT_IP} is an option of the ingress network only")]
    PreserveClientIp,
    #[error("invalid value of {OPTION_PRESERVE_CLIENT_IP}: {0:?}: expected true or false")]
    PreserveClientIpValue(String),
    /// A network has one VNI, regardless of the number of its subnets.
    #[error(
        "invalid value of {OPTION_VXLAN_IDS}: {0:?}: expected one number between 1 and \
         {VXLAN_ID_MAX}"
    )]
    VxlanIds(String),
}

/// A parsed request that passed all checks that need no cluster state.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckedNetwork {
    pub spec: NetworkSpec,
    /// The requested subnets. The allocator adds one for each enabled address family that has none.
    pub subnets: Vec<Subnet>,
    pub vni: Option<u32>,
}

pub fn check_network(create: NetworkCreate) -> Result<CheckedNetwork, InvalidNetwork> {
    if PREDEFINED_NETWORKS.contains(&create.name.as_str()) {
        return Err(InvalidNetwork::Predefined(create.name));
    }

    if create.ingress && !create.driver.is_empty() && create.driver != DRIVER_OVERLAY {
        return Err(InvalidNetwork::IngressDriver);
    }
    if create.ingress && create.attachable {
        return Err(InvalidNetwork::AttachableIngress);
    }
    if create.ingress && create.internal {
        return Err(InvalidNetwork::InternalIngress);
    }

    check_service_name(&create.name)?;
    check_config_from(&create)?;
    if create.labels.contains_key(LABEL_PREDEFINED) {
        return Err(InvalidNetwork::PredefinedLabel);
    }

    // An engine has only one network of each of these drivers.
    if matches!(create.driver.as_str(), "host" | "null") {
        return Err(InvalidNetwork::Driver(create.driver));
    }
    if create.enable_ipv4 == Some(false)
        || create.options.get(OPTION_ENABLE_IPV4).is_some_and(|value| value == "false")
    {
        return Err(InvalidNetwork::WithoutIpv4);
    }

    let ipam = create.ipam.unwrap_or_default();
    let driver = if create.driver.is_empty() { DRIVER_OVERLAY.to_owned() } else { create.driver };
    if driver == DRIVER_OVERLAY && !ipam.driver.is_empty() && ipam.driver != IPAM_DEFAULT {
        return Err(InvalidNetwork::Driver(ipam.driver));
    }

    let ipv6 = create.enable_ipv6.unwrap_or_default();
    let subnets = check_subnets(&ipam.config, ipv6)?;
    let vni = if driver == DRIVER_OVERLAY { check_options(&create.options, ipv6)? } else { None };
    match create.options.get(OPTION_PRESERVE_CLIENT_IP).map(String::as_str) {
        Some(_) if !create.ingress => return Err(InvalidNetwork::PreserveClientIp),
        None | Some("true" | "false") => {}
        Some(other) => return Err(InvalidNetwork::PreserveClientIpValue(other.to_owned())),
    }

    let spec = NetworkSpec {
        name: create.name,
        labels: create.labels,
        driver_configuration: NetworkDriver { name: driver, options: create.options },
        ipv6_enabled: ipv6,
        internal: create.internal,
        attachable: create.attachable,
        ingress: create.ingress,
        ipam_options: options_of(ipam),
        config_from: create.config_from.unwrap_or_default(),
        scope: SCOPE_SWARM.to_owned(),
    };
    Ok(CheckedNetwork { spec, subnets, vni })
}

fn check_config_from(create: &NetworkCreate) -> Result<(), InvalidNetwork> {
    if create.config_from.as_ref().is_none_or(|source| source.network.is_empty()) {
        return Ok(());
    }

    let is_set = |ipam: &Ipam| {
        !matches!(ipam.driver.as_str(), "" | IPAM_DEFAULT)
            || !ipam.config.is_empty()
            || ipam.options.as_ref().is_some_and(|options| !options.is_empty())
    };
    if create.ipam.as_ref().is_some_and(is_set)
        || create.enable_ipv6 == Some(true)
        || !create.labels.is_empty()
    {
        return Err(InvalidNetwork::ConfigFromConflict("user specified configurations"));
    }

    if create.options.is_empty() {
        Ok(())
    } else {
        Err(InvalidNetwork::ConfigFromConflict("network driver options"))
    }
}

fn options_of(ipam: Ipam) -> IpamOptions {
    let name = if ipam.driver.is_empty() { IPAM_DEFAULT.to_owned() } else { ipam.driver };
    let driver = NetworkDriver { name, options: ipam.options.unwrap_or_default() };
    IpamOptions { driver, configs: ipam.config }
}

/// Checks the MTU and returns the requested VNI.
fn check_options(
    options: &BTreeMap<String, String>,
    ipv6: bool,
) -> Result<Option<u32>, InvalidNetwork> {
    if let Some(mtu) = options.get(OPTION_MTU) {
        let given = mtu
            .parse()
            .ok()
            .filter(|mtu| MTUS.contains(mtu))
            .ok_or_else(|| InvalidNetwork::Mtu(mtu.clone()))?;
        let minimum =
            if options.contains_key(OPTION_ENCRYPTED) { MTU_MIN_IPV6.1 } else { MTU_MIN_IPV6.0 };
        if ipv6 && given < minimum {
            return Err(InvalidNetwork::MtuOfIpv6 { given, minimum });
        }
    }

    let Some(list) = options.get(OPTION_VXLAN_IDS) else { return Ok(None) };
    match list.parse::<u32>() {
        Ok(id) if VXLAN_IDS.contains(&id) => Ok(Some(id)),
        _ => Err(InvalidNetwork::VxlanIds(list.clone())),
    }
}

fn check_subnets(configs: &[IpamConfig], ipv6: bool) -> Result<Vec<Subnet>, InvalidNetwork> {
    let mut subnets: Vec<Subnet> = Vec::with_capacity(configs.len());
    for config in configs {
        let subnet = check_subnet(config)?;
        if !ipv6 && subnet.subnet.addr().is_ipv6() {
            return Err(InvalidNetwork::Ipv6(config.subnet.clone()));
        }
        if subnets.iter().any(|other| overlap(&other.subnet, &subnet.subnet)) {
            return Err(InvalidNetwork::Overlap);
        }
        subnets.push(subnet);
    }
    Ok(subnets)
}

fn check_subnet(config: &IpamConfig) -> Result<Subnet, InvalidNetwork> {
    let invalid = || InvalidNetwork::Subnet(config.subnet.clone());
    let subnet: IpNet = config.subnet.parse().map_err(|_| invalid())?;
    if subnet.addr() != subnet.network() {
        return Err(InvalidNetwork::HostBits {
            given: config.subnet.clone(),
            expected: subnet.trunc(),
        });
    }

    // Link-local addresses are not routable.
    let is_link_local = matches!(subnet, IpNet::V6(net) if net.addr().is_unicast_link_local());
    if subnet.addr().is_multicast()
        || subnet.addr().is_loopback()
        || is_link_local
        || subnet.prefix_len() == 0
    {
        return Err(invalid());
    }
    if subnet.max_prefix_len() - subnet.prefix_len() < HOST_BITS_MIN {
        return Err(InvalidNetwork::SubnetTooSmall(config.subnet.clone()));
    }

    let outside = |what, given: &str| InvalidNetwork::OutsideSubnet {
        subnet: config.subnet.clone(),
        what,
        given: given.to_owned(),
    };
    let range = match config.ip_range.as_str() {
        "" => None,
        given => {
            let range: IpNet =
                given.parse().map_err(|_| InvalidNetwork::Range(given.to_owned()))?;
            if !subnet.contains(&range.trunc()) {
                return Err(outside("range", given));
            }
            Some(range.trunc())
        }
    };

    let address = |what, given: &str| {
        let address: IpAddr =
            given.parse().map_err(|_| InvalidNetwork::Address { what, given: given.to_owned() })?;
        if subnet.contains(&address) { Ok(address) } else { Err(outside(what, given)) }
    };
    let gateway = match config.gateway.as_str() {
        "" => default_gateway(&subnet),
        given => address("gateway", given)?,
    };
    let reserved = config
        .auxiliary_addresses
        .iter()
        .map(|(name, given)| Ok((name.clone(), address("auxiliary address", given)?)));

    Ok(Subnet {
        subnet,
        gateway,
        range,
        reserved: reserved.collect::<Result<_, InvalidNetwork>>()?,
    })
}

/// Returns the first host address of a subnet.
#[must_use]
pub fn default_gateway(subnet: &IpNet) -> IpAddr {
    match subnet {
        IpNet::V4(net) => IpAddr::V4(u32::from(net.network()).saturating_add(1).into()),
        IpNet::V6(net) => IpAddr::V6(u128::from(net.network()).saturating_add(1).into()),
    }
}

/// Whether two subnets have addresses in common.
#[must_use]
pub fn overlap(a: &IpNet, b: &IpNet) -> bool {
    a.contains(b) || b.contains(a)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(change: impl FnOnce(&mut NetworkCreate)) -> Result<CheckedNetwork, String> {
        let mut create = NetworkCreate {
            name: "blue".into(),
            driver: DRIVER_OVERLAY.into(),
            ..NetworkCreate::default()
        };
        change(&mut create);
        check_network(create).map_err(|e| e.to_string())
    }

    fn subnet(subnet: &str, range: &str, gateway: &str) -> Result<CheckedNetwork, String> {
        let config = IpamConfig {
            subnet: subnet.into(),
            ip_range: range.into(),
            gateway: gateway.into(),
            ..IpamConfig::default()
        };
        create(|c| c.ipam = Some(Ipam { config: vec![config], ..Ipam::default() }))
    }

    #[test]
    fn subnets_are_read() {
        let read = subnet("10.9.0.0/16", "10.9.128.0/17", "").map(|n| n.subnets).expect("is fine");
        assert_eq!(read[0].gateway.to_string(), "10.9.0.1");
        assert_eq!(read[0].range.map(|r| r.to_string()), Some("10.9.128.0/17".into()));
        assert_eq!(
            subnet("10.9.0.0/16", "", "10.9.3.3").map(|n| n.subnets[0].gateway.to_string()),
            Ok("10.9.3.3".into())
        );
        assert_eq!(create(|_| ()).map(|n| n.subnets), Ok(vec![]));
    }

    #[test]
    fn invalid_subnets_are_rejected_with_dockers_messages() {
        let cases = [
            (("", "", ""), "invalid subnet "),
            (("x", "", ""), "invalid subnet x"),
            (("10.0.0.1/24", "", ""), "invalid subnet 10.0.0.1/24: it should be 10.0.0.0/24"),
            (
                ("10.0.0.0/31", "", ""),
                "invalid subnet 10.0.0.0/31: it is too small for a gateway and a task",
            ),
            (("224.0.0.0/24", "", ""), "invalid subnet 224.0.0.0/24"),
            (("fe80::/64", "", ""), "invalid subnet fe80::/64"),
            (
                ("fd00::/64", "", ""),
                "invalid subnet fd00::/64: IPv6 is not enabled for the network",
            ),
            (("10.0.0.0/24", "y", ""), "invalid range y"),
            (
                ("10.0.0.0/24", "10.0.1.0/25", ""),
                "subnet 10.0.0.0/24 does not contain range 10.0.1.0/25",
            ),
            (
                ("10.0.0.0/24", "10.0.0.0/16", ""),
                "subnet 10.0.0.0/24 does not contain range 10.0.0.0/16",
            ),
            (("10.0.0.0/24", "", "z"), "invalid gateway z"),
            (
                ("10.0.0.0/24", "", "10.0.1.1"),
                "subnet 10.0.0.0/24 does not contain gateway 10.0.1.1",
            ),
        ];
        for ((net, range, gateway), text) in cases {
            assert_eq!(
                subnet(net, range, gateway).map(|_| ()),
                Err(format!("ipam configuration: {text}"))
            );
        }
    }

    #[test]
    fn options_and_kinds_are_checked() {
        let option = |key: &str, value: &str| {
            let options = [(key.to_owned(), value.to_owned())].into();
            create(|c| c.options = options).map(|n| n.vni)
        };
        assert_eq!(option(OPTION_VXLAN_IDS, "4711"), Ok(Some(4711)));
        assert_eq!(option(OPTION_MTU, "1400"), Ok(None));
        for bad in ["", "0", "16777215", "1,2", "x"] {
            assert!(
                option(OPTION_VXLAN_IDS, bad).is_err_and(|e| e.contains("expected one number")),
                "{bad}"
            );
        }
        let keep = |ingress: bool, value: &str| {
            let options = [(OPTION_PRESERVE_CLIENT_IP.to_owned(), value.to_owned())].into();
            create(|c| (c.ingress, c.options) = (ingress, options)).map(|_| ())
        };
        assert_eq!((keep(true, "true"), keep(true, "false")), (Ok(()), Ok(())));
        assert_eq!(
            keep(true, "no"),
            Err("invalid value of preserve-client-ip: \"no\": expected true or false".into())
        );
        assert_eq!(
            keep(false, "false"),
            Err("preserve-client-ip is an option of the ingress network only".into())
        );
        assert_eq!(option(OPTION_MTU, "3"), Err("invalid MTU value: 3".into()));
        let ipv6 = |mtu: &str| {
            create(|c| {
                (c.enable_ipv6, c.options) =
                    (Some(true), [(OPTION_MTU.to_owned(), mtu.to_owned())].into())
            })
        };
        assert_eq!(ipv6("1330").map(|_| ()), Ok(()));
        assert_eq!(
            ipv6("1329").map(|_| ()),
            Err("invalid MTU value: 1329: this network needs at least 1330 for IPv6".into())
        );
        type Change = fn(&mut NetworkCreate);
        let cases: [(Change, &str); 8] = [
            (|c| c.name = "host".into(), "host is a pre-defined network and cannot be created"),
            (|c| c.name = String::new(), "meta: name must be provided"),
            (|c| c.name = "a b".into(), "name must be valid as a DNS name component"),
            (|c| c.driver = "host".into(), "error during lookup of plugin host"),
            (
                |c| (c.ingress, c.driver) = (true, "bridge".into()),
                "only overlay driver is currently supported for ingress network",
            ),
            (|c| (c.ingress, c.attachable) = (true, true), "ingress network cannot be attachable"),
            (
                |c| c.ipam = Some(Ipam { driver: "x".into(), ..Ipam::default() }),
                "error during lookup of plugin x",
            ),
            (|c| c.enable_ipv4 = Some(false), "IPv4 cannot be disabled in a Swarm scoped network"),
        ];
        for (change, text) in cases {
            assert_eq!(create(change).map(|_| ()), Err(text.to_owned()));
        }
    }
}
