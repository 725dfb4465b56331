//! Chooses one node for each group of services that share data or use their host.
//!
//! Example: `app` writes `/srv/blog`, and `web` reads `/srv/blog/static`. Only node `n2` has files
//! there, so both services get a constraint for `n2`.
//!
//! This file finds the nodes that suit each group. `this_host` chooses among them.

mod this_host;

use super::{
    ProjectPlan,
    host_uses::HostUse,
    inventory::{Inventory, owner_name},
    mounts::{
        bound_path, creates_source, driver_option, mounts_mut, mounts_of, source_of, stack_mounts,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::Path,
};
use swarm_data::volumes::record_search;
use swarm_specs::add_tie;
use swarm_types::{
    Availability, BindOptions, NodeId, NodeState, ServiceSpec,
    claims::{DataClaim, SHARED_LABEL, Storage, is_bind_path},
    deploy::{SourceContent, StackSpec},
    volumes::sticky_label,
};
use this_host::{GroupOptions, choose_nodes, describe_spread, describe_untied, fits_node};

#[derive(Default)]
struct DataGroup<'a> {
    services: Vec<&'a ServiceSpec>,
    /// Whether a service of the file writes it, by the source.
    sources: BTreeMap<&'a str, bool>,
    /// The names of the services that share a `tmpfs`.
    tmpfs_users: BTreeSet<String>,
    /// The nodes on which the deployed slots have anonymous volumes.
    slot_nodes: BTreeSet<NodeId>,
    /// The names of the primaries that a [`HostUse`] ties.
    host_users: BTreeSet<String>,
    /// The nodes of their containers, if those have the same uses and no tie, as after a deployment
    /// without `--compose`. A move would cost the files outside the volumes.
    container_nodes: BTreeSet<NodeId>,
}

/// Where the services of a group start.
enum GroupHome {
    /// Not empty. These nodes suit equally well.
    OneOf(BTreeSet<NodeId>),
    /// The group has no bind and no new volume. It uses no host, or no tie fits its volumes and
    /// containers.
    LeftToRecords,
}

/// Why a group gets no node.
#[derive(Debug, thiserror::Error)]
enum HomeError {
    #[error(
        "node {host} may have data for {data}, and cannot be searched ({reason}); start, \
         upgrade or remove that node, or exclude it with the constraint node.hostname!={host}"
    )]
    SilentNode { host: String, data: String, reason: String },
    #[error(
        "{data} has data on {nodes}; choose one with a constraint, or list the target in the \
         label {SHARED_LABEL} if any will do"
    )]
    Ambiguous { data: String, nodes: String },
    #[error(
        "no node has all data and satisfies the constraints: {locations}; change the constraints, \
         move a volume with `swarm volume move`, or copy a path and run \
         `swarm volume adopt --force PATH NODE`"
    )]
    Scattered { locations: String },
    #[error("the data or the use of the host needs one node, and none satisfies all constraints")]
    Constrained,
}

/// The chosen node lacks a path, and no mount creates it.
#[derive(Debug, thiserror::Error)]
enum MissingPath {
    #[error("the device {path} of a volume does not exist on node {host}; create that folder")]
    Device { path: String, host: String },
    #[error("bind {path}: node {host} lacks it, and `create_host_path` is false")]
    Bind { path: String, host: String },
}

/// The nodes on which the users of one source may start.
enum SourceNodes {
    /// The source has no data yet.
    Any,
    /// Not empty.
    Holders(BTreeSet<NodeId>),
}

/// Orders the nodes that could take a group. The least wins, and an earlier field weighs more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    has_no_tied_service: bool,
    /// A slot would wait for the node of its anonymous volumes.
    has_no_slot: bool,
    has_no_container: bool,
    /// False only for the node with the client's folder, and only if the group has written data.
    lacks_project_data: bool,
    /// The node lacks the platform, a device or a free port.
    is_unfit: bool,
    is_inactive: bool,
    /// The operator may have prepared an empty folder, or mounted a disk there.
    missing_sources: usize,
}

