//! Encoding and decoding for the modules that use raw netlink sockets.

use std::net::IpAddr;

/// Bytes of `nlmsghdr`.
const HEADER: usize = 16;
/// `NLA_TYPE_MASK`.
const KIND: u16 = 0x3fff;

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

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
