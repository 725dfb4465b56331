//! Loads nftables tables, incrementally where possible, and detects external changes to them.

use std::net::UdpSocket;

use crate::desired::Protocol;
use crate::error::Error;
use crate::netfilter::load_balancer::{Frontend, Table};
use crate::netfilter::{conntrack, nf_tables, nft, peer_usage};
use crate::report::Report;

#[derive(Debug)]
pub(crate) struct LoadedTable {
    pub(crate) table: Table,
    /// The ruleset generation after loading.
    generation: u32,
    /// The output of `nft list`. Listing is slow, so after an incremental change it is recorded
    /// only in shared namespaces.
    listing: Option<String>,
}

impl LoadedTable {
    /// Returns whether the table is unchanged, given the current ruleset generation and listing.
    pub(crate) fn is_intact(
        &self,
        generation: u32,
        listing: impl FnOnce() -> Result<Option<String>, Error>,
    ) -> Result<bool, Error> {
        if self.generation == generation {
            return Ok(true);
        }

        // The ruleset has changed, but perhaps only in another table.
        Ok(self.listing.is_some() && listing()? == self.listing)
    }
}

/// Loads the tables of one namespace, each paired with its previous version. An intact table gets
/// only the difference; any other is reloaded in full. UDP flows to a frontend that gains its first
/// backend are purged.
///
/// `is_shared` means that other software has rules in the namespace.
pub(crate) fn load(
    tables: Vec<(Table, Option<LoadedTable>)>,
    is_shared: bool,
    report: &mut Report,
) -> Result<Vec<LoadedTable>, Error> {
    let read = || {
        nf_tables::generation()
            .map_err(|source| Error::Run { program: "nftables over netlink", source })
    };
    let mut generation = read()?;
    let listing = |table: &Table| {
        nft::list(table.family, &table.name).map(|listing| listing.map(peer_usage::without_set))
    };

    let mut checked = Vec::new();
    // Check all tables first, because each change advances the generation.
    for (table, before) in tables {
        let is_intact = match &before {
            Some(before) => before.is_intact(generation, || listing(&before.table))?,
            None => false,
        };
        checked.push((table, if is_intact { before } else { None }));
    }

    let mut all = Vec::new();
    for (table, before) in checked {
        let text = match before {
            Some(before) if before.table == table => before.listing,
            before => {
                let opened = table.opened_since(before.as_ref().map(|before| &before.table));
                let changes = before.and_then(|before| table.changes_since(&before.table));
                let committed = changes.map(|changes| changes.commit(generation));
                if let Some(Err(error)) = &committed {
                    tracing::debug!(
                        %error,
                        table = table.name,
                        "the incremental change failed; reloading the table"
                    );
                }

                let is_full_load = !matches!(committed, Some(Ok(())));
                if is_full_load {
                    nft::apply(&table.script())?;
                }
                report.record_replacement(format_args!(
                    "nftables table {} {}",
                    table.family, table.name
                ));

                if !opened.is_empty() {
                    // Flows to the same port on other hosts must stay. An address is local if it
                    // can be bound.
                    let is_port = |port| opened.contains(&Frontend::Port(Protocol::Udp, port));
                    report.purged +=
                        conntrack::purge_untranslated(table.family, |address, port| {
                            opened.contains(&Frontend::Vip(address))
                                || (is_port(port) && UdpSocket::bind((address, 0)).is_ok())
                        })?;
                }

                generation = read()?;
                if is_full_load || is_shared { listing(&table)? } else { None }
            }
        };
        all.push(LoadedTable { table, generation, listing: text });
    }

    for loaded in &mut all {
        loaded.generation = generation;
    }
    Ok(all)
}
