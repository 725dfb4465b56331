//! Resets the TCP connections whose far end is lost, or is no longer the primary of its service.
//!
//! For example, a client holds an advisory lock in PostgreSQL, and its host loses power. The server
//! sends nothing, so it keeps the lock for hours. Its node therefore sends it a RST in the name of
//! the client.
//!
//! A socket accepts a RST only with the exact sequence number. It reveals that number in the ACK
//! with which it answers a *probe*, a segment outside its window (RFC 9293, 3.10.7.4). Unlike
//! `SOCK_DESTROY`, this needs no option of the kernel, and reaches clients outside the cluster.
//!
//! A probe alone *verifies* a connection. The ACK travels to the far end, whose kernel answers with
//! a RST only if it no longer has the socket.
//!
//! The caller decides which ends are lost. `resetter` selects their connections from the `listing`
//! of each namespace. The thread of `queue` lets `injector` exchange the packets of `segment`.

mod injector;
mod listing;
mod queue;
mod resetter;
mod segment;

pub use resetter::{ConnectionFilter, ConnectionResetter, PrimaryClients};
