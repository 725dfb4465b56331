//! Tests the dataplane in private network namespaces. The tests need root.

mod connections;
mod dns;
mod encrypted;
mod engine_rules;
mod forged;
mod forwarding;
mod host;
mod host_network;
mod ipv6;
mod isolation;
mod overlay;
mod protocols;
mod reachability;
mod task_filter;
mod testbed;
mod tracking;
mod transit;
mod watch;