pub(super) fn choose_homes(
    inventory: &Inventory<'_>,
    spec: &mut StackSpec,
    plan: &mut ProjectPlan,
) {
    let file = spec.clone();
    let groups = find_groups(inventory, &file);
    describe_spread(inventory, &mut plan.notes);

    let mut options = Vec::new();
    for group in &groups {
        match group.find_nodes(inventory) {
            Ok(GroupHome::OneOf(nodes)) => options.push(GroupOptions { group, nodes }),
            Ok(GroupHome::LeftToRecords) => describe_untied(inventory, group, &mut plan.notes),
            Err(error) => {
                let addresses = group.describe_addresses(inventory);
                plan.errors.push(format!("{}: {addresses}{error}", group.describe()));
            }
        }
    }

    let mut reports = BTreeMap::<_, Vec<_>>::new();
    for (group, node) in choose_nodes(inventory, &groups, options, &mut plan.notes) {
        let host = inventory.state.hostname(node);
        for source in group.sources.keys() {
            if is_bind_path(source) {
                if let Err(error) = group.describe_path(inventory, source, node, plan) {
                    plan.errors.push(error.to_string());
                }
            } else if inventory.nodes_with(source, SourceContent::Filled).contains(&node) {
                reports.entry(node).or_default().push((*source).to_owned());

                // The operator already knows the node of a recorded volume.
                if !inventory.recorded_homes(source).contains(&node) {
                    let services = group.describe();
                    plan.notes.push(format!(
                        "volume {source}: has data on node {host}, the node of {services}"
                    ));
                }
            }
        }

        for name in &group.tmpfs_users {
            let old_node =
                inventory.project_spec(name).and_then(|old| inventory.deployed_node(old));
            if old_node != Some(node) {
                plan.notes.push_for(name, format!("shares a tmpfs, and stays on node {host}"));
            }
        }

        // A volume has a record that names its node. All else needs a constraint.
        let mut owners = BTreeSet::from_iter(group.tmpfs_users.union(&group.host_users).cloned());
        for service in &group.services {
            if placed_sources(inventory, &file, service).into_iter().any(is_bind_path) {
                owners.insert(owner_name(service));
            }
        }
        for service in
            spec.services.iter_mut().filter(|service| owners.contains(&owner_name(&service.spec)))
        {
            tie_to_node(inventory, &mut service.spec, node);
        }
    }

    let reported_volumes = Vec::from_iter(reports.values().flatten().cloned());
    plan.changes = record_search(inventory.state, &reported_volumes, &reports);
}

/// A global service reads the paths of each host. A service that accepts the loss of its data still
/// needs the files of the project.
fn placed_claims<'a>(
    inventory: &Inventory<'_>,
    file: &StackSpec,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = DataClaim<'a>> {
    let owner = owner_name(spec);
    let is_global = file
        .services
        .iter()
        .any(|service| service.spec.name == owner && service.spec.mode.is_global());
    let is_exempt = is_global || sticky_label(&spec.labels) == Some(false);

    // A deployment from another machine keeps the paths of the earlier one, which differ from those
    // of its own relative binds. A use of the host explains the tie without them, and keeps it.
    let was_tied = inventory.deployed_node(spec).is_some()
        && inventory.project_node.is_none()
        && !inventory.host_uses.ties(spec);

    DataClaim::of_spec(spec).filter(move |claim| {
        let source = claim.source();
        let is_of_project = inventory.project.relative_binds.contains_key(source)
            || (was_tied && is_bind_path(source));

        matches!(claim.storage, Storage::Volume | Storage::Bind)
            && inventory.may_read(source)
            && (!is_exempt || is_of_project)
    })
}

/// A volume that binds a folder also needs the node of that folder.
fn placed_sources<'a>(
    inventory: &Inventory<'_>,
    file: &StackSpec,
    spec: &'a ServiceSpec,
) -> Vec<&'a str> {
    let sources = placed_claims(inventory, file, spec)
        .flat_map(|claim| bound_path(claim.mount).into_iter().chain([claim.source()]));
    sources.filter(|source| inventory.may_read(source)).collect()
}

