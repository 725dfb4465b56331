//! Masquerades the engine's bridges after a flush has deleted the engine's own rules, which dockerd
//! restores when it starts. With its backend nftables, it also does so after a change has failed.
//!
//! The agent replaces only rules that it has seen, because an operator may route the addresses of
//! containers instead. It records the bridges in `/run`, so the record survives a restart of the
//! agent and no reboot. The functions run in the host namespace.

use std::path::PathBuf;

use nix::net::if_::if_nametoindex;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};

use crate::devices::kernel::Kernel;
use crate::devices::routes::{Value, observe_main_routes};
use crate::error::Error;
use crate::names::Prefix;
use crate::netfilter::engine_nat::observe_masqueraded_bridges;
use crate::netfilter::ipv6_egress::EgressBridge;
use crate::netfilter::{isolation::is_plain_name, load_balancer::block};
use crate::program;

const CHAIN: &str = "chain lost_masquerade";

declare_record! {
    /// The bridges that the engine has masqueraded, one per line.
    const BRIDGES: Record<String> = Record {
        format: Format::text(),
        mode: FileMode::Public,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

/// Returns the chain for the IPv4 table of `isolation`. It is empty while the engine has its rules.
pub(super) fn plan_chain(prefix: Prefix) -> Result<String, Error> {
    let recorded = BRIDGES.load_or_discard(&record_path(prefix)).unwrap_or_default();
    if let Some(bridges) = observe_masqueraded_bridges() {
        record_bridges(prefix, &bridges, &recorded);
        return Ok(String::new());
    }
    // The agent has seen no rule that it could replace.
    if recorded.is_empty() {
        return Ok(String::new());
    }

    let routes = Kernel::with_connection(async |kernel| observe_main_routes(kernel).await)?;
    // A rule of the operator at the usual priority wins.
    let mut rules =
        vec!["type nat hook postrouting priority srcnat + 5; policy accept;".to_owned()];
    for bridge in recorded.lines() {
        let Ok(index) = if_nametoindex(bridge) else { continue };
        let subnets = routes.iter().filter(|route| {
            route.value == Value::Link(index) && route.destination.addr().is_ipv4()
        });
        rules.extend(subnets.map(|route| {
            format!("ip saddr {} oifname != \"{bridge}\" masquerade", route.destination)
        }));
    }

    let mut chain = String::new();
    block(&mut chain, CHAIN, &rules);
    Ok(chain)
}

/// Records the bridges that the engine masquerades, unless `recorded` is current.
fn record_bridges(prefix: Prefix, masqueraded: &[String], recorded: &str) {
    // Other characters would need escaping in a rule.
    let mut bridges =
        Vec::from_iter(masqueraded.iter().map(String::as_str).filter(|name| is_plain_name(name)));
    // The engine creates this bridge on demand, with masquerading. A flush may precede the next
    // pass.
    if if_nametoindex(EgressBridge::GATEWAY.device).is_err() {
        bridges.push(EgressBridge::GATEWAY.device);
    }

    let bridges = bridges.join("\n");
    if bridges == recorded {
        return;
    }

    if let Err(error) = BRIDGES.save(&record_path(prefix), &bridges) {
        tracing::warn!(
            %error,
            "could not record the engine's bridges; a flush of the firewall would cut them off"
        );
    }
}

pub(super) fn remove_record(prefix: Prefix) -> Result<(), Error> {
    let path = record_path(prefix);
    swarm_files::remove_if_exists(&path).map_err(|source| Error::Setting { path, source })
}

/// Returns whether an agent has found the engine's rules deleted. Blocks.
pub fn observe_lost_engine_rules() -> Result<bool, Error> {
    Ok(program::run("nft", &["list", "chains", "ip"], "")?.contains(CHAIN))
}

fn record_path(prefix: Prefix) -> PathBuf {
    format!("/run/{prefix}.bridges").into()
}
