//! Writes and reads a volume as a tar archive.
//!
//! The `tar` crate supplies only the headers. Its reader accepts an archive without an end, buffers
//! extended headers of any size, and rejects a value with a line feed, which an ACL may have.

mod acl;
mod export;
mod import;
mod pax;
mod sparse;

pub(crate) use export::write_archive;
pub use import::read_archive;

use crate::channel::Channel;
use std::io::{self, Cursor, Read, Write};
use swarm_protocol::volumes::{Message, VolumeError};

const BLOCK_BYTES: usize = 512;

fn padding_after(bytes: u64) -> usize {
    (bytes.wrapping_neg() % BLOCK_BYTES as u64) as usize
}

/// Carries an archive in messages.
pub(crate) struct ArchiveStream<'a> {
    channel: &'a mut dyn Channel,
    unread: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<'a> ArchiveStream<'a> {
    pub(crate) fn new(channel: &'a mut dyn Channel) -> Self {
        Self { channel, unread: Cursor::default(), has_ended: false }
    }
}

impl Read for ArchiveStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.unread.position() == self.unread.get_ref().len() as u64 {
            let Message::Archive(part) = self.channel.receive().map_err(io::Error::other)? else {
                return Err(io::Error::other(VolumeError::unexpected_message()));
            };
            self.has_ended = part.is_empty();
            self.unread = Cursor::new(part);
        }

        self.unread.read(buffer)
    }
}

impl Write for ArchiveStream<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.channel.send(Message::Archive(data.to_vec())).map_err(io::Error::other)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
