//! Tests of the data plane in network namespaces of their own.

mod dns;
mod encrypted;
mod forged;
mod host;
mod ipv6;
mod overlay;
mod protocols;
mod testbed;
mod watch;
