//! Manages devices, addresses and sysctls in the calling thread's namespace.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::pin::pin;

use futures_util::{Stream, StreamExt as _};
use ipnet::IpNet;
use netlink_packet_route::address::AddressHeaderFlags;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::{AddressFamily, rule::RuleMessage};
use rtnetlink::packet_core::NLM_F_DUMP_INTR;
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, LinkVeth};

use crate::desired::Family;
use crate::error::Error;
use crate::netlink::DUMP_ATTEMPTS_MAX;
use crate::report::Report;

/// An rtnetlink connection.
#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) handle: Handle,
}

/// An observed network device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) up: bool,
    pub(crate) mtu: u32,
    pub(crate) mac: Vec<u8>,
    pub(crate) group: u32,
    pub(crate) vxlan: Option<Vxlan>,
    /// The IPv6 address of the connected task. It is stored only in the device's alias.
    pub(crate) ipv6: Option<Ipv6Addr>,
    pub(crate) is_wireguard: bool,
}

/// The immutable settings of a VXLAN device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Vxlan {
    pub(crate) vni: u32,
    pub(crate) port: u16,
    pub(crate) local: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct VethEnd<'a> {
    pub(crate) name: &'a str,
    pub(crate) mac: Option<[u8; 6]>,
}

impl Kernel {
    /// Runs `work` with a connection of the calling thread's namespace. Blocks.
    pub(crate) fn with_connection<T>(
        work: impl AsyncFnOnce(&Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let failed = |source| Error::Run { program: "netlink", source };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;

        runtime.block_on(async { work(&Self::connect()?).await })
    }

    /// The connection ends with its last handle, or with the runtime.
    fn connect() -> Result<Self, Error> {
        let (connection, handle, _) = rtnetlink::new_connection()
            .map_err(|source| Error::Run { program: "netlink", source })?;

        // The pending requests get the error that ends the connection.
        tokio::spawn(connection);
        Ok(Self { handle })
    }

    /// Returns the entries of a whole dump. `request` starts an attempt.
    ///
    /// The kernel marks a dump as interrupted if its table changes meanwhile, as when dockerd adds a
    /// device. Such a dump may lack entries that have not changed, so it is repeated. The library
    /// ends the stream at the mark, while the kernel still has the rest and refuses another dump on
    /// that socket. Each repetition therefore has a new one.
    pub(crate) async fn dump<T, S>(
        &self,
        what: &str,
        mut request: impl FnMut(Handle) -> S,
    ) -> Result<Vec<T>, Error>
    where
        S: Stream<Item = Result<T, rtnetlink::Error>>,
    {
        let mut handle = self.handle.clone();

        for _ in 0..DUMP_ATTEMPTS_MAX {
            match collect_entries(request(handle.clone())).await {
                Err(rtnetlink::Error::IncompleteDump) => {}
                Err(rtnetlink::Error::NetlinkError(error))
                    if error.code.abs() == nix::libc::EBUSY => {}
                result => return result.map_err(Error::netlink(what)),
            }
            handle = Self::connect()?.handle;
        }

        Err(Error::netlink(what)(rtnetlink::Error::IncompleteDump))
    }

    pub(crate) async fn links(&self) -> Result<BTreeMap<String, Link>, Error> {
        Ok(self.dump_links().await?.iter().filter_map(read_link).collect())
    }

    pub(crate) async fn dump_links(&self) -> Result<Vec<LinkMessage>, Error> {
        self.dump("list devices", |handle| handle.link().dump().execute()).await
    }

    pub(crate) async fn dump_addresses(&self) -> Result<Vec<AddressMessage>, Error> {
        self.dump("list addresses", |handle| handle.address().dump().execute()).await
    }

    pub(crate) async fn dump_rules(&self, family: Family) -> Result<Vec<RuleMessage>, Error> {
        let family = address_family(family);
        self.dump("list rules", |handle| handle.rule().dump().match_family(family).execute()).await
    }

    /// Returns each address with the index of its device.
    pub(crate) async fn addresses(&self) -> Result<Vec<(u32, IpNet)>, Error> {
        let messages = self.dump_addresses().await?;

        let read = |message: &AddressMessage| {
            let address = IpNet::new(local_address(message)?, message.header.prefix_len).ok()?;
            Some((message.header.index, address))
        };
        Ok(messages.iter().filter_map(read).collect())
    }

    /// The index of the device that has an address.
    pub(crate) async fn device_with(&self, address: IpAddr) -> Result<Option<u32>, Error> {
        let addresses = self.addresses().await?;
        Ok(addresses.iter().find(|(_, own)| own.addr() == address).map(|(index, _)| *index))
    }

    /// The MTU of the device that has an address.
    pub(crate) async fn mtu_of(&self, address: IpAddr) -> Result<Option<u32>, Error> {
        let Some(index) = self.device_with(address).await? else { return Ok(None) };
        Ok(self.links().await?.values().find(|link| link.index == index).map(|link| link.mtu))
    }

    /// Succeeds if the device no longer exists.
    pub(crate) async fn delete_link(&self, index: u32) -> Result<(), Error> {
        ignore(self.handle.link().del_ifindex(index).execute().await, nix::libc::ENODEV)
            .map_err(Error::netlink(format!("remove device {index}")))
    }

    /// Removes the device of this name, if there is one.
    pub(crate) async fn delete_link_named(&self, name: &str) -> Result<(), Error> {
        match self.links().await?.get(name) {
            Some(link) => self.delete_link(link.index).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn set_up(&self, index: u32) -> Result<(), Error> {
        let message = LinkUnspec::new_with_ifindex(index).up().build();
        self.handle
            .link()
            .set(message)
            .execute()
            .await
            .map_err(Error::netlink(format!("bring device {index} up")))
    }

    pub(crate) async fn ensure_up(
        &self,
        name: &str,
        link: &Link,
        report: &mut Report,
    ) -> Result<(), Error> {
        if !link.up {
            self.set_up(link.index).await?;
            report.record_replacement(format_args!("the state of device {name}"));
        }
        Ok(())
    }

    pub(crate) async fn ensure_group(
        &self,
        name: &str,
        link: &Link,
        group: u32,
        report: &mut Report,
    ) -> Result<(), Error> {
        if link.group != group {
            self.set_group(link.index, group).await?;
            report.record_replacement(format_args!("the group of device {name}"));
        }
        Ok(())
    }

    /// Adds the address unless the device has it.
    pub(crate) async fn ensure_address(
        &self,
        index: u32,
        address: IpAddr,
        bits: u8,
        report: &mut Report,
    ) -> Result<(), Error> {
        let addresses = self.addresses().await?;
        let is_present =
            addresses.iter().any(|(link, own)| *link == index && own.addr() == address);

        if !is_present {
            self.add_address(index, address, bits).await?;
            report.record_addition(format_args!("address {address}/{bits}"));
        }
        Ok(())
    }

    pub(crate) async fn set_mtu(&self, index: u32, mtu: u32) -> Result<(), Error> {
        let message = LinkUnspec::new_with_ifindex(index).mtu(mtu).build();
        self.handle
            .link()
            .set(message)
            .execute()
            .await
            .map_err(Error::netlink(format!("set the MTU of device {index}")))
    }

    async fn set_group(&self, index: u32, group: u32) -> Result<(), Error> {
        let mut message = LinkUnspec::new_with_ifindex(index).build();
        message.attributes.push(LinkAttribute::Group(group));
        self.handle
            .link()
            .set(message)
            .execute()
            .await
            .map_err(Error::netlink(format!("put device {index} into group {group}")))
    }

    /// Creates a veth pair. `here` is brought up, and `there` is placed in the namespace with the
    /// descriptor `namespace`.
    pub(crate) async fn add_veth_pair(
        &self,
        here: VethEnd<'_>,
        there: VethEnd<'_>,
        namespace: i32,
        mtu: u32,
    ) -> Result<(), Error> {
        let with_mac = |mac: Option<[u8; 6]>| mac.map(|mac| LinkAttribute::Address(mac.to_vec()));
        let mut peer = LinkMessageBuilder::<LinkUnspec>::new()
            .name(there.name)
            .mtu(mtu)
            .setns_by_fd(namespace)
            .build();
        peer.attributes.extend(with_mac(there.mac));

        let info = InfoData::Veth(vec![InfoVeth::Peer(peer)]);
        let mut pair = LinkMessageBuilder::<LinkVeth>::new(here.name, there.name)
            .set_info_data(info)
            .mtu(mtu)
            .up()
            .build();
        pair.attributes.extend(with_mac(here.mac));

        let what = format!("create the devices {} and {}", here.name, there.name);
        self.handle.link().add(pair).execute().await.map_err(Error::netlink(what))
    }

    /// Stores the task's IPv6 address in the device's alias.
    pub(crate) async fn set_ipv6(&self, index: u32, address: Ipv6Addr) -> Result<(), Error> {
        let mut message = LinkUnspec::new_with_ifindex(index).build();
        message.attributes.push(LinkAttribute::IfAlias(address.to_string()));
        self.handle
            .link()
            .set(message)
            .execute()
            .await
            .map_err(Error::netlink(format!("set the alias of device {index} to {address}")))
    }

    /// Adds or replaces an address. It skips duplicate address detection, so the address is usable
    /// immediately.
    pub(crate) async fn add_address(
        &self,
        index: u32,
        address: IpAddr,
        bits: u8,
    ) -> Result<(), Error> {
        let what = format!("add the address {address}/{bits}");
        let mut request = self.handle.address().replace_ip(index, address, bits);
        if address.is_ipv6() {
            request.message_mut().header.flags = AddressHeaderFlags::NoDad;
        }
        request.execute().await.map_err(Error::netlink(what))
    }
}

async fn collect_entries<T>(
    responses: impl Stream<Item = Result<T, rtnetlink::Error>>,
) -> Result<Vec<T>, rtnetlink::Error> {
    let mut responses = pin!(responses);
    let mut entries = Vec::new();

    while let Some(response) = responses.next().await {
        match response {
            Ok(entry) => entries.push(entry),
            // The library looks for the mark only in the entries that it has decoded.
            Err(rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage {
                header,
                ..
            })) if header.flags & NLM_F_DUMP_INTR != 0 => {
                return Err(rtnetlink::Error::IncompleteDump);
            }
            // An unusual device or route of other software must not stop the data plane.
            Err(rtnetlink::Error::NetlinkProtoError(
                error @ NetlinkProtoError::MalformedMessage { .. },
            )) => tracing::debug!(%error, "skipped a netlink entry that cannot be decoded"),
            Err(error) => return Err(error),
        }
    }

    Ok(entries)
}

pub(crate) fn address_family(family: Family) -> AddressFamily {
    match family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    }
}

/// Turns the error `code` into success.
pub(crate) fn ignore(
    result: Result<(), rtnetlink::Error>,
    code: i32,
) -> Result<(), rtnetlink::Error> {
    match result {
        Err(rtnetlink::Error::NetlinkError(error)) if error.code.abs() == code => Ok(()),
        other => other,
    }
}

/// Sets a sysctl under `/proc/sys/net`.
pub(crate) fn ensure_setting(name: &str, value: &str, report: &mut Report) -> Result<(), Error> {
    let path = Path::new("/proc/sys/net").join(name);
    let failed = |source| Error::Setting { path: path.clone(), source };

    if fs::read_to_string(&path).map_err(failed)?.trim() != value {
        fs::write(&path, value).map_err(failed)?;
        report.record_replacement(format_args!("sysctl net/{name}={value}"));
    }
    Ok(())
}

/// Sets the sysctls and disables IPv6.
pub(crate) fn ensure_settings(settings: &[(&str, &str)], report: &mut Report) -> Result<(), Error> {
    for (name, value) in settings {
        ensure_setting(name, value, report)?;
    }

    if has_ipv6() {
        ensure_setting("ipv6/conf/all/disable_ipv6", "1", report)?;
    }
    Ok(())
}

pub(crate) fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

pub(crate) fn local_address(message: &AddressMessage) -> Option<IpAddr> {
    // IPv6 reports `IFA_LOCAL` only if the address has a peer.
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        AddressAttribute::Address(address @ IpAddr::V6(_)) => Some(*address),
        _ => None,
    })
}

