//! The side of a transfer that has the data. It reaches the repository only through the server.

mod backend;
mod chunks;
mod connection;
mod contents;
mod listings;
mod restore;
mod save;
mod transfer;

pub(crate) use transfer::{Streams, run_transfer};
