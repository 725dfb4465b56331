//! Manages nftables, iptables and conntrack: load balancing, isolation and the rules for the host's
//! firewall.

pub(crate) mod conntrack;
mod data_path_filter;
pub(crate) mod docker_rules;
mod engine_nat;
pub(crate) mod firewall;
pub(crate) mod ipv6_egress;
pub(crate) mod isolation;
pub(crate) mod load_balancer;
pub(crate) mod lost_masquerade;
mod mesh_marks;
pub(crate) mod nf_tables;
pub(crate) mod nft;
pub(crate) mod peer_usage;
pub(crate) mod port_counters;
pub(crate) mod port_hold;
pub(crate) mod table_loader;
pub(crate) mod task_filter;
pub(crate) mod tracking;
