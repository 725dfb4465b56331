//! Decides the addresses of a node after the host or the operator has changed them. Performs no
//! I/O.
//!
//! An address that disappears is replaced by another address of the same interface and family. The
//! node never changes the interface by itself, because a VPN that is down must not move cluster
//! traffic to a public network. An address that was never local belongs to a NAT and stays.

use super::{
    address::{self, Interface},
    record::{AddressOrigin, NodeRecord},
};
use crate::membership::AddressError;
use std::net::{IpAddr, SocketAddr};
use swarm_types::{JoinRequest, is_public_address};

/// Replaces the addresses in `record` that their interfaces have lost.
pub fn follow_interfaces(record: &mut NodeRecord, interfaces: &[Interface]) {
    let origins = std::mem::take(&mut record.address_origins);
    let mut follow = |ip: IpAddr| {
        let configured = origins.get(&ip).map_or(ip, |origin| origin.configured);
        let carrier = |ip: IpAddr| {
            if is_anchor_in_place_of(configured, ip, interfaces) {
                return None;
            }
            Some((ip, &interfaces.iter().find(|interface| interface.addresses.contains(&ip))?.name))
        };
        let replaced = || {
            origins.get(&ip).map(|origin| {
                (find_replacement(origin, interfaces).unwrap_or(ip), &origin.interface)
            })
        };

        // The node returns to the configured address as soon as an interface has it again.
        let Some((current, interface)) =
            carrier(configured).or_else(|| carrier(ip)).or_else(replaced)
        else {
            return ip;
        };

        record
            .address_origins
            .insert(current, AddressOrigin { interface: interface.clone(), configured });
        current
    };

    for text in [&mut record.listen_addr, &mut record.advertise_addr, &mut record.data_path_addr] {
        if let Ok(addr) = text.parse::<SocketAddr>() {
            *text = SocketAddr::new(follow(addr.ip()), addr.port()).to_string();
        } else if let Ok(ip) = text.parse() {
            *text = follow(ip).to_string();
        }
    }
}

/// Of several candidates, the one with the longest common prefix is most likely in the same
/// network.
fn find_replacement(origin: &AddressOrigin, interfaces: &[Interface]) -> Option<IpAddr> {
    let distance = |ip: IpAddr| match (ip, origin.configured) {
        (IpAddr::V4(a), IpAddr::V4(b)) => Some(u128::from(a.to_bits() ^ b.to_bits())),
        (IpAddr::V6(a), IpAddr::V6(b)) => Some(a.to_bits() ^ b.to_bits()),
        _ => None,
    };

    let addresses =
        &interfaces.iter().find(|interface| interface.name == origin.interface)?.addresses;
    addresses
        .iter()
        .filter(|ip| address::is_global_unicast(**ip))
        .filter(|ip| !is_anchor_in_place_of(origin.configured, **ip, interfaces))
        .filter_map(|ip| Some((distance(*ip)?, *ip)))
        .min()
        .map(|(_, ip)| ip)
}

/// The new public address of an interface succeeds its old one, however near an anchor address is.
fn is_anchor_in_place_of(configured: IpAddr, ip: IpAddr, interfaces: &[Interface]) -> bool {
    is_public_address(configured) && address::may_be_anchor(ip, interfaces)
}

