//! Prepares and removes the namespace of a network.

use crate::desired::{Network, TransitRole};
use crate::devices::kernel::{Kernel, ensure_setting, ensure_settings, has_ipv6};
use crate::devices::netns::Netns;
use crate::devices::veth;
use crate::devices::vxlan::Device;
use crate::error::Error;
use crate::names::{TRANSIT_LINK, TUNNEL, VXLAN};
use crate::report::Report;

/// Deletes the VXLAN or tunnel device explicitly. An open socket keeps the namespace alive, and the
/// device would hold its VNI or port.
pub(crate) fn remove_namespace(name: &str) -> Result<(), Error> {
    if let Some(namespace) = Netns::find(name)? {
        namespace.enter(|| {
            Kernel::with_connection(async |kernel| {
                kernel.delete_link_named(VXLAN).await?;
                kernel.delete_link_named(TUNNEL).await
            })
        })?;
    }

    Netns::remove(name)
}

/// The sysctls of a network's namespace. Without `accept_local`, the fwmark rules would force a
/// reverse path lookup for every packet.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv4/ip_forward", "1"),
    ("ipv4/conf/all/accept_local", "1"),
    // A namespace inherits these from the host. The gateway is on `lo`, and must answer ARP on all
    // devices.
    ("ipv4/conf/all/arp_ignore", "0"),
    ("ipv4/conf/default/arp_ignore", "0"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
];

/// The additional sysctls for IPv6. Duplicate address detection is off, so addresses are usable
/// immediately.
const SETTINGS_IPV6: &[(&str, &str)] = &[
    ("ipv6/conf/all/disable_ipv6", "0"),
    ("ipv6/conf/default/disable_ipv6", "0"),
    ("ipv6/conf/default/accept_dad", "0"),
    ("ipv6/conf/all/forwarding", "1"),
];

pub(crate) fn ensure_network_settings(network: &Network, report: &mut Report) -> Result<(), Error> {
    if !network.has_ipv6() {
        return ensure_settings(SETTINGS, report);
    }
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }

    SETTINGS
        .iter()
        .chain(SETTINGS_IPV6)
        .try_for_each(|(name, value)| ensure_setting(name, value, report))
}

/// Reconciles the existing devices of a network. Returns whether the caller must create the VXLAN
/// device, from another namespace.
pub(crate) async fn prepare(
    kernel: &Kernel,
    network: &Network,
    vxlan: &Device,
    report: &mut Report,
) -> Result<bool, Error> {
    let links = kernel.links().await?;
    if let Some(link) = links.get("lo") {
        kernel.ensure_up("lo", link, report).await?;
    }
    for name in links.keys().filter(|name| crate::names::task_of(name).is_some()) {
        veth::ensure_link_settings(name, report)?;
    }

    let needs_transit_link = matches!(network.transit, TransitRole::Target(_));
    if !needs_transit_link && let Some(link) = links.get(TRANSIT_LINK) {
        kernel.delete_link(link.index).await?;
        report.record_removal(format_args!("device {TRANSIT_LINK}"));
    }

    vxlan.prepare(kernel, links.get(VXLAN), report).await
}
