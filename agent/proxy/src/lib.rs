//! The reverse proxy: accepts HTTP and HTTPS on a node, and passes each request to a task of its
//! route.
//!
//! For example, a browser requests `https://shop.example.com/cart`. The proxy presents the
//! certificate for that name, finds the route of the host, runs its middlewares, and sends the
//! request to one task of the service. If that task refuses the connection, the proxy tries
//! another.
//!
//! `process` owns the sockets and receives the configuration. `server` runs the connections of
//! clients, `handler` runs one request, and `upstream` chooses a task and repeats what is safe to
//! repeat.
//!
//! The proxy reads no byte of a client and no configuration as root. It never calls the agent, a
//! manager or dockerd, and it writes no key to disk.
//!
//! Invariants:
//! - The proxy repeats a request that a task may have received only if the request is idempotent
//!   and its whole body is available.
//! - Work that grows with the labels of a stack passes `fairness`, so it waits only behind the work
//!   of that stack.
//! - In a handover the old process accepts until the new one is ready, so a successor that fails
//!   changes nothing.
//! - Rules and middlewares pay a `WorkMeter` before they work, so one stack cannot stall another.
//!
//! # Where to look
//!
//! - `process/` receives a `ProxyConfig` from the agent on the control socket. The proxy knows
//!   nothing else of the cluster.
//! - hyper serves HTTP/1.1. `server/http2/` uses h2 directly, for status 100 and for windows that
//!   grow within the limits of `admission.rs`.

mod access_log;
mod admission;
mod body;
mod client;
mod exchange;
mod fairness;
mod handler;
mod headers;
mod locks;
mod metrics;
mod middleware;
mod process;
mod proxy;
mod routes;
mod server;
mod tls;
mod upstream;

pub use process::{Flags, StartError, run};