/// Returns `record` with the addresses that the operator requests. Empty fields of `request` keep
/// their values.
pub fn apply_request(
    record: &NodeRecord,
    request: &JoinRequest,
    interfaces: &[Interface],
) -> Result<NodeRecord, AddressError> {
    let mut new = record.clone();
    let old_listen = address::listen(&record.listen_addr, interfaces)?;
    let mut advertise =
        address::advertise(&record.advertise_addr, "", old_listen.port, interfaces)?;
    let mut listen = match request.listen_addr.as_str() {
        "" => old_listen.clone(),
        addr => address::listen(&address::complete("ListenAddr", addr)?, interfaces)?,
    };

    if !request.advertise_addr.is_empty() {
        let listens_on_advertised = request.listen_addr.is_empty() && listen.host == advertise.host;
        advertise = address::advertise(&request.advertise_addr, "", listen.port, interfaces)?;
        new.address_origins.remove(&advertise.host);
        if listens_on_advertised && address::is_local(advertise.host, interfaces) {
            listen.host = advertise.host;
        }
    } else if advertise.port == old_listen.port {
        // The advertised port follows the listen port, unless the two differed before.
        advertise.port = listen.port;
    }

    let can_listen = listen.host.is_unspecified()
        || listen.host.is_loopback()
        || address::is_local(listen.host, interfaces);
    if !can_listen {
        return Err(AddressError::ListenNotLocal(listen.host));
    }

    if let Some(ip) = address::data_path(&request.data_path_addr, interfaces)? {
        new.address_origins.remove(&ip);
        new.data_path_addr = ip.to_string();
    }

    new.listen_addr = address::listen_for(&listen, advertise.host).to_string();
    new.advertise_addr = advertise.to_string();
    follow_interfaces(&mut new, interfaces);
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::record::Phase;

    /// Returns a host with a public interface, and a private one that has these addresses.
    fn host(private: &[&str]) -> Vec<Interface> {
        let interface = |name: &str, addresses: &[&str]| {
            let addresses = addresses.iter().map(|ip| ip.parse().expect("an address")).collect();
            Interface { name: name.into(), is_up: true, is_loopback: false, kind: None, addresses }
        };
        vec![interface("eth0", &["203.0.113.1"]), interface("eth1", private)]
    }

    fn record(listen: &str, advertise: &str) -> NodeRecord {
        NodeRecord {
            listen_addr: listen.into(),
            advertise_addr: advertise.into(),
            ..NodeRecord::new(Phase::Active)
        }
    }

    #[test]
    fn addresses_follow_their_interface() {
        let mut record = NodeRecord {
            data_path_addr: "10.0.0.5".into(),
            ..record("10.0.0.5:99", "10.0.0.5:2377")
        };
        for (addresses, expected, case) in [
            (&["10.0.0.5"][..], "10.0.0.5", "unchanged"),
            (&["169.254.0.1", "fd00::1"], "10.0.0.5", "no usable address of the family"),
            (&["192.168.0.1", "10.0.0.9"], "10.0.0.9", "the nearest replacement"),
            (&["10.0.0.4", "10.0.0.9"], "10.0.0.9", "a working replacement stays"),
            (&["10.0.0.9", "10.0.0.5"], "10.0.0.5", "the configured address is back"),
        ] {
            follow_interfaces(&mut record, &host(addresses));
            let actual = format!(
                "{} {} {}",
                record.listen_addr, record.advertise_addr, record.data_path_addr
            );
            assert_eq!(actual, format!("{expected}:99 {expected}:2377 {expected}"), "{case}");
        }
    }

    #[test]
    fn an_anchor_address_stays_only_if_it_was_configured() {
        let before = ["46.101.0.5", "10.19.0.5"];
        let after = ["10.19.0.5", "164.90.0.5"];
        for (configured, steps, expected) in [
            ("46.101.0.5:2377", &[&before[..], &after][..], "164.90.0.5:2377"),
            ("46.101.0.5:2377", &[&before[..], &["10.19.0.5"], &after], "164.90.0.5:2377"),
            ("10.19.0.5:2377", &[&before[..], &after], "10.19.0.5:2377"),
        ] {
            let mut record = record("0.0.0.0:2377", configured);

            for addresses in steps {
                follow_interfaces(&mut record, &host(addresses));
            }

            assert_eq!(record.advertise_addr, expected, "{configured} through {steps:?}");
        }
    }

    #[test]
    fn the_address_of_a_nat_stays() {
        let mut followed = record("0.0.0.0:2377", "192.0.2.1:2377");
        follow_interfaces(&mut followed, &host(&["10.0.0.5"]));
        assert_eq!(followed, record("0.0.0.0:2377", "192.0.2.1:2377"));
    }

    #[test]
    fn a_request_changes_the_addresses_that_belong_together() {
        let apply = |listen: &str, advertise: &str| {
            let request = JoinRequest {
                listen_addr: listen.into(),
                advertise_addr: advertise.into(),
                ..JoinRequest::default()
            };
            let new = apply_request(
                &record("10.0.0.5:99", "10.0.0.5:99"),
                &request,
                &host(&["10.0.0.5"]),
            );
            new.map_or_else(
                |error| error.to_string(),
                |new| format!("{} {}", new.listen_addr, new.advertise_addr),
            )
        };
        assert_eq!(apply("", ""), "10.0.0.5:99 10.0.0.5:99");
        assert_eq!(apply("", "eth0"), "203.0.113.1:99 203.0.113.1:99");
        assert_eq!(apply("", "192.0.2.1:7"), "10.0.0.5:99 192.0.2.1:7");
        assert_eq!(apply(":88", ""), "0.0.0.0:88 10.0.0.5:88");
        assert_eq!(
            apply("10.0.0.6", ""),
            "listen address 10.0.0.6 does not belong to this host; set another with --listen-addr"
        );
    }
}
