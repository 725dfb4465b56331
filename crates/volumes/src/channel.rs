//! Sends and receives the messages of a volume stream on the node.

use crate::error::{Result, refused};
use std::io::{self, Read, Write};
use swarm_protocol::volumes::{CopyMessage, MESSAGE_BYTES_MAX, Message, VolumeError};

/// The node's end of a stream.
pub(crate) trait Channel {
    fn send(&mut self, message: Message) -> Result;
    fn receive(&mut self) -> Result<Message>;

    fn send_copy(&mut self, message: CopyMessage) -> Result {
        self.send(Message::Copy(message))
    }

    fn receive_copy(&mut self) -> Result<CopyMessage> {
        if let Message::Copy(message) = self.receive()? {
            Ok(message)
        } else {
            Err(VolumeError::unexpected_message())
        }
    }
}

impl<S: Read + Write> Channel for S {
    fn send(&mut self, message: Message) -> Result {
        let bytes = message.encode();
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(refused("the response of the node is too large"));
        }

        let length = (bytes.len() as u32).to_be_bytes();
        self.write_all(&[&length[..], &bytes].concat()).map_err(broken)?;
        self.flush().map_err(broken)
    }

    fn receive(&mut self) -> Result<Message> {
        let mut length = [0; 4];
        self.read_exact(&mut length).map_err(broken)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(VolumeError::unexpected_message());
        }

        let mut bytes = vec![0; length];
        self.read_exact(&mut bytes).map_err(broken)?;
        Message::decode(&bytes)
    }
}

/// Joins the two directions of a stream. A relay uses each in a thread of its own.
pub(crate) struct Duplex<'a> {
    pub(crate) input: &'a mut (dyn Read + Send),
    pub(crate) output: &'a mut (dyn Write + Send),
}

impl Read for Duplex<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

impl Write for Duplex<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.output.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

fn broken(error: io::Error) -> VolumeError {
    VolumeError::Interrupted(format!("the stream to the manager broke: {error}"))
}
