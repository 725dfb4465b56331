//! Sends and receives the messages of a volume stream on the node.

use crate::error::{Result, refused};
use std::io::{self, Read, Write};
use swarm_protocol::volumes::{CopyMessage, MESSAGE_FRAMING, Message, VolumeError};
use swarm_types::framing::FramingError;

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
        let frame = MESSAGE_FRAMING
            .encode(&[&message.encode()])
            .map_err(|_| refused("the response of the node is too large"))?;

        self.write_all(&frame).map_err(broken)?;
        self.flush().map_err(broken)
    }

    fn receive(&mut self) -> Result<Message> {
        match MESSAGE_FRAMING.read(self) {
            Ok(body) => Message::decode(&body),
            Err(FramingError::TooLarge(_)) => Err(VolumeError::unexpected_message()),
            Err(FramingError::Io(error)) => Err(broken(error)),
        }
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
