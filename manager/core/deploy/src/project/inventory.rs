//! Joins what the state and the nodes know about the data of a project, as far as the client may
//! learn it.
//!
//! Example: the record of `shop_db` names node n1, n2 reports files in `/srv/shop`, and n3 is down.
//! n3 is then *silent*: it may have any data. A deployer without a grant for `/srv/shop` sees that
//! path on no node.

use super::{
    host_uses::{HostUse, HostUses},
    mounts::{bound_path, mounts_of, object_name, source_of, stack_mounts},
    taken_volumes::list_other_writers,
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::{Admission, Denial, View};
use swarm_data::volumes::{has_anonymous_data, slot_holders};
use swarm_specs::{Constraint, SpecConstraints};
use swarm_state::{State, Task, VolumeCopy};
use swarm_types::{
    Labels, NodeId, STACK_LABEL, ServiceSpec, TaskId,
    access::stack_of,
    anonymous_volumes::{AnonymousOwner, VolumesByTarget, anonymous_label},
    claims::{Storage, is_bind_path},
    deploy::{
        COMPOSE_LABEL, ComposeMount, ComposeProject, NodeSurvey, SourceContent, StackSpec,
        SurveyRequest,
    },
    sidecar::primary_name,
};

/// Bounds the work of each node, and the comparisons of all mounts with each other.
const ITEMS_MAX: usize = 1000;
const PATH_BYTES_MAX: usize = 1024;
/// A message names at most this many nodes.
const NAMED_NODES_MAX: usize = 5;

/// An error says why the node has sent no survey.
pub type Surveys = BTreeMap<NodeId, Result<NodeSurvey, String>>;

/// Returns `None` if the plan needs no node.
#[must_use]
pub fn survey_request(view: &View, stack: &str, spec: &StackSpec) -> Option<SurveyRequest> {
    let project = spec.project.as_ref()?;
    let inventory = Inventory::new(view, stack, project, spec).ok()?;

    let mounts = stack_mounts(spec)
        .map(|(_, mount)| mount)
        .chain(inventory.deployed.values().flat_map(|spec| mounts_of(spec)));
    let mounted = mounts
        .filter(|mount| Storage::of(mount).is_some())
        .map(|mount| source_of(mount).to_owned());
    let bound_folders =
        stack_mounts(spec).filter_map(|(_, mount)| bound_path(mount)).map(str::to_owned);
    let compose_volumes = project.volume_keys.iter().map(|key| format!("{}_{key}", project.name));
    let bind_volumes = project.relative_binds.values().map(|bind| object_name(stack, &bind.path));

    let host_paths = inventory.host_uses.tied.values().flatten().filter_map(HostUse::path);

    let data = mounted.chain(bound_folders).chain(compose_volumes).chain(bind_volumes);
    let candidates = data.chain(host_paths.map(str::to_owned));
    let sources = BTreeSet::from_iter(candidates.filter(|source| inventory.may_read(source)));

    // The list of its primary tells which volumes a sidecar only shares.
    let mut tasks = BTreeSet::new();
    for service in &spec.services {
        for task in inventory.tasks_to_take_over(&service.spec) {
            tasks.insert(task.id);
            tasks.extend(task.primary());
        }
    }

    // A new service may find an anonymous volume.
    let has_new_service =
        spec.services.iter().any(|service| !inventory.deployed.contains_key(&*service.spec.name));
    // A first tie prefers the node of the client's folder.
    let has_new_tie = spec.services.iter().any(|service| {
        inventory.host_uses.ties(&service.spec) && inventory.deployed_node(&service.spec).is_none()
    });
    if sources.is_empty() && tasks.is_empty() && !has_new_service && !has_new_tie {
        return None;
    }

    // The folder, or the target of a link, may lie outside the paths that a deployer may read.
    let is_admin = inventory.admission.is_none();
    let folder = if is_admin { project.folder.clone() } else { String::new() };

    // Compose has run with `-p prod` in `releases/7`, and the stack `prod` comes from `releases/8`.
    let fallback_project =
        if inventory.has_declared_name() { None } else { Some(stack.to_owned()) };

    Some(SurveyRequest {
        project: project.name.clone(),
        folder,
        fallback_project,
        sources,
        follows_links: is_admin,
        tasks,
    })
}

#[derive(Debug, thiserror::Error)]
pub(super) enum InventoryError {
    #[error(
        "with --compose, a stack has at most {ITEMS_MAX} each of services, mounts and \
         constraints, and a path has at most {PATH_BYTES_MAX} bytes"
    )]
    TooLarge,
    #[error(transparent)]
    Denied(#[from] Denial),
}

