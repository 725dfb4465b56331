//! Compares the kernel with the desired state for diagnosis, without changing anything.

use std::collections::BTreeMap;

use crate::dataplane::{Dataplane, MESH};
use crate::desired::{DesiredState, Family, Network};
use crate::devices::entry_text::{ADDRESSES, DeviceContext, Mac, format_entry, kind};
use crate::devices::kernel::{Kernel, Link, Vxlan};
use crate::devices::netns::Netns;
use crate::devices::routes::{Devices, Entries, observe_entries};
use crate::devices::vxlan::Device;
use crate::error::{Error, chain};
use crate::names::VXLAN;
use crate::netfilter::load_balancer::TABLE;
use crate::netfilter::table_loader::LoadedTable;
use crate::{
    devices::desired_entries,
    netfilter::{firewall, nf_tables, nft},
};

const DEVICES: &str = "devices";
const RULES: &str = "nftables";
/// Lists every kind, so that kinds without entries are reported too.
const KINDS: [&str; 7] = [ADDRESSES, DEVICES, "forwarding", "neighbours", RULES, "marks", "routes"];

/// The difference for one kind of entry. An entry with a wrong value appears in both `missing` and
/// `unexpected`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryDiff {
    pub desired: usize,
    pub actual: usize,
    pub missing: Vec<String>,
    pub unexpected: Vec<String>,
}

/// A network's differences by kind, or the reason why the kernel could not be read.
pub type Comparison = Result<BTreeMap<&'static str, EntryDiff>, String>;

impl Dataplane {
    /// Compares each desired network with the kernel. The next [`Self::ensure`] repairs the
    /// differences.
    #[must_use]
    pub fn compare(&self, desired: &DesiredState) -> BTreeMap<String, Comparison> {
        let compare = |(id, network): (&String, &Network)| {
            let diff = self.compare_network(desired, id, network);
            (id.clone(), diff.map_err(|error| chain("could not read the kernel state", &error)))
        };
        desired.networks.iter().map(compare).collect()
    }

    fn compare_network(
        &self,
        desired: &DesiredState,
        id: &str,
        network: &Network,
    ) -> Result<BTreeMap<&'static str, EntryDiff>, Error> {
        let mut kinds: BTreeMap<_, _> =
            KINDS.iter().map(|kind| (*kind, EntryDiff::default())).collect();
        let Some(namespace) = Netns::of_network(self.prefix, id)? else {
            let devices = kinds.entry(DEVICES).or_default();
            devices.desired += 1;
            devices.missing.push(format!("namespace {}", self.prefix.namespace(id)));
            return Ok(kinds);
        };

        let is_ingress = desired.mesh.as_ref().is_some_and(|mesh| mesh.network == id);
        let uplinks = if is_ingress { self.uplinks() } else { Vec::new() };
        let families: Vec<_> = network.families().collect();

