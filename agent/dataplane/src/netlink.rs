//! Encoding and decoding for the modules that use raw netlink sockets.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr};

/// Bytes of `nlmsghdr`.
const HEADER: usize = 16;
/// `NLA_TYPE_MASK`.
const KIND: u16 = 0x3fff;
/// A host that starts many containers interrupts several dumps in a row. After this many, the
/// listing fails.
pub(crate) const DUMP_ATTEMPTS_MAX: usize = 100;

/// Sends a request to the kernel, and returns the parts of the response. Repeats a dump whose table
/// has changed meanwhile. Blocks.
///
/// `flags` must contain `NLM_F_DUMP` or `NLM_F_ACK`, because otherwise nothing ends the response.
pub(crate) fn send_request<Response: NetlinkDeserializable>(
    socket: &Socket,
    request: impl NetlinkSerializable,
    flags: u16,
) -> io::Result<Vec<Response>> {
    // The sequence number stays zero, because only one request is in flight.
    let mut request =
        NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();

    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    for _ in 0..DUMP_ATTEMPTS_MAX {
        socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
        if let Some(parts) = read_response(|| Ok(socket.recv_from_full()?.0))? {
            return Ok(parts);
        }
    }
    Err(io::Error::other("changes of the kernel's table have interrupted each dump"))
}

/// Returns `None` for an interrupted dump. It reads that to its end too, because the kernel refuses
/// another dump on the socket until then.
fn read_response<Response: NetlinkDeserializable>(
    mut receive: impl FnMut() -> io::Result<Vec<u8>>,
) -> io::Result<Option<Vec<Response>>> {
    let mut parts = Vec::new();
    let mut is_interrupted = false;

    loop {
        let packet = receive()?;

        let mut rest = &packet[..];
        while !rest.is_empty() {
            let message =
                NetlinkMessage::<Response>::deserialize(rest).map_err(io::Error::other)?;
            let length = usize::try_from(message.header.length).map_err(io::Error::other)?;
            is_interrupted |= message.header.flags & NLM_F_DUMP_INTR != 0;

            match message.payload {
                NetlinkPayload::InnerMessage(part) => parts.push(part),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                // A dump that fails in the middle has its error in the last message.
                NetlinkPayload::Done(done) if done.code < 0 => {
                    return Err(io::Error::from_raw_os_error(-done.code));
                }
                // An error without a code is the acknowledgement.
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => {
                    return Ok(if is_interrupted { None } else { Some(parts) });
                }
                _ => {}
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Yields the type and payload of each message in a packet.
pub(crate) fn messages(mut packet: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::try_from(u32::from_ne_bytes(*packet.first_chunk()?)).ok()?;
        let kind = u16::from_ne_bytes(packet.get(4..6)?.try_into().ok()?);
        let body = packet.get(HEADER..length)?;

        packet = packet.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, body))
    })
}

/// Yields each attribute's type, its bytes including the header, and its value.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(*bytes.first_chunk()?));
        let kind = u16::from_ne_bytes(bytes.get(2..4)?.try_into().ok()?) & KIND;
        let padded = length.next_multiple_of(4).min(bytes.len());
        let whole = bytes.get(..padded)?;
        let value = bytes.get(4..length)?;

        bytes = bytes.get(padded..)?;
        Some((kind, whole, value))
    })
}

/// Returns the value of the first attribute of this type.
pub(crate) fn find_attribute(bytes: &[u8], expected: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, ..)| *kind == expected).map(|(_, _, value)| value)
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::link_kinds::LinkSummary;
    use netlink_packet_core::NLMSG_DONE;
    use nix::libc::{EMSGSIZE, RTM_NEWLINK};

    /// Reads a dump of one device, and returns the number of its entries.
    fn read_dump(entry_flags: u16, end_code: i32) -> io::Result<Option<usize>> {
        let message = |kind: u16, flags: u16, body: i32| {
            let header = [&20_u32.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes()];
            [&header.concat()[..], &[0; 8], &body.to_ne_bytes()].concat()
        };
        let mut packets =
            [message(RTM_NEWLINK, entry_flags, 0), message(NLMSG_DONE, 0, end_code)].into_iter();

        let parts = read_response::<LinkSummary>(|| Ok(packets.next().unwrap()));
        assert_eq!(packets.len(), 0, "the socket must be ready for the next dump");
        Ok(parts?.map(|parts| parts.len()))
    }

    #[test]
    fn an_interrupted_or_failed_dump_is_no_result() {
        assert_eq!(read_dump(0, 0).unwrap(), Some(1));
        assert_eq!(read_dump(NLM_F_DUMP_INTR, 0).unwrap(), None);
        assert_eq!(read_dump(0, -EMSGSIZE).unwrap_err().raw_os_error(), Some(EMSGSIZE));
    }

    #[test]
    fn broken_messages_end_the_list() {
        for bytes in [&[][..], &[1], &[255; 16], &[0; 40], &[4, 0, 0, 0, 16, 0]] {
            assert_eq!(messages(bytes).next(), None);
        }
        assert_eq!(find_attribute(&[0; 8], 3), None);
        assert_eq!(find_attribute(&[255, 255, 3, 0], 3), None);
    }
}
