//! Encodes and decodes IP packets with a TCP header and without data. Does no I/O.

use std::net::{IpAddr, SocketAddr};

use crate::names::INJECTED_WINDOW;
use crate::netlink::octets;

pub(super) const FIN: u8 = 0x01;
pub(super) const RST: u8 = 0x04;
pub(super) const ACK: u8 = 0x10;

const TCP: u8 = 6;
const TCP_HEADER_BYTES: u8 = 20;
const HOP_LIMIT: u8 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) source: SocketAddr,
    pub(super) destination: SocketAddr,
    pub(super) sequence: u32,
    pub(super) acknowledgement: u32,
    pub(super) flags: u8,
    window: u16,
}

impl Segment {
    /// Creates a segment that nftables recognizes, and exempts from conntrack and NAT.
    pub(super) fn injected(
        source: SocketAddr,
        destination: SocketAddr,
        flags: u8,
        sequence: u32,
    ) -> Self {
        Self { source, destination, sequence, acknowledgement: 0, flags, window: INJECTED_WINDOW }
    }

    pub(super) fn is_injected(&self) -> bool {
        self.acknowledgement == 0 && self.window == INJECTED_WINDOW
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let addresses = [octets(self.source.ip()), octets(self.destination.ip())].concat();

        let mut tcp = Vec::new();
        tcp.extend(self.source.port().to_be_bytes());
        tcp.extend(self.destination.port().to_be_bytes());
        tcp.extend(self.sequence.to_be_bytes());
        tcp.extend(self.acknowledgement.to_be_bytes());
        tcp.extend([(TCP_HEADER_BYTES / 4) << 4, self.flags]);
        tcp.extend(self.window.to_be_bytes());

        // The pseudo-headers of both families have the same sum. The urgent pointer is zero.
        let summed = [&addresses[..], &[0, TCP, 0, TCP_HEADER_BYTES], &tcp[..]].concat();
        tcp.extend(checksum(&summed).to_be_bytes());
        tcp.extend([0_u8; 2]);

        // The kernel fills in the checksum of the IPv4 header.
        let before_addresses: &[u8] = if self.source.is_ipv4() {
            &[0x45, 0, 0, 20 + TCP_HEADER_BYTES, 0, 0, 0x40, 0, HOP_LIMIT, TCP, 0, 0]
        } else {
            &[0x60, 0, 0, 0, 0, TCP_HEADER_BYTES, TCP, HOP_LIMIT]
        };
        [before_addresses, &addresses[..], &tcp[..]].concat()
    }

    /// Returns `None` for any other protocol, and for IPv6 with extension headers.
    pub(super) fn decode(packet: &[u8]) -> Option<Self> {
        let first = *packet.first()?;
        let (source, destination, header_bytes) = match first >> 4 {
            4 if packet.get(9) == Some(&TCP) => (
                IpAddr::from(bytes_at::<4>(packet, 12)?),
                IpAddr::from(bytes_at::<4>(packet, 16)?),
                usize::from(first & 0x0f) * 4,
            ),
            6 if packet.get(6) == Some(&TCP) => (
                IpAddr::from(bytes_at::<16>(packet, 8)?),
                IpAddr::from(bytes_at::<16>(packet, 24)?),
                40,
            ),
            _ => return None,
        };

        let tcp = packet.get(header_bytes..)?;
        Some(Self {
            source: SocketAddr::new(source, u16::from_be_bytes(bytes_at(tcp, 0)?)),
            destination: SocketAddr::new(destination, u16::from_be_bytes(bytes_at(tcp, 2)?)),
            sequence: u32::from_be_bytes(bytes_at(tcp, 4)?),
            acknowledgement: u32::from_be_bytes(bytes_at(tcp, 8)?),
            flags: *tcp.get(13)?,
            window: u16::from_be_bytes(bytes_at(tcp, 14)?),
        })
    }
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum = 0_u16;
    for pair in bytes.chunks(2) {
        let (wrapped, has_carry) = sum.overflowing_add(u16::from_be_bytes([pair[0], pair[1]]));
        sum = wrapped + u16::from(has_carry);
    }
    !sum
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reset(source: &str, destination: &str) -> Segment {
        Segment::injected(source.parse().unwrap(), destination.parse().unwrap(), RST, 7)
    }

    #[test]
    fn a_reset_has_the_checksum_that_linux_accepts() {
        let packet = reset("10.0.1.2:80", "10.0.1.5:5000").encode();

        assert_eq!(packet[32..], [0x50, 0x04, 0x09, 0x49, 0x7c, 0xb2, 0, 0]);
    }

    #[test]
    fn a_segment_round_trips_unless_it_is_truncated() {
        for segment in [reset("10.0.1.2:80", "10.0.1.5:9"), reset("[fd00::2]:80", "[fd00::5]:9")] {
            let packet = segment.encode();

            assert_eq!(Segment::decode(&packet), Some(segment));
            for length in 0..packet.len() - 4 {
                assert_eq!(Segment::decode(&packet[..length]), None);
            }
        }
    }
}
