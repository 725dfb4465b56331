//! Decides to which tasks a host name leads.
//!
//! For example, `etcd-2` resolves while its health check still fails, because that check passes
//! only after the members have found each other. If the slot has a second task on a lost node, the
//! name leads to the one that stays.

use std::{collections::BTreeMap, net::IpAddr};
use swarm_dataplane::dns::Zone;
use swarm_protocol::{NetworkEndpoint, NetworkTable, TaskFate, restriction::has_stack_prefix};
use swarm_types::{ServiceId, access::stack_of};

/// Orders the stacks that have one host name on a network. The least wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StackRank {
    OwnsNetwork,
    Foreign,
    Guest,
}

/// Orders the tasks of one service that have one host name. The least wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TaskRank {
    InService,
    Stays,
    Stops,
}

/// Must follow all other names of both zones, which take precedence.
pub(super) fn add_host_names(table: &NetworkTable, zone: &mut Zone, guests: &mut Zone) {
    // Health orders only the tasks of one service, so that it gives no name to another service.
    let mut namesakes = BTreeMap::<(ServiceId, String), Vec<&NetworkEndpoint>>::new();
    for endpoint in table.endpoints.values() {
        let Some(service) = endpoint.service else { continue };
        for name in &endpoint.task_aliases {
            namesakes.entry((service, name.to_ascii_lowercase())).or_default().push(endpoint);
        }
    }

    let mut names = BTreeMap::<(StackRank, String), Vec<IpAddr>>::new();
    for ((service, name), tasks) in namesakes {
        let best = tasks.iter().copied().map(rank_task).min();
        for task in tasks.into_iter().filter(|task| Some(rank_task(task)) == best) {
            let key = (rank_stack(table, service, task), name.clone());
            names.entry(key).or_default().extend_from_slice(&task.addresses);
        }
    }

    for ((rank, name), addresses) in names {
        match rank {
            StackRank::OwnsNetwork => zone.add_host_name(&name, &addresses, false),
            StackRank::Foreign => zone.add_host_name(&name, &addresses, true),
            StackRank::Guest => guests.add_host_name(&name, &addresses, true),
        }
    }
}

fn rank_task(task: &NetworkEndpoint) -> TaskRank {
    match task.lifecycle.fate {
        _ if task.in_service => TaskRank::InService,
        TaskFate::Stays => TaskRank::Stays,
        TaskFate::AwaitsSuccessor | TaskFate::Stops => TaskRank::Stops,
    }
}

fn rank_stack(table: &NetworkTable, service: ServiceId, task: &NetworkEndpoint) -> StackRank {
    let owner = table.network.api.as_ref().and_then(|network| stack_of(&network.labels));

    // The tasks of a removed service may have been guests.
    if table.services.get(&service).is_none_or(|service| service.is_guest) {
        StackRank::Guest
    } else if owner.is_some_and(|stack| has_stack_prefix(stack, &task.service_name)) {
        StackRank::OwnsNetwork
    } else {
        StackRank::Foreign
    }
}
