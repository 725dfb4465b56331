//! Compares the observed and the desired network state of this host for the operator's diagnosis.

use super::{
    Networks,
    config::MemberConfig,
    dataplane_loop::{NetworkStatus, Request},
    dns::DnsService,
};
use std::{collections::BTreeMap, sync::Arc};
use swarm_dataplane::{Comparison, EntryDiff};
use swarm_protocol::NetworkTable;
use swarm_types::{DiagnosedEntries, NetworkDiagnosis, NetworkId, NodeDiagnosis};
use tokio::sync::oneshot;

/// Limits the entries listed per kind and network. The counts are not limited.
const LISTED_MAX: usize = 20;

impl Networks {
    /// `None` selects all networks.
    pub async fn diagnose(&self, network: Option<NetworkId>) -> NodeDiagnosis {
        let (reply, reply_rx) = oneshot::channel();
        let sent = self.requests.send(Request::Compare(network, reply)).await;
        let compared = match sent {
            Ok(()) => reply_rx.await.unwrap_or_default(),
            Err(_) => BTreeMap::new(),
        };

        let status = self.status.borrow().clone();
        let config = self.config.borrow().clone();
        match config.member() {
            Some(member) => diagnosis(member, network, &compared, &status, &self.dns),
            None => NodeDiagnosis::default(),
        }
    }
}

fn diagnosis(
    member: &MemberConfig,
    only: Option<NetworkId>,
    compared: &BTreeMap<String, Comparison>,
    status: &NetworkStatus,
    dns: &DnsService,
) -> NodeDiagnosis {
    let tables = member.view.tables.iter().filter(|(id, _)| only.is_none_or(|only| only == **id));
    let networks = tables.map(|(id, table)| {
        let mut diagnosis = match compared.get(id.as_str()) {
            Some(Ok(kinds)) => {
                let entries = kinds
                    .iter()
                    .map(|(kind, compared)| ((*kind).to_owned(), entries(compared)))
                    .collect();
                NetworkDiagnosis { entries, ..NetworkDiagnosis::default() }
            }
            Some(Err(error)) => {
                NetworkDiagnosis { error: error.clone(), ..NetworkDiagnosis::default() }
            }
            None => {
                let error =
                    status.refused.get(id.as_str()).cloned().unwrap_or_else(|| {
                        "the network does not exist on this node yet".to_owned()
                    });
                NetworkDiagnosis { error, ..NetworkDiagnosis::default() }
            }
        };

        diagnosis.entries.insert("names".to_owned(), entries(&compare_dns(table, dns)));
        NetworkDiagnosis { id: Some(*id), name: table.network.name.clone(), ..diagnosis }
    });

    let problems = status.problems().cloned().collect();
    let port_handovers = status.port_handovers.clone();
    NodeDiagnosis {
        problems,
        port_handovers,
        repaired: status.repaired,
        networks: networks.collect(),
        ..NodeDiagnosis::default()
    }
}

fn compare_dns(table: &Arc<NetworkTable>, dns: &DnsService) -> EntryDiff {
    let mut compared = dns.compare(table);
    // Only the first entries are listed, so their order must be stable.
    compared.missing.sort();
    compared.unexpected.sort();
    compared
}

fn entries(compared: &EntryDiff) -> DiagnosedEntries {
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let first = |texts: &[String]| texts.iter().take(LISTED_MAX).cloned().collect();
    DiagnosedEntries {
        desired: count(compared.desired),
        actual: count(compared.actual),
        missing: first(&compared.missing),
        unexpected: first(&compared.unexpected),
    }
}