        let generation = || {
            nf_tables::generation()
                .map_err(|source| Error::Run { program: "nftables over netlink", source })
        };
        let (links, actual, tables, network_generation) = namespace.enter(|| {
            let (links, actual) = Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                let actual =
                    observe_entries(kernel, Devices::of_network(&links), &families).await?;
                Ok((links, actual))
            })?;
            let tables: Result<Vec<_>, Error> =
                families.iter().map(|family| Ok((*family, nft::list(*family, TABLE)?))).collect();
            Ok((links, actual, tables?, generation()?))
        })?;

        let vxlan = Device::of_network(desired, network);
        let entries = desired_entries::in_network(desired, network, &links, &uplinks);
        diff_entries(&mut kinds, (&links, VXLAN), &entries, &actual);
        diff_device(kinds.entry(DEVICES).or_default(), &vxlan, links.get(VXLAN));
        if !uplinks.is_empty() {
            self.compare_mesh_device(&mut kinds, desired, network)?;
        }

        let rules = kinds.entry(RULES).or_default();
        for (family, table) in &tables {
            self.diff_table(rules, id, *family, TABLE, network_generation, table.as_ref());
        }
        if !is_ingress {
            return Ok(kinds);
        }

        // The host's rules for the routing mesh count as a part of the ingress network.
        for family in &self.uplinks {
            let name = self.prefix.to_string();
            let (generation, table) =
                self.host.enter(|| Ok((generation()?, nft::list(*family, &name)?)))?;
            self.diff_table(rules, MESH, *family, &name, generation, table.as_ref());

            if let Some(missing) =
                self.host.enter(|| firewall::observe_missing(self.prefix, *family))?
            {
                // The chain and the jump to it.
                rules.desired += 2;
                rules.actual += 2 - missing.len();
                rules.missing.extend(
                    missing
                        .iter()
                        .map(|subject| format!("{} {subject}", firewall::iptables(*family))),
                );
            }
        }
        Ok(kinds)
    }

    fn compare_mesh_device(
        &self,
        kinds: &mut BTreeMap<&'static str, EntryDiff>,
        desired: &DesiredState,
        ingress: &Network,
    ) -> Result<(), Error> {
        let own = Device::mesh_device(self.prefix, desired, ingress);
        let families: Vec<_> = self.uplinks.iter().copied().collect();
        let (links, actual) = self.host.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                let actual = match links.get(&own.name) {
                    Some(link) => {
                        observe_entries(kernel, Devices::only(link.index), &families).await?
                    }
                    None => Entries::new(),
                };
                Ok((links, actual))
            })
        })?;

        let link = links.get(&own.name);
        diff_device(kinds.entry(DEVICES).or_default(), &own, link);
        if let Some(link) = link {
            let entries =
                desired_entries::in_host(self.prefix, desired, ingress, &self.uplinks, link.index);
            diff_entries(kinds, (&links, &own.name), &entries, &actual);
        }
        Ok(())
    }

    /// Counts one entry per chain. Changes are detected only per table, so a table matches or
    /// differs as a whole.
    fn diff_table(
        &self,
        diff: &mut EntryDiff,
        id: &str,
        family: Family,
        name: &str,
        generation: u32,
        listing: Option<&String>,
    ) {
        let loaded = self.tables.get(&(id.to_owned(), family));
        let desired = loaded.map_or(1, |LoadedTable { table, .. }| table.chains());
        diff.desired += desired;

        let is_intact = |loaded: &LoadedTable| {
            loaded.is_intact(generation, || Ok(listing.cloned())).unwrap_or_default()
        };
        if listing.is_some() && loaded.is_some_and(is_intact) {
            diff.actual += desired;
            return;
        }

        diff.missing.push(format!("table {family} {name}"));
        if listing.is_some() {
            diff.unexpected.push(format!("table {family} {name} (modified externally)"));
        }
    }
}

fn diff_entries(
    kinds: &mut BTreeMap<&'static str, EntryDiff>,
    context: DeviceContext<'_>,
    desired: &Entries,
    actual: &Entries,
) {
    for (key, value) in desired {
        let diff = kinds.entry(kind(*key)).or_default();
        diff.desired += 1;
        if actual.get(key) != Some(value) {
            diff.missing.push(format_entry(context, *key, *value));
        }
    }

    for (key, value) in actual {
        let diff = kinds.entry(kind(*key)).or_default();
        diff.actual += 1;
        if desired.get(key) != Some(value) {
            diff.unexpected.push(format_entry(context, *key, *value));
        }
    }
}

fn diff_device(diff: &mut EntryDiff, spec: &Device, link: Option<&Link>) {
    let name = &spec.name;
    let describe = |vxlan: Vxlan, mtu: u32, mac: &[u8]| {
        let local = vxlan.local.map(|local| format!(" local {local}")).unwrap_or_default();
        format!(
            "{name} vxlan id {}{local} port {} mtu {mtu} address {}",
            vxlan.vni,
            vxlan.port,
            Mac(mac)
        )
    };
    let desired = describe(spec.vxlan, spec.mtu, &spec.mac);
    let found = link.map(|link| {
        link.vxlan.map_or_else(|| name.clone(), |vxlan| describe(vxlan, link.mtu, &link.mac))
    });

    diff.desired += 1;
    diff.actual += usize::from(found.is_some());
    if found.as_ref() != Some(&desired) {
        diff.missing.push(desired);
        diff.unexpected.extend(found);
    }
}
