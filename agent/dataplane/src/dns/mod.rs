//! The DNS server for cluster networks. It listens on every IPv4 gateway address of the node, and
//! in the containers that need a [`Redirect`].
//!
//! The receiving network and the source address identify the task, and therefore all of the task's
//! networks. The server answers names in those networks from [`Tables`] and forwards other queries
//! to the task's or the host's servers. It caches nothing.
//!
//! Invariants:
//! - A name never resolves to a task that is out of service.
//! - Only the tasks of a network get answers.
//! - A decision depends only on the query, the tables and a seed (`answer`). Sockets and clocks are
//!   in `server` and `upstream`.

mod answer;
mod limits;
mod redirect;
mod resolv_conf;
mod server;
mod upstream;
mod zone;

pub use answer::{Decision, Transport, decide};
pub use redirect::{EMBEDDED_RESOLVER, Redirect, remove_redirect};
pub use server::{RedirectListener, Server};
pub use zone::{Client, Forward, Tables, Zone};

#[cfg(test)]
mod tests;
