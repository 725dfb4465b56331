//! Chooses one node for each group of services that share data.
//!
//! Example: `app` writes `/srv/blog`, and `web` reads `/srv/blog/static`. Only node `n2` has files
//! there, so both services get a constraint for `n2`.

use super::{
    ProjectPlan,
    inventory::{Inventory, NODE_CONSTRAINT, owner_name},
    mounts::{
        bound_path, creates_source, driver_option, mounts_mut, mounts_of, source_of, stack_mounts,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use swarm_planner::{predicates::is_desired, volumes::record_search};
use swarm_types::{
    Availability, BindOptions, NodeId, NodeState, ServiceSpec,
    claims::{DataClaim, SHARED_LABEL, Storage, is_bind_path},
    deploy::{SourceContent, StackSpec},
    volumes::sticky_label,
};

#[derive(Default)]
struct DataGroup<'a> {
    services: Vec<&'a ServiceSpec>,
    /// Whether a service of the file writes it, by the source.
    sources: BTreeMap<&'a str, bool>,
    /// The names of the services that share a `tmpfs`.
    tmpfs_users: BTreeSet<String>,
    /// The nodes on which the deployed slots have anonymous volumes.
    slot_nodes: BTreeSet<NodeId>,
}

/// Where the services of a group start.
enum GroupHome {
    Node(NodeId),
    /// The group has only volumes that are recorded or in use, so the records decide alone.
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
         `swarm volume adopt PATH NODE`"
    )]
    Scattered { locations: String },
    #[error("the data needs one node, and none satisfies all constraints")]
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
    /// False only for the node with the client's folder, and only if the group has data.
    lacks_project_data: bool,
    is_inactive: bool,
    /// The operator may have prepared an empty folder, or mounted a disk there.
    missing_sources: usize,
    is_not_preferred: bool,
    desired_tasks: usize,
}

