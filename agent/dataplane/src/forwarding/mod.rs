//! Turns the host's IP forwarding on, and drops the forwarded packets that the host does not need.
//! No other module does either.
//!
//! For example, after a boot the agent starts before dockerd, and the routing mesh needs
//! `ip_forward`. dockerd sets the policy `DROP` only if it turns forwarding on itself. Without a
//! drop of the agent, each neighbour could route through the node into the LAN behind it.
//!
//! `decision` is the table of who answers for forwarding, `drop_chain` the agent's rules,
//! `router_config` the operator's intent, and `sysctls` the kernel's switches.
//!
//! Invariants:
//! - The chain exists before forwarding is on, so a crash in between opens nothing. Without the
//!   chain, forwarding stays off.
//! - The agent never turns forwarding off, because containers and other programs may have come to
//!   rely on it. The chain therefore outlasts a leave and the removal of the agent. A reboot ends
//!   both.
//! - The record is in `/run`, so it lasts as long as the switches that it explains.

mod decision;
mod drop_chain;
mod router_config;
mod sysctls;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};

use crate::desired::Family;
use crate::devices::kernel::Kernel;
use crate::error::Error;
use crate::names::Prefix;
use crate::netfilter::{firewall, isolation::observe_devices};
use crate::report::Report;
use decision::{Facts, Owner, decide_owner};
pub(crate) use drop_chain::DROP_CHAIN;
use drop_chain::{FilterTable, HostLayout};

/// A declared router forwards from its boot on, so the kernel ignores router advertisements before
/// the agent can raise `accept_ra`.
const ADVERTISED_ROUTE_NOTE: &str = "If a device learns its default route from router \
    advertisements, also add net.ipv6.conf.DEVICE.accept_ra=2 to that file";

/// What the agent needs of the forwarding of one address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    Nothing,
    /// For the routing mesh, or for a bridge of the engine that the agent creates.
    Forwarding,
}

/// The forwarding of the host. Clones share their state. The methods block, and use the calling
/// thread's namespace.
///
/// The default value uses no file: it keeps no record, and reads no configuration.
#[derive(Debug, Clone, Default)]
pub struct HostForwarding {
    files: Option<HostFiles>,
    claims: Arc<Mutex<Claims>>,
}

#[derive(Debug, Clone)]
struct HostFiles {
    root: PathBuf,
    record: PathBuf,
}

declare_record! {
    /// Without the file, the chain tells the next agent that it is the owner.
    const CLAIMS: Record<Claims> = Record {
        format: Format::json(),
        mode: FileMode::Public,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

type Claims = BTreeMap<Family, Claim>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    owner: Owner,
    /// See [`HostLayout::routing_devices`].
    routing_devices: Vec<String>,
}

/// An address family that the host forwards for an unknown reason, with the shell commands for the
/// operator's two answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnexplainedForwarding {
    /// `IPv4` or `IPv6`.
    pub protocol: &'static str,
    /// Keeps the host a router, also after a reboot.
    pub router_command: String,
    /// A sentence about what else a router needs.
    pub router_note: Option<&'static str>,
    /// Makes the agent drop what the host does not need.
    pub drop_command: String,
}

impl HostForwarding {
    /// Continues the record of this boot. `root` is the root of the host's file system. Changes
    /// nothing in the kernel.
    pub fn open(prefix: Prefix, root: &Path) -> Result<Self, Error> {
        // The removal of the package deletes the agent's own directory in /run, and a later
        // installation still needs the record.
        let files = HostFiles {
            root: root.to_owned(),
            record: root.join(format!("run/{prefix}.forwarding")),
        };
        if let Some(claims) = CLAIMS.load_or_discard(&files.record) {
            return Ok(Self { files: Some(files), claims: Arc::new(Mutex::new(claims)) });
        }

        // An uplink without a record means that the record is lost. An agent may have turned
        // forwarding on, so the host does not count as a router.
        let has_unrecorded_agent = if_nametoindex(prefix.uplink().as_str()).is_ok();
        let forwarding = Self { files: Some(files), claims: Arc::default() };
        for family in [Family::V4, Family::V6] {
            if has_unrecorded_agent && sysctls::is_on(family)? {
                let claim = Claim { owner: Owner::Unexplained, ..Claim::default() };
                forwarding.store_claim(&mut forwarding.lock(), family, claim);
            }
        }
        Ok(forwarding)
    }

    /// Call it before dockerd starts a bridge of the agent with IPv6. Otherwise dockerd turns
    /// forwarding on, and without ip6tables drops nothing. With its backend nftables it refuses the
    /// bridge instead.
    pub fn prepare_ipv6_bridge(&self) -> Result<(), Error> {
        self.ensure(Family::V6, Demand::Forwarding, None, &mut Report::default())
    }

