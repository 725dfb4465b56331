//! The protocol with which a manager runs an operation on the volumes of a node.
//!
//! For example, the operator exports the volume `db`. The manager opens a stream to
//! [`STREAM_PATH`] of the node, and sends [`Request::Export`]. The node sends
//! [`Message::Accepted`], the parts of the archive, and [`Message::Outcome`].
//!
//! A stream carries one request. `swarm-volumes` serves it on the node.

mod entry;
mod error;
mod messages;
mod names;

pub use entry::{Attributes, Entry, Kind, Time};
pub use error::VolumeError;
pub use messages::{
    CHUNK_BYTES, CopyMessage, Digest, DumpRequest, FileVersion, ListedVolume, MESSAGE_FRAMING,
    Message, Pass, Request, RestoreRequest, STREAM_PATH, StagedState,
};
pub use names::check_name;
pub use swarm_types::volumes::{replaced_volume_name, replaced_volume_origin};