/// Returns the volumes of the type `tmpfs` that several services mount. They have no record that
/// would keep their users together.
fn find_shared_tmpfs(file: &StackSpec) -> BTreeMap<&str, BTreeSet<String>> {
    let specs = file.services.iter().map(|service| &service.spec);
    let global =
        BTreeSet::from_iter(specs.filter(|spec| spec.mode.is_global()).map(|spec| &spec.name));

    let mut users = BTreeMap::<&str, BTreeSet<String>>::new();
    for (spec, mount) in
        stack_mounts(file).filter(|(_, mount)| driver_option(mount, "type") == Some("tmpfs"))
    {
        let owner = owner_name(spec);
        if !global.contains(&owner) {
            users.entry(source_of(mount)).or_default().insert(owner);
        }
    }

    users.retain(|_, owners| owners.len() > 1);
    users
}

fn find_groups<'a>(inventory: &Inventory<'_>, file: &'a StackSpec) -> Vec<DataGroup<'a>> {
    let writable = stack_mounts(file).filter(|(_, mount)| !mount.read_only);
    let written = BTreeSet::from_iter(
        writable.flat_map(|(_, mount)| bound_path(mount).into_iter().chain([source_of(mount)])),
    );

    // A primary and its sidecars start as one group.
    let mut by_owner = BTreeMap::<_, DataGroup<'a>>::new();
    for spec in file.services.iter().map(|service| &service.spec) {
        let group = by_owner.entry(owner_name(spec)).or_default();
        group.services.push(spec);
        group.slot_nodes.extend(inventory.anonymous_homes(spec));
        for source in placed_sources(inventory, file, spec) {
            group.sources.insert(source, written.contains(source));
        }

        if inventory.host_uses.ties(spec) {
            group.host_users.insert(owner_name(spec));

            // A new or changed sidecar leaves the container of its primary running.
            let keeps_container = owner_name(spec) == spec.name && inventory.keeps_host_uses(spec);
            if keeps_container && inventory.deployed_node(spec).is_none() {
                group.container_nodes.extend(inventory.container_nodes(spec));
            }
        }
    }

    for (source, owners) in find_shared_tmpfs(file) {
        for owner in owners {
            let group = by_owner.entry(owner.clone()).or_default();
            group.sources.insert(source, true);
            group.tmpfs_users.insert(owner);
        }
    }

    // Each group absorbs the earlier ones with which it shares data.
    let mut groups = Vec::<DataGroup<'a>>::new();
    let needs_node =
        |group: &DataGroup<'_>| !group.sources.is_empty() || !group.host_users.is_empty();
    for mut group in by_owner.into_values().filter(needs_node) {
        for other in Vec::from_iter(groups.extract_if(.., |other| group.shares_data(other))) {
            group.services.extend(other.services);
            group.sources.extend(other.sources);
            group.slot_nodes.extend(other.slot_nodes);
            group.tmpfs_users.extend(other.tmpfs_users);
            group.host_users.extend(other.host_users);
            group.container_nodes.extend(other.container_nodes);
        }
        groups.push(group);
    }

    groups
}

