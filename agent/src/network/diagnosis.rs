//! What this host holds of cluster networks, beside what it should hold, for people.

use super::{
    Networks,
    config::Member,
    dataplane_loop::{Applied, Request},
    dns::Names,
};
use crate::session::NetworkInspector;
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};
use swarm_dataplane::{Compared, Comparison};
use swarm_protocol::NetworkTable;
use swarm_types::{DiagnosedEntries, NetworkDiagnosis, NetworkId, NodeDiagnosis};
use tokio::sync::oneshot;

/// Entries that are named at most, of each kind on a network; the numbers tell how many there are.
const NAMED_MAX: usize = 20;

impl NetworkInspector for Networks {
    fn diagnose(&self, network: Option<NetworkId>) -> BoxFuture<'_, NodeDiagnosis> {
        Box::pin(async move {
            let (reply, answer) = oneshot::channel();
            let asked = self.requests.send(Request::Compare(network, reply)).await;
            let compared = match asked {
                Ok(()) => answer.await.unwrap_or_default(),
                Err(_) => BTreeMap::new(),
            };
            let applied = self.applied.borrow().clone();
            let told = self.told.borrow().clone();
            let diagnosis = told.member().map(|member| diagnosis(member, network, &compared, &applied, &self.names));
            diagnosis.unwrap_or_default()
        })
    }

    fn next_problems<'a>(&'a self, told: &'a [String]) -> BoxFuture<'a, Vec<String>> {
        let mut applied = self.applied.clone();
        Box::pin(async move {
            let others = applied.wait_for(|applied| applied.limits != told).await.map(|applied| applied.limits.clone());
            match others {
                Ok(others) => others,
                Err(_) => std::future::pending().await,
            }
        })
    }
}

fn diagnosis(
    member: &Member,
    only: Option<NetworkId>,
    compared: &BTreeMap<String, Comparison>,
    applied: &Applied,
    names: &Names,
) -> NodeDiagnosis {
    let tables = member.view.tables.iter().filter(|(id, _)| only.is_none_or(|only| only == **id));
    let networks = tables.map(|(id, table)| {
        let mut diagnosis = match compared.get(id.as_str()) {
            Some(Ok(kinds)) => {
                let entries = kinds.iter().map(|(kind, compared)| ((*kind).to_owned(), entries(compared))).collect();
                NetworkDiagnosis { entries, ..NetworkDiagnosis::default() }
            }
            Some(Err(error)) => NetworkDiagnosis { error: error.clone(), ..NetworkDiagnosis::default() },
            None => {
                let error = applied.refused.get(id.as_str()).cloned().unwrap_or_else(|| "this node does not carry it yet".to_owned());
                NetworkDiagnosis { error, ..NetworkDiagnosis::default() }
            }
        };
        diagnosis.entries.insert("names".to_owned(), entries(&names_of(table, names)));
        NetworkDiagnosis { id: Some(*id), name: table.network.name.clone(), ..diagnosis }
    });
    let problems = applied.complaints().cloned().collect();
    NodeDiagnosis { problems, repaired: applied.repaired, networks: networks.collect(), ..NodeDiagnosis::default() }
}

fn names_of(table: &Arc<NetworkTable>, names: &Names) -> Compared {
    let mut compared = names.compare(table);
    // The same order each time, since only the first are named.
    compared.missing.sort();
    compared.unexpected.sort();
    compared
}

fn entries(compared: &Compared) -> DiagnosedEntries {
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let first = |texts: &[String]| texts.iter().take(NAMED_MAX).cloned().collect();
    DiagnosedEntries {
        desired: count(compared.desired),
        actual: count(compared.actual),
        missing: first(&compared.missing),
        unexpected: first(&compared.unexpected),
    }
}
