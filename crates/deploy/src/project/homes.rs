//! Chooses one node for each group of services that share data.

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
use swarm_planner::{is_desired, record_search};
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
            Ok(Some(node)) => node,
            Ok(None) => continue,
            Err(error) => {
                plan.errors.push(format!("{}: {error}", group.describe()));
                continue;
            }
        };
        for source in group.sources.keys() {
            match group.describe_source(inventory, source, node) {
                Ok(note) => plan.notes.extend(note),
                Err(error) => plan.errors.push(error),
            }
            if !is_bind_path(source)
                && inventory.nodes_with(source, SourceContent::Filled).contains(&node)
            {
                reports.entry(node).or_default().push((*source).to_owned());
            }
        }
        let with_binds = group
            .services
            .iter()
            .filter(|it| placed_sources(inventory, &file, it).into_iter().any(is_bind_path));
        let owners = BTreeSet::from_iter(
            with_binds.map(|service| owner_name(service)).chain(group.tmpfs_users.iter().cloned()),
        );
        let host = inventory.state.hostname(node);
        plan.notes.extend(
            group
                .tmpfs_users
                .iter()
                .map(|name| format!("service {name}: shares a tmpfs, and stays on node {host}")),
        );
        for service in
            spec.services.iter_mut().filter(|service| owners.contains(&owner_name(&service.spec)))
        {
            tie_to_node(inventory, &mut service.spec, node);
        }
    }
    plan.changes = record_search(
        inventory.state,
        &Vec::from_iter(reports.values().flatten().cloned()),
        &reports,
    );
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
    let was_tied = inventory.deployed_node(spec).is_some() && inventory.project_node.is_none();
    DataClaim::of_spec(spec).filter(move |claim| {
        let source = claim.source();
        let is_of_project = inventory.project.relative_binds.contains_key(source)
            || was_tied && is_bind_path(source);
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
    let global = BTreeSet::from_iter(
        file.services.iter().filter(|it| it.spec.mode.is_global()).map(|it| &it.spec.name),
    );
    let mut users = BTreeMap::<&str, BTreeSet<String>>::new();
    for (spec, mount) in
        stack_mounts(file).filter(|(_, mount)| driver_option(mount, "type") == Some("tmpfs"))
    {
        users
            .entry(source_of(mount))
            .or_default()
            .extend(Some(owner_name(spec)).filter(|owner| !global.contains(owner)));
    }
    users.retain(|_, owners| owners.len() > 1);
    users
}

fn find_groups<'a>(inventory: &Inventory<'_>, file: &'a StackSpec) -> Vec<DataGroup<'a>> {
    let writable = stack_mounts(file).filter(|(_, mount)| !mount.read_only);
    let written = BTreeSet::from_iter(
        writable.flat_map(|(_, mount)| bound_path(mount).into_iter().chain([source_of(mount)])),
    );
    let mut by_owner = BTreeMap::<_, DataGroup<'a>>::new();
    for spec in file.services.iter().map(|service| &service.spec) {
        let group = by_owner.entry(owner_name(spec)).or_default();
        group.services.push(spec);
        group.sources.extend(
            placed_sources(inventory, file, spec)
                .into_iter()
                .map(|source| (source, written.contains(source))),
        );
    }
    for (source, owners) in find_shared_tmpfs(file) {
        for owner in owners {
            let group = by_owner.entry(owner.clone()).or_default();
            group.sources.insert(source, true);
            group.tmpfs_users.insert(owner);
        }
    }
    let mut groups = Vec::<DataGroup<'a>>::new();
    for mut group in by_owner.into_values().filter(|group| !group.sources.is_empty()) {
        for other in Vec::from_iter(groups.extract_if(.., |other| group.shares_data(other))) {
            group.services.extend(other.services);
            group.sources.extend(other.sources);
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

    /// Returns `None` if the records decide alone.
    fn choose_node(&self, inventory: &Inventory<'_>) -> Result<Option<NodeId>, String> {
        let is_settled = |source: &&str| {
            !inventory.recorded_homes(source).is_empty()
                || !inventory.deployed_users(source).is_empty()
        };
        if self.tmpfs_users.is_empty()
            && self.sources.keys().all(|source| !is_bind_path(source) && is_settled(source))
        {
            return Ok(None);
        }
        let state = inventory.state;
        let allowed = state
            .nodes()
            .map(|node| node.id())
            .filter(|node| self.services.iter().all(|spec| inventory.allows(spec, *node)));
        let allowed = BTreeSet::from_iter(allowed);
        let mut nodes = allowed.clone();
        let mut locations = Vec::new();
        for (source, is_written) in &self.sources {
            let holders = find_holders(inventory, source, *is_written, &allowed)?;
            if !holders.is_empty() {
                nodes = &nodes & &holders;
                locations.push(format!("{source} is on {}", inventory.describe_nodes(&holders)));
            }
        }
        let deployed = self.services.iter().filter_map(|spec| inventory.deployed_node(spec));
        let preferred = deployed.chain(inventory.project_node).find(|node| nodes.contains(node));
        let is_open = |(source, is_written): &(&&str, &bool)| {
            let has_replicas = inventory.recorded_homes(source).len() > 1;
            (**is_written || !is_bind_path(source))
                && nodes.len() > 1
                && (has_replicas
                    || preferred.is_none()
                        && !inventory.nodes_with(source, SourceContent::Filled).is_empty())
        };
        if let Some((source, _)) = self.sources.iter().find(is_open) {
            return Err(format!(
                "{source} has data on {}; choose one with a constraint, or list the target in the label {SHARED_LABEL} if any will do",
                inventory.describe_nodes(&nodes)
            ));
        }
        let rank = |id: &NodeId| {
            let is_active = state.node(*id).is_some_and(|it| {
                (it.api.status.state, it.api.spec.availability)
                    == (NodeState::Ready, Availability::Active)
            });
            // The operator may have prepared an empty folder, or mounted a disk there.
            let missing =
                self.sources.keys().filter(|source| !inventory.exists_on(source, *id)).count();
            let is_deployed =
                self.services.iter().any(|spec| inventory.deployed_node(spec) == Some(*id));
            let has_data = inventory.project_node == Some(*id) && !locations.is_empty();
            (
                !is_deployed,
                !has_data,
                !is_active,
                missing,
                preferred != Some(*id),
                state.tasks_of_node(*id).filter(|task| is_desired(task)).count(),
            )
        };
        nodes.iter().copied().min_by_key(rank).map(Some).ok_or_else(|| match locations.join(", ") {
            list if list.is_empty() => "the data needs one node, and none satisfies all constraints".to_owned(),
            list => format!(
                "no node has all data and satisfies the constraints: {list}; change the constraints, \
                 move a volume with `swarm volume move`, or copy a path and run `swarm volume adopt PATH NODE`"
            ),
        })
    }

    /// Returns the note for the plan.
    fn describe_source(
        &self,
        inventory: &Inventory<'_>,
        source: &str,
        node: NodeId,
    ) -> Result<Option<String>, String> {
        let host = inventory.state.hostname(node);
        let is_recorded = inventory.recorded_homes(source).contains(&node);
        if !is_bind_path(source) {
            let is_found =
                !is_recorded && inventory.nodes_with(source, SourceContent::Filled).contains(&node);
            return Ok(is_found.then(|| {
                format!("volume {source}: has data on node {host}, the node of {}", self.describe())
            }));
        }
        let mut mounts = self
            .services
            .iter()
            .flat_map(|spec| mounts_of(spec))
            .filter(|mount| source_of(mount) == source);
        let effect = if inventory.exists_on(source, node) || inventory.silent.contains_key(&node) {
            "stays a bind"
        } else if is_recorded {
            "no longer exists"
        } else if mounts.any(creates_source) {
            "is created as an empty folder"
        } else if self
            .services
            .iter()
            .flat_map(|spec| mounts_of(spec))
            .any(|mount| bound_path(mount) == Some(source))
        {
            return Err(format!(
                "the device {source} of a volume does not exist on node {host}; create that folder"
            ));
        } else {
            return Err(format!(
                "bind {source}: node {host} lacks it, and `create_host_path` is false"
            ));
        };
        let path = inventory.project.relative_binds.get(source).map_or(source, |bind| &bind.path);
        Ok(Some(format!("bind {path}: {effect} on node {host}, the node of {}", self.describe())))
    }
}

/// Returns the nodes with the data, or none for new data.
fn find_holders(
    inventory: &Inventory<'_>,
    source: &str,
    is_written: bool,
    allowed: &BTreeSet<NodeId>,
) -> Result<BTreeSet<NodeId>, String> {
    let recorded = inventory.recorded_homes(source);
    if !recorded.is_empty() {
        return Ok(recorded);
    }
    let mut filled = inventory.nodes_with(source, SourceContent::Filled);
    let is_relative = inventory.project.relative_binds.contains_key(source);
    let deployed =
        inventory.deployed_users(source).into_iter().find_map(|spec| inventory.deployed_node(spec));
    filled.extend(
        deployed.filter(|node| inventory.silent.contains_key(node) && allowed.contains(node)),
    );
    let own = inventory
        .project_node
        .filter(|node| allowed.contains(node) && !inventory.silent.contains_key(node));
    if let Some(own) = own.filter(|own| {
        is_relative
            && !(is_written && deployed.is_some())
            && (filled.is_empty() || filled.contains(own))
    }) {
        return Ok([own].into());
    }
    let is_known = deployed.is_some()
        || own.is_some_and(|own| filled.contains(&own))
        || !is_written && !is_relative && !filled.is_empty();
    match inventory.silent.iter().find(|(node, _)| !is_known && allowed.contains(node)) {
        Some((node, reason)) => Err(format!(
            "node {host} may have data for {source}, and cannot be searched ({reason}); \
             start, upgrade or remove that node, or exclude it with the constraint node.hostname!={host}",
            host = inventory.state.hostname(*node)
        )),
        None => Ok(filled),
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
        if !was_created
            && (inventory.exists_on(source_of(mount), node) || inventory.silent.contains_key(&node))
        {
            let options = mount
                .bind_options
                .take()
                .map(|options| BindOptions { create_mountpoint: false, ..options });
            mount.bind_options = options.filter(|options| *options != BindOptions::default());
        }
    }
    let constraint = format!("{NODE_CONSTRAINT}{node}");
    if owner_name(spec) == spec.name
        && spec
            .task_template
            .placement
            .as_ref()
            .is_none_or(|it| !it.constraints.contains(&constraint))
    {
        spec.task_template.placement.get_or_insert_default().constraints.push(constraint);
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
    let (node, mount) =
        writers.find(|(_, mount)| inventory.deployed_users(&mount.source).is_empty())?;
    Some(format!(
        "a container of Compose still writes {} on node {}; run `docker compose stop` there first",
        mount.source,
        inventory.state.hostname(*node)
    ))
}
