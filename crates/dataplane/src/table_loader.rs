//! Tables of nftables as they were loaded.

use std::net::UdpSocket;

use crate::desired::Protocol;
use crate::error::Error;
use crate::report::Report;
use crate::rules::{Frontend, Table};
use crate::{conntrack, nf_tables, nft};

/// A table as it was loaded, and how to tell whether somebody changed it since.
#[derive(Debug)]
pub(crate) struct LoadedTable {
    pub(crate) table: Table,
    /// The generation of the namespace's rules after that.
    generation: u32,
    /// How the kernel shows it. It takes long to ask, so after small changes that is known only in namespaces whose rules others
    /// change as well.
    listing: Option<String>,
}

impl LoadedTable {
    /// Whether it is as it was loaded, in a namespace with rules of this generation. `shown` is how the kernel shows it now.
    pub(crate) fn is_intact(&self, generation: u32, listing: impl FnOnce() -> Result<Option<String>, Error>) -> Result<bool, Error> {
        Ok(self.generation == generation || self.listing.is_some() && listing()? == self.listing)
    }
}

/// Loads tables of one namespace, each with what was loaded before: what differs, or all of it if somebody else changed it.
/// `is_shared` says that others have rules in the namespace. Who has sent UDP to what led to nobody comes to a task from now on.
pub(crate) fn load(tables: Vec<(Table, Option<LoadedTable>)>, is_shared: bool, report: &mut Report) -> Result<Vec<LoadedTable>, Error> {
    let read = || nf_tables::generation().map_err(|source| Error::Run { program: "nftables over netlink", source });
    let mut generation = read()?;
    let listing = |table: &Table| nft::list(table.family, &table.name);
    let mut checked = Vec::new();
    // All are looked at before the first is changed: that makes a new generation.
    for (table, before) in tables {
        let is_intact = before.as_ref().map(|before| before.is_intact(generation, || listing(&before.table))).transpose()?;
        checked.push((table, before.filter(|_| is_intact == Some(true))));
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
                    tracing::debug!(%error, table = table.name, "a table is loaded anew: its changes were not taken");
                }
                let is_full_load = !matches!(committed, Some(Ok(())));
                if is_full_load {
                    nft::apply(&table.script())?;
                }
                report.added += 1;
                if !opened.is_empty() {
                    // Others listen on the same ports elsewhere. An address that can be bound is one of here.
                    let is_port = |port| opened.contains(&Frontend::Port(Protocol::Udp, port));
                    report.purged += conntrack::purge_untranslated(table.family, |address, port| {
                        opened.contains(&Frontend::Vip(address)) || is_port(port) && UdpSocket::bind((address, 0)).is_ok()
                    })?;
                }
                generation = read()?;
                if is_full_load || is_shared { listing(&table)? } else { None }
            }
        };
        all.push(LoadedTable { table, generation, listing: text });
    }
    all.iter_mut().for_each(|loaded| loaded.generation = generation);
    Ok(all)
}