pub(super) struct Inventory<'a> {
    pub(super) state: &'a State,
    pub(super) stack: &'a str,
    pub(super) project: &'a ComposeProject,
    /// The services of the stack, by name.
    pub(super) deployed: BTreeMap<&'a str, &'a ServiceSpec>,
    /// The mounts of the containers that `docker compose up` has created for this project.
    pub(super) compose_mounts: Vec<(NodeId, &'a ComposeMount)>,
    /// The keys of the services that have such a container. Only an admin learns of them.
    pub(super) compose_services: BTreeSet<&'a str>,
    /// The writable mounts of all other containers that are no tasks.
    pub(super) standalone_mounts: Vec<(NodeId, &'a ComposeMount)>,
    /// The keys of the volumes that a stopped or removed project has left, by their names.
    pub(super) unused_volumes: BTreeMap<&'a String, &'a String>,
    /// The node that has the client's folder. It may be silent.
    pub(super) project_node: Option<NodeId>,
    /// The nodes that have sent no survey, each with the reason.
    pub(super) silent: BTreeMap<NodeId, &'a str>,
    /// Covers the nodes that have listed the volumes of the requested tasks.
    pub(super) task_volumes: BTreeMap<NodeId, &'a BTreeMap<TaskId, VolumesByTarget>>,
    contents: BTreeMap<&'a str, BTreeMap<NodeId, SourceContent>>,
    pub(super) host_uses: HostUses,
    /// The node to which earlier deployments have tied most of the services that use the host.
    deployed_host: Option<NodeId>,
    /// The nodes that satisfy the constraints of a service of the file, and have the addresses of
    /// its ports. By its name.
    pub(super) allowed_nodes: BTreeMap<String, BTreeSet<NodeId>>,
    admission: Option<Admission<'a>>,
    reads_deployed_sources: bool,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(
        view: &'a View,
        stack: &'a str,
        project: &'a ComposeProject,
        spec: &StackSpec,
    ) -> Result<Self, InventoryError> {
        check_size(project, spec)?;
        let labels = Labels::from([(STACK_LABEL.to_owned(), stack.to_owned())]);
        let admission = Admission::of(view, &labels, None)?;

        let state = &view.state;
        let deployed: BTreeMap<_, _> = state
            .services()
            .map(|service| &*service.current.spec)
            .filter(|spec| stack_of(&spec.labels) == Some(stack))
            .map(|spec| (spec.name.as_str(), spec))
            .collect();
        let host_uses = HostUses::new(view, spec, &deployed);

        let allowed_nodes = spec.services.iter().map(|service| {
            // Admission reports a malformed one.
            let mut constraints = SpecConstraints::of(&service.spec).resolve_in_file(state);
            let required = admission.iter().flat_map(|admission| admission.required_constraints());
            constraints.extend(required.filter_map(|text| Constraint::parse(text).ok()));

            let uses = host_uses.tying(&service.spec);
            let addresses = BTreeSet::from_iter(uses.filter_map(|own| own.address(state)));

            let nodes = state
                .nodes()
                .filter(|node| constraints.iter().all(|constraint| constraint.matches(node)))
                .filter(|node| addresses.iter().all(|own| node.host_addresses.contains(own)));
            (service.spec.name.clone(), nodes.map(|node| node.id()).collect())
        });
        let allowed_nodes = BTreeMap::from_iter(allowed_nodes);

        Ok(Self {
            state,
            stack,
            project,
            deployed_host: find_deployed_host(state, &host_uses, &deployed),
            deployed,
            compose_mounts: Vec::new(),
            compose_services: BTreeSet::new(),
            standalone_mounts: Vec::new(),
            unused_volumes: BTreeMap::new(),
            project_node: None,
            silent: BTreeMap::new(),
            task_volumes: BTreeMap::new(),
            contents: BTreeMap::new(),
            host_uses,
            allowed_nodes,
            admission,
            reads_deployed_sources: false,
        })
    }

    /// Lets a limited user learn of the data that the stack already mounts, also without a grant.
    /// That user may scale an admin's service, and must not start a second writer with it.
    pub(super) fn with_deployed_sources(self) -> Self {
        Self { reads_deployed_sources: true, ..self }
    }

    pub(super) fn with_surveys(mut self, surveys: &'a Surveys) -> Self {
        let is_admin = self.admission.is_none();
        for (node, survey) in surveys {
            let has_folder = match survey {
                Ok(survey) if is_admin => survey.folder_inode == Some(self.project.folder_inode),
                // The request of a deployer names no folder, so the host name decides alone.
                Ok(_) => true,
                // A host that has joined again leaves a silent node with its name.
                Err(_) => self.project_node.is_none(),
            };
            if has_folder && self.state.hostname(*node) == self.project.hostname {
                self.project_node = Some(*node);
            }

            match survey {
                Ok(survey) => self.add_survey(*node, survey),
                Err(reason) => {
                    let shown = if is_admin { reason.as_str() } else { "no response" };
                    self.silent.insert(*node, shown);
                }
            }
        }

        self
    }

    fn add_survey(&mut self, node: NodeId, survey: &'a NodeSurvey) {
        for (source, content) in &survey.sources {
            if self.may_read(source) {
                self.contents.entry(source).or_default().insert(node, *content);
            }
        }

        let mounts =
            survey.mounts.iter().filter(|mount| self.contents.contains_key(&*mount.source));
        for mount in mounts.take(ITEMS_MAX) {
            if mount.service.is_empty() {
                self.standalone_mounts.push((node, mount));
            } else {
                self.compose_mounts.push((node, mount));
            }
        }

        if self.admission.is_none() {
            let keys = survey.compose_services.iter().take(ITEMS_MAX);
            self.compose_services.extend(keys.map(String::as_str));
        }
        self.unused_volumes.extend(survey.unused_volumes.iter().take(ITEMS_MAX));
        self.task_volumes.insert(node, &survey.task_volumes);
    }

    /// Returns for each deployed slot of the service the task that has its files.
    fn slot_holders(&self, spec: &ServiceSpec) -> Vec<&'a Task> {
        match self.state.service_named(&spec.name) {
            Some(service) if self.deployed.contains_key(&*spec.name) => {
                slot_holders(self.state, service)
            }
            _ => Vec::new(),
        }
    }

    /// Returns the nodes whose containers have the present files of the service's slots.
    pub(super) fn container_nodes(&self, spec: &ServiceSpec) -> BTreeSet<NodeId> {
        self.slot_holders(spec).into_iter().filter_map(|task| task.node_id).collect()
    }

    /// Returns the tasks whose containers may have anonymous volumes that their slots should get.
    pub(super) fn tasks_to_take_over(&self, spec: &ServiceSpec) -> Vec<&'a Task> {
        if anonymous_label(&spec.labels) == Some(AnonymousOwner::Task) {
            return Vec::new();
        }

        // A task that has ended no longer reports its volume.
        let mut tasks = self.slot_holders(spec);
        tasks.retain(|task| {
            let template = self.state.spec(task.spec);
            let owner = template.and_then(|template| anonymous_label(&template.service_labels));
            owner != Some(AnonymousOwner::Slot) || has_anonymous_data(self.state, task)
        });
        tasks
    }

    /// Returns the nodes with the anonymous volumes of the service, also the unrecorded ones.
    pub(super) fn anonymous_homes(&self, spec: &ServiceSpec) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for (volume, _) in self.state.volumes().anonymous(&spec.name, 1..=u64::MAX) {
            if volume.stack == self.stack {
                nodes.extend(volume.homes().map(|(node, _)| node));
            }
        }

        for task in self.slot_holders(spec) {
            if has_anonymous_data(self.state, task) {
                nodes.extend(task.node_id);
            }
        }
        nodes
    }

    /// Whether `COMPOSE_PROJECT_NAME` or `name` gives the project another name than its folder does.
    /// Compose drops most punctuation of a folder's name, so only letters and digits count.
    pub(super) fn has_declared_name(&self) -> bool {
        let folder = self.project.folder.rsplit('/').next().unwrap_or_default();
        let simplify =
            |name: &str| name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "");

        !folder.is_empty() && simplify(folder) != simplify(&self.project.name)
    }

    /// A template has no single source.
    pub(super) fn may_read(&self, source: &str) -> bool {
        if source.is_empty() || source.contains("{{") {
            return false;
        }

        let is_granted = self.admission.as_ref().is_none_or(|admission| admission.may_read(source));
        is_granted || (self.reads_deployed_sources && self.is_mounted(source))
    }

    pub(super) fn nodes_with(&self, source: &str, content: SourceContent) -> BTreeSet<NodeId> {
        self.contents
            .get(source)
            .into_iter()
            .flatten()
            .filter(|(_, own)| **own == content)
            .map(|(node, _)| *node)
            .collect()
    }

    pub(super) fn exists_on(&self, source: &str, node: NodeId) -> bool {
        self.content_on(source, node).is_some()
    }

    pub(super) fn content_on(&self, source: &str, node: NodeId) -> Option<SourceContent> {
        self.contents.get(source)?.get(&node).copied()
    }

    /// Whether the surveys prove that no node has it.
    pub(super) fn is_missing(&self, source: &str) -> bool {
        self.may_read(source) && self.silent.is_empty() && !self.contents.contains_key(source)
    }

    pub(super) fn has_data(&self, source: &str) -> bool {
        let is_reported = self
            .contents
            .get(source)
            .is_some_and(|nodes| nodes.values().any(|content| *content != SourceContent::Empty));
        is_reported || !self.recorded_homes(source).is_empty()
    }

    /// Prefers the copies that the stack uses. Many stacks bind a path such as `/var/log`, so the
    /// binds of others do not count.
    pub(super) fn recorded_homes(&self, source: &str) -> BTreeSet<NodeId> {
        let Some(record) = self.state.volumes().named(source) else { return BTreeSet::new() };
        if !self.may_read(source) {
            return BTreeSet::new();
        }

        let is_own =
            |copy: &VolumeCopy| copy.slots.keys().any(|service| self.key_of(service).is_some());
        let own_homes: BTreeSet<_> =
            record.homes().filter(|(_, copy)| is_own(copy)).map(|(node, _)| node).collect();
        if !own_homes.is_empty() {
            return own_homes;
        }

        // Every copy of a volume counts. A path counts only if it is pinned, and has no user.
        let is_usable = |copy: &VolumeCopy| {
            !is_bind_path(source) || (record.is_pinned && copy.slots.is_empty())
        };
        record.homes().filter(|(_, copy)| is_usable(copy)).map(|(node, _)| node).collect()
    }

    /// Two stacks from one folder must not both take the data of its project.
    pub(super) fn is_of_other_stack(&self, source: &str) -> bool {
        let record = self.state.volumes().named(source);
        let has_other_owner =
            record.is_some_and(|record| !record.stack.is_empty() && record.stack != self.stack);

        has_other_owner || self.has_other_writer(source)
    }

    pub(super) fn has_other_writer(&self, source: &str) -> bool {
        list_other_writers(self.state, self.stack, source).next().is_some()
    }

    /// Whether a deployed service of the stack mounts it.
    pub(super) fn is_mounted(&self, source: &str) -> bool {
        !self.deployed_users(source).is_empty()
    }

    pub(super) fn deployed_users(&self, source: &str) -> Vec<&'a ServiceSpec> {
        let specs = self.deployed.values().copied();
        specs
            .filter(|spec| {
                mounts_of(spec)
                    .any(|mount| source_of(mount) == source || bound_path(mount) == Some(source))
            })
            .collect()
    }

    /// Returns the node to which an earlier deployment has tied the service.
    pub(super) fn deployed_node(&self, service: &ServiceSpec) -> Option<NodeId> {
        SpecConstraints::of(self.deployed.get(&*owner_name(service))?).tied_node(self.state)
    }

    /// Returns the node that a service with a use of the host should join. Returns `None` for
    /// any other service.
    pub(super) fn deployed_host(&self, service: &ServiceSpec) -> Option<NodeId> {
        if self.host_uses.ties(service) { self.deployed_host } else { None }
    }

    /// Returns the spec of a service that was deployed with `--compose`. The operator has seen the
    /// notes about it.
    pub(super) fn project_spec(&self, name: &str) -> Option<&'a ServiceSpec> {
        self.deployed.get(name).copied().filter(|old| old.labels.contains_key(COMPOSE_LABEL))
    }

    /// Whether the file leaves the uses of the host as the deployed service has them.
    pub(super) fn keeps_host_uses(&self, service: &ServiceSpec) -> bool {
        !self.host_uses.changed.contains(&service.name)
    }

    pub(super) fn allows(&self, service: &ServiceSpec, node: NodeId) -> bool {
        self.allowed_nodes.get(&service.name).is_some_and(|nodes| nodes.contains(&node))
    }

    /// The name of a service has no dots.
    pub(super) fn is_service(&self, spec: &ServiceSpec, key: &str) -> bool {
        self.key_of(&spec.name).is_some_and(|own| own == key.replace('.', "-"))
    }

    /// Removes the prefix of the stack.
    pub(super) fn key_of<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.strip_prefix(self.stack)?.strip_prefix('_')
    }

    pub(super) fn describe_nodes(&self, nodes: &BTreeSet<NodeId>) -> String {
        let names = BTreeSet::from_iter(
            nodes.iter().take(NAMED_NODES_MAX).map(|node| self.state.hostname(*node)),
        );
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };

        format!("{noun} {}", Vec::from_iter(names).join(", "))
    }
}