fn read_link(message: &LinkMessage) -> Option<(String, Link)> {
    let mut name = None;
    let up = message.header.flags.contains(LinkFlags::Up);
    let mut link = Link {
        index: message.header.index,
        up,
        mtu: 0,
        mac: Vec::new(),
        group: 0,
        vxlan: None,
        ipv6: None,
        is_wireguard: false,
    };

    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::IfName(text) => name = Some(text.clone()),
            LinkAttribute::Mtu(mtu) => link.mtu = *mtu,
            LinkAttribute::Address(mac) => link.mac.clone_from(mac),
            LinkAttribute::Group(group) => link.group = *group,
            LinkAttribute::IfAlias(text) => link.ipv6 = text.parse().ok(),
            LinkAttribute::LinkInfo(infos) => {
                link.vxlan = infos.iter().find_map(read_vxlan);
                link.is_wireguard = infos.contains(&LinkInfo::Kind(InfoKind::Wireguard));
            }
            _ => {}
        }
    }

    Some((name?, link))
}

fn read_vxlan(info: &LinkInfo) -> Option<Vxlan> {
    let LinkInfo::Data(InfoData::Vxlan(infos)) = info else { return None };

    let mut vxlan = Vxlan::default();
    for info in infos {
        match info {
            InfoVxlan::Id(vni) => vxlan.vni = *vni,
            InfoVxlan::Port(port) => vxlan.port = *port,
            InfoVxlan::Local(local) => vxlan.local = Some((*local).into()),
            InfoVxlan::Local6(local) => vxlan.local = Some((*local).into()),
            _ => {}
        }
    }
    Some(vxlan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::netns::Netns;
    use futures_util::stream;
    use nix::sched::{CloneFlags, unshare};
    use rtnetlink::Error::IncompleteDump;
    use rtnetlink::packet_core::NetlinkHeader;

    fn undecodable_entry(flags: u16) -> rtnetlink::Error {
        let mut header = NetlinkHeader::default();
        header.flags = flags;

        rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage {
            header,
            source: rtnetlink::sys::SocketAddr::new(0, 0),
            error: "an unknown value".into(),
        })
    }

    #[tokio::test]
    async fn an_interrupted_dump_is_discarded_and_repeated() {
        let kernel = Kernel::connect().unwrap();
        let mut attempts = [
            vec![Ok(1), Err(IncompleteDump)],
            vec![Ok(1), Err(undecodable_entry(NLM_F_DUMP_INTR))],
            vec![Ok(2), Err(undecodable_entry(0)), Ok(3)],
        ]
        .into_iter();

        let entries = kernel.dump("list", |_| stream::iter(attempts.next().unwrap())).await;

        assert_eq!(entries.unwrap(), [2, 3]);
    }

    #[tokio::test]
    async fn a_dump_that_is_always_interrupted_fails() {
        let kernel = Kernel::connect().unwrap();

        let entries = kernel.dump("list", |_| stream::iter([Ok(1), Err(IncompleteDump)])).await;

        assert!(matches!(entries, Err(Error::Netlink { source: IncompleteDump, .. })));
    }

    #[test]
    #[ignore = "needs root"]
    fn a_dump_succeeds_while_the_kernel_has_the_rest_of_another() {
        // The connection reads some thousand entries before the next request gets its turn.
        const ADDRESS_COUNT: u32 = 6000;
        const LOOPBACK: u32 = 1;

        let list_after_abandoned_dump = async |kernel: &Kernel| {
            for number in 0..ADDRESS_COUNT {
                let address = std::net::Ipv4Addr::from_bits(0x0a00_0001 + number);
                kernel.add_address(LOOPBACK, address.into(), 32).await?;
            }
            pin!(kernel.handle.address().dump().execute()).next().await.unwrap().unwrap();

            kernel.addresses().await
        };

        let addresses = Netns::run_in_current(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            Kernel::with_connection(list_after_abandoned_dump)
        });

        assert_eq!(addresses.unwrap().len(), ADDRESS_COUNT as usize);
    }
}