pub(super) fn choose_homes(
    inventory: &Inventory<'_>,
    spec: &mut StackSpec,
    plan: &mut ProjectPlan,
) {
    let file = spec.clone();
    let mut reports = BTreeMap::<_, Vec<_>>::new();
    for group in find_groups(inventory, &file) {
        let node = match group.choose_node(inventory) {
            Ok(GroupHome::Node(node)) => node,
            Ok(GroupHome::LeftToRecords) => continue,
            Err(error) => {
                plan.errors.push(format!("{}: {error}", group.describe()));
                continue;
            }
        };

        let host = inventory.state.hostname(node);
        for source in group.sources.keys() {
            if is_bind_path(source) {
                match group.describe_path(inventory, source, node) {
                    Ok(note) => plan.notes.push(note),
                    Err(error) => plan.errors.push(error.to_string()),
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
            plan.notes.push(format!("service {name}: shares a tmpfs, and stays on node {host}"));
        }

        // A volume has a record that names its node. A bind or a `tmpfs` needs a constraint.
        let mut owners = group.tmpfs_users.clone();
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
    plan.running_writer = explain_compose_writers(inventory, &file);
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
    // of its own relative binds.
    let was_tied = inventory.deployed_node(spec).is_some() && inventory.project_node.is_none();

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
    for mut group in by_owner.into_values().filter(|group| !group.sources.is_empty()) {
        for other in Vec::from_iter(groups.extract_if(.., |other| group.shares_data(other))) {
            group.services.extend(other.services);
            group.sources.extend(other.sources);
            group.slot_nodes.extend(other.slot_nodes);
            group.tmpfs_users.extend(other.tmpfs_users);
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

    fn choose_node(&self, inventory: &Inventory<'_>) -> Result<GroupHome, HomeError> {
        let has_only_known_volumes = self.sources.keys().all(|source| {
            !is_bind_path(source)
                && (!inventory.recorded_homes(source).is_empty() || inventory.is_mounted(source))
        });
        if self.tmpfs_users.is_empty() && has_only_known_volumes {
            return Ok(GroupHome::LeftToRecords);
        }

        let allowed: BTreeSet<NodeId> = inventory
            .state
            .nodes()
            .map(|node| node.id())
            .filter(|node| self.services.iter().all(|spec| inventory.allows(spec, *node)))
            .collect();

        // A candidate satisfies all constraints, and has all the data that exists.
        let mut candidates = allowed.clone();
        let mut locations = Vec::new();
        for (source, is_written) in &self.sources {
            let nodes = find_source_nodes(inventory, source, *is_written, &allowed)?;
            if let SourceNodes::Holders(holders) = nodes {
                candidates.retain(|node| holders.contains(node));
                locations.push(format!("{source} is on {}", inventory.describe_nodes(&holders)));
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

        let has_data = !locations.is_empty();
        let best = candidates
            .iter()
            .copied()
            .min_by_key(|node| self.rank_node(inventory, *node, preferred, has_data));
        match best {
            Some(node) => Ok(GroupHome::Node(node)),
            // `/a` is on n2 and `/b` is on n3, or a constraint excludes the node of the data.
            None if has_data => Err(HomeError::Scattered { locations: locations.join(", ") }),
            None => Err(HomeError::Constrained),
        }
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

    fn rank_node(
        &self,
        inventory: &Inventory<'_>,
        id: NodeId,
        preferred: Option<NodeId>,
        has_data: bool,
    ) -> NodeRank {
        let state = inventory.state;
        let has_tied_service =
            self.services.iter().any(|spec| inventory.deployed_node(spec) == Some(id));
        let has_project_data = inventory.project_node == Some(id) && has_data;
        let is_active = state.node(id).is_some_and(|node| {
            node.api.status.state == NodeState::Ready
                && node.api.spec.availability == Availability::Active
        });
        let missing_sources =
            self.sources.keys().filter(|source| !inventory.exists_on(source, id)).count();

        NodeRank {
            has_no_tied_service: !has_tied_service,
            has_no_slot: !self.slot_nodes.contains(&id),
            lacks_project_data: !has_project_data,
            is_inactive: !is_active,
            missing_sources,
            is_not_preferred: preferred != Some(id),
            desired_tasks: state.tasks_of_node(id).filter(|task| is_desired(task)).count(),
        }
    }

    /// Returns the note for the plan.
    fn describe_path(
        &self,
        inventory: &Inventory<'_>,
        source: &str,
        node: NodeId,
    ) -> Result<String, MissingPath> {
        let host = inventory.state.hostname(node);
        let is_recorded = inventory.recorded_homes(source).contains(&node);

        let mounts = || self.services.iter().flat_map(|spec| mounts_of(spec));
        let effect = if inventory.exists_on(source, node) || inventory.silent.contains_key(&node) {
            "stays a bind"
        } else if is_recorded {
            "no longer exists"
        } else if mounts().any(|mount| source_of(mount) == source && creates_source(mount)) {
            "is created as an empty folder"
        } else if mounts().any(|mount| bound_path(mount) == Some(source)) {
            return Err(MissingPath::Device { path: source.to_owned(), host });
        } else {
            return Err(MissingPath::Bind { path: source.to_owned(), host });
        };

        let path = inventory.project.relative_binds.get(source).map_or(source, |bind| &bind.path);
        Ok(format!("bind {path}: {effect} on node {host}, the node of {}", self.describe()))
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

    let constraint = format!("{NODE_CONSTRAINT}{node}");
    let constraints = &mut spec.task_template.placement.get_or_insert_default().constraints;
    if !constraints.contains(&constraint) {
        constraints.push(constraint);
    }
}

/// Two databases on one folder destroy it.
fn explain_compose_writers(inventory: &Inventory<'_>, file: &StackSpec) -> Option<String> {
    let claims = file.services.iter().flat_map(|service| DataClaim::of_spec(&service.spec));
    let written = BTreeSet::from_iter(
        claims
            .filter(|claim| claim.writes() && claim.storage != Storage::Device)
            .map(DataClaim::source),
    );

    let mut writers = inventory
        .compose_mounts
        .iter()
        .filter(|(_, mount)| mount.has_running_writer && written.contains(&*mount.source));
    let (node, mount) = writers.find(|(_, mount)| !inventory.is_mounted(&mount.source))?;

    Some(format!(
        "a container of Compose still writes {} on node {}; \
         run `docker compose stop` there first",
        mount.source,
        inventory.state.hostname(*node)
    ))
}