impl DataGroup<'_> {
    fn shares_data(&self, other: &Self) -> bool {
        let contains = |parent: &str, child: &str| {
            parent != "/" && child.starts_with(parent) && Path::new(child).starts_with(parent)
        };

        self.sources.iter().any(|(own, is_written)| {
            let mut shared = other
                .sources
                .iter()
                .filter(|(theirs, _)| contains(own, theirs) || contains(theirs, own));
            // Services that only read a path may each find it on their own node.
            shared.any(|(_, is_theirs_written)| {
                *is_written || *is_theirs_written || !is_bind_path(own)
            })
        })
    }

    fn describe(&self) -> String {
        let names = Vec::from_iter(BTreeSet::from_iter(
            self.services.iter().map(|spec| spec.name.as_str()),
        ));
        format!("{} {}", if names.len() == 1 { "service" } else { "services" }, names.join(", "))
    }

    /// Starts an error with the addresses that restrict the nodes like constraints.
    fn describe_addresses(&self, inventory: &Inventory<'_>) -> String {
        let state = inventory.state;
        let uses = self.services.iter().flat_map(|spec| inventory.host_uses.tying(spec));

        let mut parts = Vec::new();
        for address in BTreeSet::from_iter(uses.filter_map(|own| own.address(state))) {
            let holders = state.nodes().filter(|node| node.host_addresses.contains(&address));
            let nodes = inventory.describe_nodes(&holders.map(|node| node.id()).collect());
            parts.push(format!("the address {address} is a constraint for {nodes}; "));
        }
        parts.concat()
    }

    fn has_bind(&self) -> bool {
        self.sources.keys().any(|source| is_bind_path(source))
    }

    fn means_host(&self) -> bool {
        self.has_bind() || !self.host_users.is_empty()
    }

    /// Whether the copies of a source on two nodes differ, because tasks write it.
    fn is_state(&self, source: &str) -> bool {
        !is_bind_path(source) || self.sources.get(source) == Some(&true)
    }

    fn is_tied_to(&self, inventory: &Inventory<'_>, node: NodeId) -> bool {
        self.services.iter().any(|spec| inventory.deployed_node(spec) == Some(node))
    }

    fn find_nodes(&self, inventory: &Inventory<'_>) -> Result<GroupHome, HomeError> {
        let allowed: BTreeSet<NodeId> = inventory
            .state
            .nodes()
            .map(|node| node.id())
            .filter(|node| self.services.iter().all(|spec| inventory.allows(spec, *node)))
            .collect();

        let has_only_known_volumes = self.sources.keys().all(|source| {
            !is_bind_path(source)
                && (!inventory.recorded_homes(source).is_empty() || inventory.is_mounted(source))
        });
        if self.tmpfs_users.is_empty() && has_only_known_volumes {
            return self.follow_records(inventory, &allowed);
        }

        // A candidate satisfies all constraints, and has all the data that exists.
        let mut candidates = allowed.clone();
        let mut locations = Vec::new();
        let mut has_state = false;
        for (source, is_written) in &self.sources {
            let nodes = find_source_nodes(inventory, source, *is_written, &allowed)?;
            if let SourceNodes::Holders(holders) = nodes {
                candidates.retain(|node| holders.contains(node));
                locations.push(format!("{source} is on {}", inventory.describe_nodes(&holders)));
                has_state |= self.is_state(source);
            }
        }

        let deployed = self.services.iter().filter_map(|spec| inventory.deployed_node(spec));
        let preferred =
            deployed.chain(inventory.project_node).find(|node| candidates.contains(node));
        if candidates.len() > 1
            && let Some(source) = self.find_ambiguous_source(inventory, preferred)
        {
            let nodes = inventory.describe_nodes(&candidates);
            return Err(HomeError::Ambiguous { data: source.to_owned(), nodes });
        }

        match self.keep_best(inventory, candidates, has_state) {
            Some(home) => Ok(home),
            None if locations.is_empty() => Err(HomeError::Constrained),
            // `/a` is on n2 and `/b` is on n3, or a constraint excludes the node of the data.
            None => Err(HomeError::Scattered { locations: locations.join(", ") }),
        }
    }

    /// Finds the nodes of a group that has no bind, no `tmpfs` and no new volume.
    fn follow_records(
        &self,
        inventory: &Inventory<'_>,
        allowed: &BTreeSet<NodeId>,
    ) -> Result<GroupHome, HomeError> {
        if self.host_users.is_empty() {
            return Ok(GroupHome::LeftToRecords);
        }

        let mut candidates = allowed.clone();
        let mut locations = Vec::new();
        let mut used_nodes =
            BTreeSet::from_iter(self.slot_nodes.union(&self.container_nodes).copied());
        for source in self.sources.keys() {
            let mut homes = inventory.recorded_homes(source);
            if homes.is_empty() {
                homes = inventory.nodes_with(source, SourceContent::Filled);
            }

            // Otherwise no task has started on the volume yet, or it is network storage.
            if !homes.is_empty() {
                candidates.retain(|node| homes.contains(node));
                locations.push(format!("{source} is on {}", inventory.describe_nodes(&homes)));
                used_nodes.extend(homes);
            }
        }

        // A deployment without `--compose` has spread the replicas. A first tie would take some from
        // their files.
        used_nodes.retain(|node| allowed.contains(node));
        let is_tied = used_nodes.iter().any(|node| self.is_tied_to(inventory, *node));
        if used_nodes.len() > 1 && !is_tied {
            return Ok(GroupHome::LeftToRecords);
        }

        match self.keep_best(inventory, candidates, !locations.is_empty()) {
            Some(home) => Ok(home),
            None if allowed.is_empty() => Err(HomeError::Constrained),
            // The node of the volume was removed, or a new constraint prepares a move. A tie would
            // prevent the restore or the move, and the scheduler names both.
            None if self.describe_addresses(inventory).is_empty() => Ok(GroupHome::LeftToRecords),
            None => Err(HomeError::Scattered { locations: locations.join(", ") }),
        }
    }

    /// Returns `None` without a candidate.
    fn keep_best(
        &self,
        inventory: &Inventory<'_>,
        candidates: BTreeSet<NodeId>,
        has_state: bool,
    ) -> Option<GroupHome> {
        let mut by_rank = BTreeMap::<_, BTreeSet<_>>::new();
        for node in candidates {
            by_rank.entry(self.rank_node(inventory, node, has_state)).or_default().insert(node);
        }

        by_rank.pop_first().map(|(_, best)| GroupHome::OneOf(best))
    }

    /// Returns a source for which only the operator can choose among several candidates.
    fn find_ambiguous_source(
        &self,
        inventory: &Inventory<'_>,
        preferred: Option<NodeId>,
    ) -> Option<&str> {
        for (&source, &is_written) in &self.sources {
            // Any node will do for a path that the services only read.
            if is_bind_path(source) && !is_written {
                continue;
            }

            // The record has copies on several nodes.
            if inventory.recorded_homes(source).len() > 1 {
                return Some(source);
            }

            // The nodes report files, and neither a deployment nor the client's folder selects one.
            if preferred.is_none()
                && !inventory.nodes_with(source, SourceContent::Filled).is_empty()
            {
                return Some(source);
            }
        }

        None
    }

    fn rank_node(&self, inventory: &Inventory<'_>, id: NodeId, has_state: bool) -> NodeRank {
        let fits = fits_node(inventory, &self.services, iter::empty(), id);

        // A service without data leaves its node for a device or a port that the file has added.
        let has_new_use = self.services.iter().any(|spec| !inventory.keeps_host_uses(spec));
        let may_stay =
            fits || !has_new_use || self.sources.keys().any(|source| self.is_state(source));
        let keeps_container = may_stay && !self.has_bind() && self.container_nodes.contains(&id);

        // A new service waits for the node of the others, because the outage ends and a tie stays.
        let awaits_node =
            self.services.iter().any(|spec| inventory.deployed_host(spec) == Some(id));
        let is_active = inventory.state.node(id).is_some_and(|node| {
            node.api.status.state == NodeState::Ready
                && node.api.spec.availability == Availability::Active
        });

        let uses = self.services.iter().flat_map(|spec| inventory.host_uses.tying(spec));
        let paths = self.sources.keys().copied().chain(uses.filter_map(HostUse::path));
        let missing_sources = if awaits_node && inventory.silent.contains_key(&id) {
            0
        } else {
            paths.filter(|path| !inventory.exists_on(path, id)).count()
        };

        NodeRank {
            has_no_tied_service: !(may_stay && self.is_tied_to(inventory, id)),
            has_no_slot: !self.slot_nodes.contains(&id),
            has_no_container: !keeps_container,
            lacks_project_data: !(has_state && inventory.project_node == Some(id)),
            is_unfit: !fits,
            is_inactive: !is_active && !awaits_node,
            missing_sources,
        }
    }

    /// Returns the note for the plan.
    fn describe_path(
        &self,
        inventory: &Inventory<'_>,
        source: &str,
        node: NodeId,
        plan: &mut ProjectPlan,
    ) -> Result<(), MissingPath> {
        let host = inventory.state.hostname(node);
        let is_recorded = inventory.recorded_homes(source).contains(&node);
        let is_bound_there = inventory.is_mounted(source) && self.is_tied_to(inventory, node);

        let path = inventory.project.relative_binds.get(source).map_or(source, |bind| &bind.path);
        let location = format!("on node {host}, the node of {}", self.describe());

        let mounts = || self.services.iter().flat_map(|spec| mounts_of(spec));
        if inventory.exists_on(source, node) || inventory.silent.contains_key(&node) {
            if !is_bound_there {
                plan.notes.push(format!("bind {path}: stays a bind {location}"));
            }
        } else if is_recorded {
            plan.warnings.push(format!("bind {path}: no longer exists {location}"));
        } else if mounts().any(|mount| source_of(mount) == source && creates_source(mount)) {
            plan.notes.push(format!("bind {path}: is created as an empty folder {location}"));
        } else if mounts().any(|mount| bound_path(mount) == Some(source)) {
            return Err(MissingPath::Device { path: source.to_owned(), host });
        } else {
            return Err(MissingPath::Bind { path: source.to_owned(), host });
        }
        Ok(())
    }
}

