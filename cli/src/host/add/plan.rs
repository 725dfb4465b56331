//! Checks the hosts and decides what happens to each. It changes nothing.

use super::flags::AddArgs;
use super::target::TargetSwarm;
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::host::context::{ContextState, read_context};
use std::net::{IpAddr, SocketAddr};
use swarm_hosts::{
    Candidate, CheckOptions, CheckedHost, Destination, Host, HostError, HostFacts, SSH_LABEL,
    check_hosts, choose_address, count_new_managers, for_each_host, observe,
};
use swarm_template::align_tabs;
use swarm_types::{Labels, LocalNodeState, Node, Role};

const CONTEXT_NAME_DEFAULT: &str = "swarm";

pub(super) struct Plan {
    /// `None` if the first host creates the swarm.
    pub(super) target: Option<TargetSwarm>,
    pub(super) hosts: Vec<HostPlan>,
    pub(super) context: Option<ContextPlan>,
    pub(super) is_encrypted: bool,
}

pub(super) struct HostPlan {
    pub(super) checked: CheckedHost,
    /// `None` for a new node.
    pub(super) node: Option<Node>,
    pub(super) missing_labels: Labels,
    /// The user that joins the group `docker`, so that the context works.
    pub(super) context_user: Option<String>,
}

pub(super) struct ContextPlan {
    pub(super) name: String,
    pub(super) destination: Destination,
    /// `None` for a new context.
    pub(super) state: Option<ContextState>,
}

/// The error lists the problems of all hosts.
pub(super) async fn build_plan(
    destinations: &[Destination],
    args: &AddArgs,
    cli: &Cli,
) -> CliResult<Plan> {
    let mut errors = Vec::new();
    let observed = for_each_host(Host::connect_all(destinations).await, async |host| {
        let host = host?;
        observe(&host).await.map(|facts| (host, facts))
    });
    let hosts: Vec<_> =
        observed.await.into_iter().filter_map(|host| record_error(host, &mut errors)).collect();

    let current = if args.new == Some(true) {
        None
    } else {
        TargetSwarm::of_current_context(cli, &hosts).await?
    };
    let has_context = current.is_some();
    let listed_manager = hosts
        .iter()
        .find(|(_, facts)| facts.membership().is_some_and(|info| info.control_available));
    let target = match (current, listed_manager) {
        (None, Some((host, _))) => Some(TargetSwarm::of_manager(host).await?),
        (current, _) => current,
    };

    let is_encrypted = match &target {
        Some(target) => target.swarm.spec.encrypt_data_path == Some(true),
        None => args.encrypt != Some(false),
    };
    if args.encrypt.is_some_and(|requested| requested != is_encrypted) {
        errors.push(
            "--encrypt applies only to a new swarm; change this one with `swarm update --encrypt`"
                .into(),
        );
    }

    let mut options = CheckOptions {
        is_encrypted,
        package: args.package.clone(),
        skip_ports: args.skip_port_check == Some(true),
        ..CheckOptions::default()
    };
    if let Some(target) = &target {
        options.managers = target.manager_addresses();
        options.data_path_port =
            u16::try_from(target.swarm.data_path_port).unwrap_or(options.data_path_port);
    }

    let candidates = plan_candidates(&hosts, target.as_ref(), args);
    let candidates: Vec<_> = candidates
        .into_iter()
        .filter_map(|candidate| record_error(candidate, &mut errors))
        .collect();

    let mut context = None;
    // The context may belong to a host that has a problem.
    if errors.is_empty() && (!has_context || args.context_name.is_some()) {
        let name = args.context_name.as_deref().unwrap_or(CONTEXT_NAME_DEFAULT);
        context =
            record_error(plan_context(name, &candidates, target.as_ref(), args, cli), &mut errors);
    }

    let checked = record_error(check_hosts(candidates, &options).await, &mut errors);
    CliError::join(errors)?;

    let hosts = checked
        .into_iter()
        .flatten()
        .map(|checked| plan_host(checked, target.as_ref(), context.as_ref(), args));
    let mut hosts: Vec<HostPlan> = hosts.collect::<CliResult<_>>()?;
    if let (None, Some(context)) = (&target, &context) {
        // Each run lets the same host create the swarm, because the init of an interrupted run may
        // still arrive there.
        hosts.sort_by_key(|plan| {
            plan.checked.candidate.host.destination() != Some(&context.destination)
        });
    }

    Ok(Plan { target, hosts, context, is_encrypted })
}

