//! Separates a restored state from the cluster that it came from, before any loop sees it.
//!
//! | Path to the original | What closes it |
//! |---|---|
//! | the probe of the former managers | `restore.rs` skips it |
//! | announcements of the epoch | no former managers |
//! | hints, probes of hosts, VXLAN, WireGuard, the proxies' tables | no nodes |
//! | a certificate that proves a newer epoch, a session of an original node, a join token | another root CA |
//! | an external CA | none is configured |
//! | links to the web UI | no public names |
//! | webhooks, mail, heartbeats | no channels |
//! | the removal of a challenge from DNS | no stored records |
//! | other stacks, and the remaining steps of a deployment | deleted |
//! | network storage, addresses on the hosts' network | those services are deleted |
//! | jobs on a schedule | suspended, and their runs ended |
//! | ACME, DNS providers, the target of the backups | [`State::check_rehearsal`] |
//!
//! Registries stay reachable, because a cluster only reads from them. A new feature that acts
//! outside the cluster needs a row here.

use super::restore::apply;
use crate::ca::rotation::install_root;
use anyhow::{Context as _, Result, bail};
use std::{collections::BTreeSet, sync::Arc, time::SystemTime};
use swarm_pki::RootCa;
use swarm_state::{Certificate, Change, Cluster, Key, Object, Rehearsal, Service, State};
use swarm_types::{ClusterId, NetworkId, TaskSpec, Timestamp, access::stack_of, claims::Storage};

/// Must run after the new epoch has listed the former managers, and before this node is added.
pub(super) fn isolate(state: &mut State, stacks: BTreeSet<String>, now: Timestamp) -> Result<()> {
    let known = BTreeSet::from_iter(
        state.services().filter_map(|service| stack_of(&service.current.spec.labels)),
    );
    if let Some(unknown) = stacks.iter().find(|stack| !known.contains(stack.as_str())) {
        let known =
            if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
        bail!("the backup has no stack {unknown}; it has {known}");
    }

    for node in Vec::from_iter(state.nodes().map(|node| node.id())) {
        apply(state, |state| swarm_planner::commands::remove_node(state, node, now))?;
    }

    let mut rehearsal = Rehearsal { stacks, omitted_services: BTreeSet::new() };
    apply(state, |state| plan_workloads(state, &mut rehearsal, now))?;
    apply(state, plan_silence)?;

    let cluster =
        replace_identity(state.cluster().context("the backup contains no cluster")?, rehearsal)?;
    apply(state, |_| vec![Change::update(Object::Cluster(Arc::new(cluster)))])
}

fn plan_workloads(state: &State, rehearsal: &mut Rehearsal, now: Timestamp) -> Vec<Change> {
    let stacks = state.stacks().iter().filter(|stack| {
        !rehearsal.stacks.contains(&stack.name) || !stack.deployment.outcome.is_final()
    });
    let mut changes =
        Vec::from_iter(stacks.flat_map(|stack| swarm_deploy::delete_stack(state, stack)));

    for service in state.services() {
        let spec = &service.current.spec;
        let is_rehearsed =
            stack_of(&spec.labels).is_some_and(|stack| rehearsal.stacks.contains(stack));
        if !is_rehearsed {
            changes.extend(swarm_planner::commands::remove_service(service));
        } else if runnable_templates(state, service)
            .any(|template| shares_resources(state, template))
        {
            rehearsal.omitted_services.insert(spec.name.clone());
            changes.extend(swarm_planner::commands::remove_service(service));
        } else {
            changes.extend(swarm_planner::cron::stop_schedule(
                service,
                "a rehearsal does not continue it",
                now,
            ));
        }
    }

    changes
}

/// An update may roll back by itself, and the successor of a task may keep its spec.
fn runnable_templates<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a TaskSpec> {
    let is_updating = service.rollout.is_some() || service.canary.is_some();
    let previous = if is_updating { service.previous.as_ref() } else { None };
    let of_tasks = state
        .tasks_of_service(service.id)
        .filter(|task| swarm_specs::predicates::is_desired(task))
        .map(|task| task.spec);

    let specs = BTreeSet::from_iter(
        previous
            .into_iter()
            .chain([&service.current])
            .map(|stored| stored.template)
            .chain(of_tasks),
    );
    specs.into_iter().filter_map(|id| Some(&state.spec(id)?.template))
}

/// Whether a task would write the files of the original, or take its addresses in a network such as
/// a macvlan.
fn shares_resources(state: &State, template: &TaskSpec) -> bool {
    let mut mounts = template.container_spec.iter().flat_map(|container| &container.mounts);
    let mut networks = template
        .networks
        .iter()
        .filter_map(|config| state.network(NetworkId::parse(&config.target).ok()?));

    // A plugin may detach a disk from the original even for a reader.
    mounts.any(|mount| matches!(Storage::of(mount), Some(Storage::Network | Storage::Plugin)))
        || networks.any(|network| {
            network.spec.is_node_local()
                && !matches!(&*network.spec.driver_configuration.name, "bridge" | "host")
        })
}

/// Drops the alerts, and the orders of certificates that the original continues.
fn plan_silence(state: &State) -> Vec<Change> {
    let alerts = [Key::AlertSettings, Key::AlertLog]
        .into_iter()
        .filter_map(|key| Some(Change::Delete { replaces: state.version(key)?, key }));

    let ordered = state
        .certificates()
        .filter(|certificate| certificate.order.is_some() || certificate.dns_record.is_some());
    let idle = ordered.map(|certificate| Certificate {
        order: None,
        dns_record: None,
        ..(**certificate).clone()
    });

    alerts
        .chain(idle.map(|certificate| Change::update(Object::Certificate(Arc::new(certificate)))))
        .collect()
}

fn replace_identity(original: &Cluster, rehearsal: Rehearsal) -> Result<Cluster> {
    let root = RootCa::create(SystemTime::now())
        .context("could not create the root certificate of the rehearsal")?;
    let mut cluster = Cluster {
        rehearsal: Some(rehearsal),
        former_managers: Vec::new(),
        former_roots: Vec::new(),
        ..original.clone()
    };
    install_root(&mut cluster, root.roots(), root.key_pem().to_string());

    cluster.api.id = ClusterId::from_random(rand::random());
    cluster.api.spec.ca_config.external_cas.clear();
    if let Some(api) = &mut cluster.api.spec.api {
        api.ui_host.clear();
        api.hosts.clear();
    }

    Ok(cluster)
}

#[cfg(test)]
mod tests;
