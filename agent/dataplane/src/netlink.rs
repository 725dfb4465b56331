//! Encoding and decoding for the modules that use raw netlink sockets.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr};

/// Bytes of `nlmsghdr`.
const HEADER: usize = 16;
/// `NLA_TYPE_MASK`.
const KIND: u16 = 0x3fff;
/// The kernel sends at most 32 KiB per packet of a dump.
const PACKET_BYTES_MAX: usize = 64 << 10;

/// Sends a request to the kernel, and passes each part of the response to `on_response`. Blocks.
///
/// `flags` must contain `NLM_F_DUMP` or `NLM_F_ACK`, because otherwise nothing ends the response.
pub(crate) fn send_request<Response: NetlinkDeserializable>(
    socket: &Socket,
    request: impl NetlinkSerializable,
    flags: u16,
    mut on_response: impl FnMut(Response),
) -> io::Result<()> {
    // The sequence number stays zero, because only one request is in flight.
    let mut request =
        NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();

    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;

    // An error quotes the whole request.
    let mut packet = vec![0; PACKET_BYTES_MAX + bytes.len()];
    loop {
        let received = socket.recv(&mut packet, 0)?;

        let mut rest = &packet[..received];
        while !rest.is_empty() {
            let message =
                NetlinkMessage::<Response>::deserialize(rest).map_err(io::Error::other)?;
            let length = usize::try_from(message.header.length).map_err(io::Error::other)?;
            match message.payload {
                NetlinkPayload::InnerMessage(response) => on_response(response),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                // An error without a code is the acknowledgement.
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(()),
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

    #[test]
    fn broken_messages_end_the_list() {
        for bytes in [&[][..], &[1], &[255; 16], &[0; 40], &[4, 0, 0, 0, 16, 0]] {
            assert_eq!(messages(bytes).next(), None);
        }
        assert_eq!(find_attribute(&[0; 8], 3), None);
        assert_eq!(find_attribute(&[255, 255, 3, 0], 3), None);
    }
}