    /// Returns the questions for the operator, as of the last pass. The advice names files that
    /// sort after those of the distributions.
    #[must_use]
    pub fn list_unexplained(&self) -> Vec<UnexplainedForwarding> {
        let describe = |family: Family| {
            let protocol = protocol_name(family);
            let key = sysctls::switch_of(family).replace('/', ".");
            let router_note = match family {
                Family::V4 => None,
                Family::V6 => Some(ADVERTISED_ROUTE_NOTE),
            };
            UnexplainedForwarding {
                protocol,
                router_command: format!(
                    "echo net.{key}=1 >/etc/sysctl.d/zz-router-{}.conf",
                    protocol.to_lowercase()
                ),
                router_note,
                drop_command: format!("{} -N {DROP_CHAIN}", firewall::iptables(family)),
            }
        };

        let claims = self.lock();
        claims
            .iter()
            .filter(|(_, claim)| claim.owner == Owner::Unexplained)
            .map(|(family, _)| describe(*family))
            .collect()
    }

    /// Returns whether a change of the firewall or of a declaration can call for a pass, even
    /// without a demand.
    pub(crate) fn is_watched(&self, family: Family) -> bool {
        let owner = self.lock().get(&family).map(|claim| claim.owner);
        matches!(
            owner,
            Some(Owner::Agent | Owner::Firewall | Owner::Declaration | Owner::Unexplained)
        )
    }

    pub(crate) fn is_on(family: Family) -> Result<bool, Error> {
        sysctls::is_on(family)
    }

    /// Decides the owner, brings the chain in line, and then meets the demand. `vtep` is the node's
    /// data path address.
    pub(crate) fn ensure(
        &self,
        family: Family,
        demand: Demand,
        vtep: Option<IpAddr>,
        report: &mut Report,
    ) -> Result<(), Error> {
        let mut claims = self.lock();
        let previous = claims.get(&family).cloned().unwrap_or_default();
        let is_needed = demand != Demand::Nothing;
        let is_on = sysctls::is_on(family)?;

        // This comes first, because dockerd turns forwarding on even if a later step fails. A
        // network manager may also reset a device.
        let is_about_to_forward = is_needed && !is_on;
        if family == Family::V6 && (is_about_to_forward || previous.owner == Owner::Agent) {
            sysctls::keep_router_advertisements(report)?;
        }

        let filter = FilterTable::observe(family)?;
        let facts = Facts {
            is_needed,
            is_on,
            is_declared_router: self
                .files
                .as_ref()
                .is_some_and(|files| router_config::is_declared_router(&files.root, family)),
            has_drop_chain: filter.has_drop_chain(),
            has_drop_policy: filter.has_drop_policy(),
            has_engine_rules: filter.has_engine_rules(),
        };
        let owner = decide_owner(previous.owner, facts);

        // The switch overwrites the settings of all devices.
        let routing_devices =
            if is_on { previous.routing_devices } else { sysctls::list_routing_devices(family)? };
        let claim = Claim { owner, routing_devices };

        if owner == Owner::Agent {
            // With the record first, a restart restores a chain that a flush has taken meanwhile.
            self.store_claim(&mut claims, family, claim.clone());
            let devices =
                Kernel::with_connection(async |kernel| observe_devices(kernel, vtep).await)?;
            let has_bridge_netfilter = drop_chain::observe_bridge_netfilter();
            let layout = HostLayout {
                devices: &devices,
                routing_devices: &claim.routing_devices,
                has_bridge_netfilter,
            };
            filter.ensure_drop_chain(&drop_chain::plan_rules(family, &layout), report)?;
        } else {
            // With the record last, the next pass repeats a removal that has failed.
            filter.remove_drop_chain()?;
            self.store_claim(&mut claims, family, claim);
        }

        if is_about_to_forward {
            sysctls::turn_on(family, report)?;
        }
        Ok(())
    }

    /// A failed write stops nothing, because the chain also tells the next agent that it is the
    /// owner.
    fn store_claim(&self, claims: &mut Claims, family: Family, claim: Claim) {
        if claims.get(&family) == Some(&claim) {
            return;
        }

        tracing::info!(
            protocol = protocol_name(family),
            owner = ?claim.owner,
            "the host's forwarding has a new owner"
        );
        claims.insert(family, claim);

        let Some(HostFiles { record: path, .. }) = &self.files else { return };
        if let Err(error) = CLAIMS.save(path, claims) {
            tracing::warn!(
                %error,
                path = %path.display(),
                "could not record who has turned forwarding on"
            );
        }
    }

    /// Ignores poisoning, because each change of the claims is one insertion.
    fn lock(&self) -> MutexGuard<'_, Claims> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn protocol_name(family: Family) -> &'static str {
    match family {
        Family::V4 => "IPv4",
        Family::V6 => "IPv6",
    }
}