fn record_error<T>(
    result: Result<T, impl Into<CliError>>,
    errors: &mut Vec<CliError>,
) -> Option<T> {
    result.map_err(|error| errors.push(error.into())).ok()
}

fn plan_candidates(
    hosts: &[(Host, HostFacts)],
    target: Option<&TargetSwarm>,
    args: &AddArgs,
) -> Vec<Result<Candidate, HostError>> {
    let new_hosts: Vec<&HostFacts> =
        hosts.iter().map(|(_, facts)| facts).filter(|facts| facts.membership().is_none()).collect();
    let manager_ips: Vec<IpAddr> =
        target.map(TargetSwarm::manager_addresses).iter().flatten().map(SocketAddr::ip).collect();

    let managers = target
        .iter()
        .flat_map(|target| &target.nodes)
        .filter(|node| node.spec.role == Role::Manager)
        .count();
    let new_managers = count_new_managers(managers, new_hosts.len(), args.role);
    let mut roles = std::iter::repeat_n(Role::Manager, new_managers);

    let mut plan = |host: &Host, facts: &HostFacts| -> Result<Candidate, String> {
        let (role, selector) = match find_node(facts, target)? {
            // A member keeps its role and its address.
            Some(node) => {
                let advertised = facts
                    .membership()
                    .map(|info| &info.node_addr)
                    .filter(|address| !address.is_empty());
                (node.spec.role, Some(advertised.unwrap_or(&node.status.addr).as_str()))
            }
            None => (
                roles.next().unwrap_or(Role::Worker),
                host.destination().and_then(|destination| args.address_selector(destination)),
            ),
        };

        Ok(Candidate {
            host: host.clone(),
            facts: facts.clone(),
            role,
            address: choose_address(facts, selector, &new_hosts, &manager_ips)?,
        })
    };

    hosts
        .iter()
        .map(|(host, facts)| plan(host, facts).map_err(|problem| host.error(problem)))
        .collect()
}

/// Returns the host's node in `target`, or `None` if the host may join.
fn find_node<'a>(
    facts: &HostFacts,
    target: Option<&'a TargetSwarm>,
) -> Result<Option<&'a Node>, String> {
    let mut nodes = target.into_iter().flat_map(|target| &target.nodes);
    let Some(info) = facts.membership() else {
        let namesake = nodes.find(|node| node.description.hostname == facts.hostname);
        return match namesake {
            Some(Node { id, .. }) if !facts.has_stored_membership => Err(format!(
                "the swarm has a node called {}; rename this host, or remove a former node with \
                 `swarm host rm {id}`",
                facts.hostname
            )),
            _ => Ok(None),
        };
    };

    match (info.local_node_state, target) {
        (LocalNodeState::Active, Some(target)) => {
            nodes.find(|node| node.id.as_str() == info.node_id).map(Some).ok_or_else(|| {
                format!(
                    "it is a member of another swarm than that of {}; run `swarm leave` there \
                     first",
                    target.source
                )
            })
        }
        (LocalNodeState::Active, None) => Err("it is a worker of a swarm; also name a manager of \
            that swarm, or use its context"
            .into()),
        (LocalNodeState::Locked, _) => {
            Err("it is a locked manager; run `swarm unlock` there first".into())
        }
        (state, _) => Err(format!(
            "its node is in the state {state}; run `swarm doctor` there. {}",
            info.error
        )),
    }
}