fn find_deployed_host(
    state: &State,
    uses: &HostUses,
    deployed: &BTreeMap<&str, &ServiceSpec>,
) -> Option<NodeId> {
    let mut counts = BTreeMap::<NodeId, usize>::new();
    let specs = uses.tied.keys().filter_map(|owner| deployed.get(owner.as_str()));
    for node in specs.filter_map(|spec| SpecConstraints::of(spec).tied_node(state)) {
        *counts.entry(node).or_default() += 1;
    }

    counts.into_iter().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}

/// A primary chooses the node for its sidecars.
pub(super) fn owner_name(spec: &ServiceSpec) -> String {
    primary_name(&spec.labels).unwrap_or_else(|| spec.name.clone())
}

fn check_size(project: &ComposeProject, spec: &StackSpec) -> Result<(), InventoryError> {
    let mounts = || stack_mounts(spec).map(|(_, mount)| mount);
    let constraints = spec
        .services
        .iter()
        .filter_map(|service| service.spec.task_template.placement.as_ref())
        .map(|placement| placement.constraints.len());
    let counts = [
        mounts().count(),
        spec.services.len(),
        constraints.sum(),
        project.volume_keys.len(),
        project.relative_binds.len(),
    ];

    let bind_paths = project
        .relative_binds
        .values()
        .flat_map(|bind| bind.files.iter().map(|file| &file.path).chain([&bind.path]));
    let mut paths = mounts()
        .flat_map(|mount| [&mount.source, &mount.target])
        .chain(bind_paths)
        .chain(spec.services.iter().map(|service| &service.spec.name))
        .chain([&project.name, &project.folder]);
    let has_long_device = mounts().filter_map(bound_path).any(|path| path.len() > PATH_BYTES_MAX);

    if counts.into_iter().any(|count| count > ITEMS_MAX)
        || has_long_device
        || paths.any(|path| path.len() > PATH_BYTES_MAX)
    {
        return Err(InventoryError::TooLarge);
    }

    Ok(())
}
