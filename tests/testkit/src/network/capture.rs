//! Captures Ethernet frames, to check what an eavesdropper would see.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};

use crate::network::switch::enter;

/// The buffer holds the frames between two calls of [`Capture::frames`].
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;
const FRAME_BYTES_MAX: usize = 1 << 16;

/// A packet socket that receives every frame on the devices of one network namespace.
#[derive(Debug)]
pub struct Capture(OwnedFd);

/// A frame, including its Ethernet header.
#[derive(Debug, Clone)]
pub struct Frame(Vec<u8>);

impl Capture {
    pub(crate) fn new(netns: &Path) -> Result<Self> {
        let open = || {
            let all = socket(
                AddressFamily::Packet,
                SockType::Raw,
                SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC,
                SockProtocol::EthAll,
            )?;
            setsockopt(&all, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
            Ok(all)
        };
        enter(netns, open).map(Self).context("could not capture")
    }

    /// Returns the frames captured since the previous call.
    pub fn frames(&self) -> Result<Vec<Frame>> {
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        let mut frames = Vec::new();
        loop {
            match recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Ok(length) => frames.push(Frame(buffer[..length].to_vec())),
                Err(Errno::EAGAIN) => return Ok(frames),
                // A device that goes down causes one ENETDOWN.
                Err(Errno::ENETDOWN | Errno::EINTR) => {}
                Err(error) => return Err(error).context("could not read captured frames"),
            }
        }
    }
}

impl Frame {
    /// Whether the frame contains this byte sequence.
    #[must_use]
    pub fn contains(&self, bytes: &[u8]) -> bool {
        self.0.windows(bytes.len()).any(|window| window == bytes)
    }

    /// Returns the destination port and payload of a UDP packet over IPv4.
    #[must_use]
    pub fn udp(&self) -> Option<(u16, &[u8])> {
        let ip = self.0.get(14..).filter(|_| self.0[12..14] == [8, 0])?;
        let header = usize::from(ip.first()? & 0xf) * 4;
        let udp = ip.get(header..).filter(|_| ip.get(9) == Some(&17))?;
        Some((u16::from_be_bytes([*udp.get(2)?, *udp.get(3)?]), udp.get(8..)?))
    }

    /// Returns the VNI of a VXLAN packet to `port`.
    #[must_use]
    pub fn vni(&self, port: u16) -> Option<u32> {
        let (to, payload) = self.udp()?;
        let vni = payload.get(4..7).filter(|_| to == port)?;
        Some(u32::from_be_bytes([0, vni[0], vni[1], vni[2]]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_vni_is_parsed_from_a_vxlan_frame() {
        let mut bytes = vec![0; 14 + 20 + 8 + 8];
        (bytes[12], bytes[14], bytes[23]) = (8, 0x45, 17);
        bytes[36..38].copy_from_slice(&4789_u16.to_be_bytes());
        bytes[46..49].copy_from_slice(&[0, 0x10, 1]);
        let frame = Frame(bytes);
        assert_eq!((frame.vni(4789), frame.vni(4790)), (Some(0x1001), None));
        assert!(frame.contains(&[0x10, 1]) && !frame.contains(&[1, 0x10]));
        assert_eq!(Frame(vec![0; 20]).udp().map(|(port, _)| port), None);
    }
}