/// An existing context must already point at this swarm.
fn plan_context(
    name: &str,
    candidates: &[Candidate],
    target: Option<&TargetSwarm>,
    args: &AddArgs,
    cli: &Cli,
) -> CliResult<ContextPlan> {
    let managers = candidates.iter().filter(|candidate| candidate.role == Role::Manager);
    let mut listed = managers.filter_map(|candidate| candidate.host.destination().cloned());
    let Some(stored) = read_context(name, cli)? else {
        let destination = listed.next().ok_or("a context needs a manager among the hosts")?;
        return Ok(ContextPlan { name: name.into(), destination, state: None });
    };

    let known = target
        .iter()
        .flat_map(|target| &target.nodes)
        .filter_map(|node| node.spec.labels.get(SSH_LABEL)?.parse().ok());
    match listed.chain(known).find(|destination| stored.destination.as_ref() == Some(destination)) {
        // The other managers outlive a host that was reinstalled.
        Some(destination)
            if target.is_none()
                && stored.state == ContextState::Established
                && args.new != Some(true) =>
        {
            Err(CliError::new(format!(
                "{destination} is no longer in the swarm of the context {name:?}; also name a \
                 manager of that swarm, or create another swarm with --new"
            )))
        }
        Some(destination) => {
            Ok(ContextPlan { name: name.into(), destination, state: Some(stored.state) })
        }
        None => Err(CliError::new(format!(
            "the context {name:?} exists; join its swarm with `swarm --context {name} host add`, \
             name a new context with --context-name, or run `docker context rm {name}`"
        ))),
    }
}

fn plan_host(
    checked: CheckedHost,
    target: Option<&TargetSwarm>,
    context: Option<&ContextPlan>,
    args: &AddArgs,
) -> CliResult<HostPlan> {
    let Candidate { host, facts, .. } = &checked.candidate;
    let node = find_node(facts, target)?.cloned();

    let mut missing_labels: Labels = args.label.iter().cloned().collect();
    missing_labels.retain(|key, value| {
        node.as_ref().is_none_or(|node| node.spec.labels.get(key) != Some(value))
    });
    // A host reports its own node id, so it must not replace the destination of a node.
    if node.as_ref().is_none_or(|node| !node.spec.labels.contains_key(SSH_LABEL)) {
        missing_labels.insert(SSH_LABEL.into(), host.name().into());
    }

    let serves_context =
        context.is_some_and(|context| host.destination() == Some(&context.destination));
    let context_user = if serves_context { facts.unprivileged_login.clone() } else { None };
    Ok(HostPlan { checked, node, missing_labels, context_user })
}

impl Plan {
    pub(super) fn render(&self) -> String {
        let title = match &self.target {
            Some(target) => format!("Plan for the swarm {} of {}:", target.swarm.id, target.source),
            None if self.is_encrypted => {
                "Plan for a new swarm, with encryption between its hosts:".into()
            }
            None => "Plan for a new swarm:".into(),
        };
        let rows: String = self
            .hosts
            .iter()
            .enumerate()
            .map(|(index, host)| host.render(index == 0 && self.target.is_none()))
            .collect();

        let table = align_tabs(&format!("HOST\tHOSTNAME\tADDRESS\tROLE\tCHANGES\n{rows}"));
        let mut text = format!("{title}\n{table}");
        if let Some(ContextPlan { name, destination, state: None }) = &self.context {
            text.push_str(&format!("The new context {name:?} uses {destination}.\n"));
        }
        text
    }
}

impl HostPlan {
    fn render(&self, creates_swarm: bool) -> String {
        let Candidate { host, facts, role, address } = &self.checked.candidate;

        let mut steps = self.checked.installation_steps();
        if let Some(user) = &self.context_user {
            steps.push(format!("add {user} to the group docker"));
        }
        if self.node.is_none() {
            let step = if creates_swarm { "init" } else { "join" };
            steps.push(step.into());
        }
        let labels =
            self.missing_labels.iter().filter(|(key, _)| self.node.is_some() || *key != SSH_LABEL);
        steps.extend(labels.map(|(key, value)| format!("label {key}={value}")));
        let steps = if steps.is_empty() { "none".into() } else { steps.join("; ") };

        let hostname =
            self.node.as_ref().map_or(&facts.hostname, |node| &node.description.hostname);
        format!("{}\t{}\t{address}\t{role}\t{steps}\n", host.name(), hostname.escape_debug())
    }
}
