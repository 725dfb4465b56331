//! Tells the virtual devices of the host from its physical ones: `docker0` has the kind `bridge`,
//! and `eth0` has none.
//!
//! It decodes only the name, the kind and the bridge. `Kernel::links` decodes every attribute and
//! skips a device where that fails, for example for an alias that is not UTF-8. A bridge to the LAN
//! would then seem to have only containers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use netlink_packet_core::{NLM_F_DUMP, NetlinkDeserializable, NetlinkHeader, NetlinkSerializable};
use netlink_sys::Socket;
use nix::libc::{
    IFLA_IFNAME, IFLA_INFO_KIND, IFLA_LINKINFO, IFLA_MASTER, NETLINK_ROUTE, RTM_GETLINK,
};
use socket2::SockRef;

use crate::netlink::{find_attribute, send_request};

/// The kernel responds immediately or never.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of `ifinfomsg`.
const LINK_HEADER_BYTES: usize = 16;
/// The position of `ifi_index` in it.
const LINK_INDEX_OFFSET: usize = 4;

/// Returns the kind of each virtual device in the calling thread's namespace, by name. Blocks.
pub fn observe_link_kinds() -> io::Result<BTreeMap<String, String>> {
    let links = observe_link_summaries()?.into_iter();
    Ok(links.filter_map(|link| Some((link.name?, link.kind?))).collect())
}

/// Returns all devices of the calling thread's namespace. Blocks.
pub(crate) fn observe_link_summaries() -> io::Result<Vec<LinkSummary>> {
    let socket = Socket::new(NETLINK_ROUTE)?;
    SockRef::from(&socket).set_read_timeout(Some(RECEIVE_TIMEOUT))?;

    send_request(&socket, AllLinksRequest, NLM_F_DUMP)
}

/// An `ifinfomsg` of zeros selects all devices.
struct AllLinksRequest;

impl NetlinkSerializable for AllLinksRequest {
    fn message_type(&self) -> u16 {
        RTM_GETLINK
    }

    fn buffer_len(&self) -> usize {
        LINK_HEADER_BYTES
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

pub(crate) struct LinkSummary {
    pub(crate) index: u32,
    pub(crate) name: Option<String>,
    pub(crate) kind: Option<String>,
    /// The index of the bridge or the bond of which this device is a port.
    pub(crate) controller: Option<u32>,
}

impl NetlinkDeserializable for LinkSummary {
    type Error = Infallible;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, Infallible> {
        let attributes = payload.get(LINK_HEADER_BYTES..).unwrap_or_default();
        let link_info = find_attribute(attributes, IFLA_LINKINFO).unwrap_or_default();

        Ok(Self {
            index: payload.get(LINK_INDEX_OFFSET..).and_then(read_number).unwrap_or_default(),
            name: find_attribute(attributes, IFLA_IFNAME).map(read_text),
            kind: find_attribute(link_info, IFLA_INFO_KIND).map(read_text),
            controller: find_attribute(attributes, IFLA_MASTER).and_then(read_number),
        })
    }
}

fn read_number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_ne_bytes)
}

fn read_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