/// `allowed` are the nodes that satisfy the constraints of the group.
fn find_source_nodes(
    inventory: &Inventory<'_>,
    source: &str,
    is_written: bool,
    allowed: &BTreeSet<NodeId>,
) -> Result<SourceNodes, HomeError> {
    // A record overrules the surveys, which also report outdated copies.
    let recorded = inventory.recorded_homes(source);
    if !recorded.is_empty() {
        return Ok(SourceNodes::Holders(recorded));
    }

    let mut filled = inventory.nodes_with(source, SourceContent::Filled);
    let is_relative = inventory.project.relative_binds.contains_key(source);
    let deployed =
        inventory.deployed_users(source).into_iter().find_map(|spec| inventory.deployed_node(spec));

    // The node to which a user is tied keeps its data while it is silent.
    if let Some(node) = deployed
        && inventory.silent.contains_key(&node)
        && allowed.contains(&node)
    {
        filled.insert(node);
    }

    // `./data` means the client's folder, unless the path is written and a user is already tied
    // to a node, or only other nodes have files there.
    let folder_node = inventory
        .project_node
        .filter(|node| allowed.contains(node) && !inventory.silent.contains_key(node));
    let is_filled_on_folder_node = folder_node.is_some_and(|node| filled.contains(&node));
    let is_written_and_tied = is_written && deployed.is_some();
    if let Some(node) = folder_node
        && is_relative
        && !is_written_and_tied
        && (filled.is_empty() || is_filled_on_folder_node)
    {
        return Ok(SourceNodes::Holders([node].into()));
    }

    // A silent node does not matter if the right copy is known, or if any copy will do.
    let any_copy_will_do = !is_written && !is_relative && !filled.is_empty();
    let is_copy_known = deployed.is_some() || is_filled_on_folder_node;
    match inventory.silent.iter().find(|(node, _)| allowed.contains(node)) {
        // n3 is down at the first deployment, and Compose may have run there.
        Some((node, reason)) if !is_copy_known && !any_copy_will_do => Err(HomeError::SilentNode {
            host: inventory.state.hostname(*node),
            data: source.to_owned(),
            reason: (*reason).to_owned(),
        }),
        _ if filled.is_empty() => Ok(SourceNodes::Any),
        _ => Ok(SourceNodes::Holders(filled)),
    }
}

/// Creates only what is missing now. A deployed mount keeps its option, because a change would
/// restart the task.
fn tie_to_node(inventory: &Inventory<'_>, spec: &mut ServiceSpec, node: NodeId) {
    let deployed = inventory.deployed.get(&*spec.name);
    for mount in mounts_mut(spec).filter(|mount| Storage::of(mount) == Some(Storage::Bind)) {
        let was_created = deployed.is_some_and(|old| {
            mounts_of(old).any(|old| old.source == mount.source && creates_source(old))
        });
        let may_exist =
            inventory.exists_on(source_of(mount), node) || inventory.silent.contains_key(&node);

        if may_exist && !was_created {
            let options = mount
                .bind_options
                .take()
                .map(|options| BindOptions { create_mountpoint: false, ..options });
            mount.bind_options = options.filter(|options| *options != BindOptions::default());
        }
    }

    // A sidecar follows its primary.
    if owner_name(spec) != spec.name {
        return;
    }

    add_tie(inventory.state, spec, deployed.copied(), node);
}
