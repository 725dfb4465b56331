//! Lists the data of all services, and decides from their labels how it is saved.
//! `needs` says which mounts get a backup.
//!
//! For example, `db` mounts the volume `data` and binds `/srv/import`. The volume is covered. The
//! bind is listed as a gap until a label includes it.

use super::{
    members::{MemberBackup, choose_members},
    needs::{BackupDemand, CoverageGap, DataSite, MountNeed, judge_image_volume},
    pauses::{BackupClaim, DataClaims, PauseTerms, SpecAuthor, agree_on_pause},
    shared_storage::choose_readers,
    uncovered::UncoveredData,
    unmounted::list_unmounted,
};
use crate::volumes::{
    anonymous::has_lasting_slot,
    global_copies::GLOBAL_SLOT,
    missing_data::find_restored_mount,
    mounts::{resolve_bound_volume, resolve_on_node},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};
use swarm_specs::{
    SpecConstraints,
    predicates::{is_desired, is_node_gone, may_run_tasks},
};
use swarm_state::{BackupSource, CopyState, DataLocation, Service, State, Task};
use swarm_types::{
    Labels, Mount, NodeId, ServiceId, SpecId, TaskId, TaskState,
    access::stack_of,
    backups::policy::{Retention, dump_label, keep_label},
    claims::{CopyCondition, DataClaim, Storage, is_bind_path},
};

/// Also exists while backups are disabled. It then says what they would cover.
#[derive(Debug, Clone, Default)]
pub struct Coverage {
    /// In the order of name and node. It has one copy of a replicated volume, and one of the
    /// storage that all nodes share.
    pub covered: Vec<CoveredData>,
    pub uncovered: Vec<UncoveredData>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoveredData {
    pub location: DataLocation,
    /// `None` also while no task runs that could execute it. The backup then has the files. A
    /// task that restarts in place keeps its dump, and the backup waits for it.
    pub dump: Option<DumpCommand>,
    /// The authors of the specs that ask for this backup. It needs the rights of one of them.
    pub authors: BTreeSet<SpecAuthor>,
    /// Equal for all data of a group, and so is `pause`.
    pub freeze_limit: Duration,
    pub pause: PauseTerms,
    /// All schedules and retentions apply. `None` stands for that of the cluster.
    pub(super) schedules: BTreeSet<Option<String>>,
    pub(super) retentions: Vec<Option<Retention>>,
    pub(super) stacks: BTreeSet<String>,
    /// Equal for all data that tasks use together, directly or through other tasks.
    pub(super) group: usize,
    pub(super) member: Option<MemberBackup>,
    pub(super) site: DataSite,
    /// Whether a running task mounts it.
    pub(super) is_mounted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpCommand {
    /// It may have an older spec than the one with the label.
    pub task: TaskId,
    pub command: String,
    pub author: SpecAuthor,
}

impl DumpCommand {
    /// Whether the task has started with this command in its labels, or is what the spec with the
    /// command would start.
    #[must_use]
    pub fn is_meant_for_task(&self, state: &State) -> bool {
        let Some(task) = state.task(self.task) else { return false };

        let own_label = state.spec(task.spec).and_then(|spec| dump_label(&spec.service_labels));
        if own_label.is_some_and(|(_, own)| own == self.command) {
            return true;
        }

        // The run of a job counts as current whatever spec it has started with.
        let is_job = task.job_iteration.is_some();
        !is_job && swarm_specs::spec_diff::has_current_spec(state, task)
    }

    pub(super) fn awaits_restart(&self, state: &State) -> bool {
        state.task(self.task).is_some_and(|task| task.status.is_restarting())
    }
}

impl Coverage {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let all_uses = find_uses(state);
        let located = BTreeSet::from_iter(
            all_uses.values().flatten().map(|used| (used.user.service.id, used.target)),
        );

        let mut uncovered = Vec::new();
        let mut wanted = Vec::new();
        for ((name, node), mut uses) in all_uses {
            // A writer names the stack and runs the dump. The task's id only makes the order the
            // same on all managers.
            uses.sort_by_key(|used| {
                (
                    used.is_reader,
                    used.user.service.id,
                    used.has_old_task(),
                    used.user.task.map(|task| task.id),
                )
            });

            let (gap, affected) = match common_demand(&uses) {
                BackupDemand::Gap(gap) => {
                    let demand = BackupDemand::Gap(gap.clone());
                    (gap, services_of(uses.iter().filter(|used| used.demand == demand)))
                }
                BackupDemand::Backup => {
                    uses.retain(|used| used.demand == BackupDemand::Backup);
                    wanted.push((name.clone(), node, uses.clone()));

                    let Some(gap) = uses.iter().find_map(|used| used.form_gap.clone()) else {
                        continue;
                    };
                    (gap, services_of(uses.iter().filter(|used| used.form_gap.is_some())))
                }
            };

            let location = locate(state, name, node, &uses);
            uncovered.push(UncoveredData { location, gap, services: affected });
        }

        let saved = BTreeSet::from_iter(wanted.iter().map(|(name, ..)| name.as_str()));
        uncovered.extend(list_unmounted(state, &located, &saved));

        // The data of one slot is frozen together, so each group agrees on one pause.
        let mut groups = Groups::default();
        let mut all_claims = Vec::new();
        for (name, node, uses) in &wanted {
            let claims = DataClaims::new(name, uses.iter().map(|used| used.claim(state)).collect());
            let joining = uses.iter().filter(|used| claims.joins_task(&used.claim(state)));
            groups.add(joining.map(|used| {
                (used.user.owner(state).current.spec.name.as_str(), used.user.slot, *node)
            }));
            all_claims.push(claims);
        }

        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (index, claims) in all_claims.iter().enumerate() {
            members.entry(groups.root(index)).or_default().push(claims);
        }
        let pauses = BTreeMap::from_iter(
            members.iter().map(|(group, claims)| (*group, agree_on_pause(claims))),
        );

        let mut covered = Vec::new();
        for (index, (name, node, uses)) in wanted.iter().enumerate() {
            let claims = &all_claims[index];
            let group = groups.root(index);
            let (pause, freeze_limit) = pauses[&group].clone();

            // The stack that owns a source starts its backups, so it must be one of those that
            // decide.
            let deciding = Vec::from_iter(
                uses.iter().filter(|used| claims.heeds(&used.claim(state))).cloned(),
            );
            let stack = owning_stack(state, name, &deciding);
            let retentions = list_retentions(uses, &stack);

            // A dump replaces the files in the backup of every stack that writes them.
            let dump = uses
                .iter()
                .filter(|used| claims.speaks_for_all_writers(&used.claim(state)))
                .filter_map(|used| used.dump(state))
                .min_by_key(|dump| dump.awaits_restart(state));

            covered.push(CoveredData {
                location: DataLocation { stack, ..locate(state, name.clone(), *node, uses) },
                dump,
                authors: claims.authors(),
                freeze_limit,
                schedules: claims.schedules(&pause),
                pause,
                retentions,
                stacks: deciding.iter().map(|used| used.user.stack().to_owned()).collect(),
                group,
                member: None,
                site: common_site(uses),
                is_mounted: uses.iter().filter_map(|used| used.user.task).any(is_running),
            });
        }

        Self { covered: choose_members(state, choose_readers(state, covered)), uncovered }
    }

    /// Returns `None` for the state, the images and a retired source. The data of a replicated
    /// volume may be at another member than the source, until the leader's next pass.
    #[must_use]
    pub fn data_of(&self, source: &BackupSource) -> Option<&CoveredData> {
        if source.is_retired {
            return None;
        }

        let own = source.location()?;
        let position = self.covered.binary_search_by_key(&(&own.name, own.node), |data| {
            (&data.location.name, data.location.node)
        });
        let data = match position {
            Ok(index) => &self.covered[index],
            Err(_) => self.covered.iter().find(|data| {
                let mut others = data.member.iter().flat_map(|member| &member.other_replicas);
                others.any(|(name, node)| *name == own.name && *node == own.node)
            })?,
        };

        data.stacks.contains(&own.stack).then_some(data)
    }
}

/// A slot that has data on a node.
#[derive(Clone, Copy)]
struct DataUser<'a> {
    service: &'a Service,
    slot: u64,
    node: NodeId,
    /// `None` if only a record lists the slot.
    task: Option<&'a Task>,
}

#[derive(Clone)]
struct DataUse<'a> {
    user: DataUser<'a>,
    target: &'a str,
    is_reader: bool,
    form_gap: Option<CoverageGap>,
    demand: BackupDemand,
    site: DataSite,
}

type UsesByCopy<'a> = BTreeMap<(String, NodeId), Vec<DataUse<'a>>>;

/// A copy exists if its record says so. Some have no record, such as those of global services.
/// Those exist once a task has run.
fn find_uses(state: &State) -> UsesByCopy<'_> {
    let mut uses = find_recorded_uses(state);
    add_global_uses(state, &mut uses);
    add_task_uses(state, &mut uses);
    add_idle_uses(state, &mut uses);

    // A kept copy gets no backup, unless a task still runs on it. For example, the task of a
    // slot whose label calls the mount shared does not follow a move.
    uses.retain(|(name, node), of_copy| {
        let recorded = state.volumes().named(name).and_then(|volume| volume.state_on(*node));
        let is_mounted = of_copy.iter().filter_map(|used| used.user.task).any(is_running);
        recorded != Some(CopyState::Kept) || (is_mounted && !is_node_gone(state, *node))
    });
    uses
}

fn find_recorded_uses(state: &State) -> UsesByCopy<'_> {
    let mut uses = BTreeMap::new();
    for volume in state.volumes().iter() {
        for (node, copy) in
            volume.current_copies().filter(|(_, copy)| copy.state == CopyState::InUse)
        {
            // A slot that has left its data behind still counts as a user.
            let mut slots = copy.slots.clone();
            if let Some(left) = &copy.left_by {
                slots.entry(left.service.clone()).or_default().extend(left.slot);
            }

            // A volume with files and without users is listed too, as a gap.
            let listed = listed_uses(state, &volume.name, node, &slots);
            let has_files = !matches!(copy.condition, CopyCondition::Empty | CopyCondition::Lost);
            if !listed.is_empty() || (has_files && !is_bind_path(&volume.name)) {
                uses.insert((volume.name.clone(), node), listed);
            }
        }
    }

    uses
}

/// Keeps the data of a global service covered while its task restarts or its node is absent.
fn add_global_uses<'a>(state: &'a State, uses: &mut UsesByCopy<'a>) {
    let sources = state.backups().sources().filter(|source| !source.is_retired);
    for DataLocation { name, node, slots, .. } in sources.filter_map(|source| source.location()) {
        let is_absent = state.node(*node).is_some_and(|node| !may_run_tasks(Some(node)));
        for listed in listed_uses(state, name, *node, slots) {
            let is_own =
                |task: &Task| task.service_id == Some(listed.user.service.id) && is_desired(task);
            let is_global = listed.user.owner(state).current.spec.mode.is_global();
            if is_global && (is_absent || state.tasks_of_node(*node).any(|task| is_own(task))) {
                uses.entry((name.clone(), *node)).or_default().push(listed);
            }
        }
    }
}

fn add_task_uses<'a>(state: &'a State, uses: &mut UsesByCopy<'a>) {
    let has_run = |task: &Task| {
        task.status.state == TaskState::Running
            || (task.status.state == TaskState::Complete && task.slot == GLOBAL_SLOT)
    };

    for task in state.tasks().filter(|task| has_run(task) && is_desired(task)) {
        let Some(service) = task.service_id.and_then(|id| state.service(id)) else { continue };
        let Some(node) = task.node_id else { continue };
        let user = DataUser { service, slot: task.slot, node, task: Some(task) };
        let mut own = user.uses(state, task.spec);

        // A `VOLUME` of the image appears in no spec.
        let prefix = format!("{}:", service.current.spec.name);
        let is_lasting = has_lasting_slot(state, task);
        if is_lasting
            && crate::volumes::mounts::has_anonymous_data(state, task)
            && own.iter().all(|(name, _)| !name.starts_with(&prefix))
        {
            let demand = BackupDemand::Gap(judge_image_volume(&service.current.spec));
            let of_image = DataUse {
                user,
                target: "",
                is_reader: false,
                form_gap: None,
                demand,
                site: DataSite::Disk,
            };
            own.push((format!("{prefix}VOLUME"), of_image));
        }

        // No later task needs the anonymous volume of a job or a canary.
        if !is_lasting {
            own.retain(|(_, used)| used.demand != BackupDemand::Gap(CoverageGap::Anonymous));
        }

        for (name, used) in own {
            uses.entry((name, node)).or_default().push(used);
        }
    }
}

/// A read-only bind and shared data have no record. A service that runs no task now, such as a job,
/// still needs them for its next one.
fn add_idle_uses<'a>(state: &'a State, uses: &mut UsesByCopy<'a>) {
    for service in state.services() {
        let unrecorded = Vec::from_iter(
            DataClaim::of_spec(&service.current.spec)
                .filter(|claim| exists_without_record(state, service, *claim)),
        );
        if unrecorded.is_empty() || state.tasks_of_service(service.id).any(|task| is_running(task))
        {
            continue;
        }

        for claim in unrecorded {
            for user in find_idle_users(state, service, claim) {
                if let Some((name, used)) = user.classify(state, claim.mount) {
                    uses.entry((name, user.node)).or_default().push(used);
                }
            }
        }
    }
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::Running && is_desired(task)
}

fn exists_without_record(state: &State, service: &Service, claim: DataClaim<'_>) -> bool {
    if !claim.has_home() {
        return claim.storage != Storage::Anonymous;
    }

    // A writable bind gets its record from its first task. The `./archive` of a monthly job has its
    // files before that, on the node of its project.
    let is_tied = SpecConstraints::of(&service.current.spec).tied_node(state).is_some();
    if claim.storage != Storage::Bind || !is_tied {
        return false;
    }

    // A restore also creates a record, which lists no slot until that first task.
    match state.volumes().named(claim.source()) {
        Some(volume) => volume.homes().all(|(_, copy)| copy.slots.is_empty()),
        None => true,
    }
}

/// Finds the nodes that have the files of a mount without a record.
fn find_idle_users<'a>(
    state: &'a State,
    service: &'a Service,
    claim: DataClaim<'a>,
) -> Vec<DataUser<'a>> {
    let owner =
        &state.primary_of(&service.current.spec).map_or(service, |primary| primary).current.spec;
    let only_slot = if owner.mode.is_global() { GLOBAL_SLOT } else { 1 };
    let user_on = |node, slot| DataUser { service, slot, node, task: None };

    // The last task that has started with the mount shows where it is, unless a restore has since
    // taken it to another node.
    let started =
        state.tasks_of_service(service.id).filter(|task| has_mounted(state, task, claim.mount));
    if let Some(last) = started.max_by_key(|task| (task.created_at, task.id))
        && let Some(node) = last.node_id
        && !is_node_gone(state, node)
        && find_restored_mount(state, last).is_none_or(|(home, _)| home == node)
    {
        return vec![user_on(node, last.slot)];
    }

    // The node is lost, or the service is scaled to 0. A restore needs the source.
    let mut users = Vec::new();
    for (source, location) in state.backups().sources_of(claim.source()) {
        if !source.is_retired
            && let Some(slots) = location.slots.get(&owner.name)
        {
            let implied = slots.is_empty().then_some(only_slot);
            let numbers = slots.iter().copied().chain(implied);
            users.extend(numbers.map(|slot| user_on(location.node, slot)));
        }
    }

    // No task has run yet. `--compose` has found the path on the node, unless a task creates it.
    let is_created = claim.mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint);
    if users.is_empty() && claim.storage == Storage::Bind && !is_created {
        let tied_node = SpecConstraints::of(owner).tied_node(state);
        users.extend(tied_node.map(|node| user_on(node, only_slot)));
    }
    users
}

fn has_mounted(state: &State, task: &Task, mount: &Mount) -> bool {
    let has_started = task.running_since.is_some() || task.status.state == TaskState::Complete;
    let container = state.spec(task.spec).and_then(|spec| spec.template.container_spec.as_ref());
    has_started && container.is_some_and(|container| container.mounts.contains(mount))
}

fn listed_uses<'a>(
    state: &'a State,
    name: &str,
    node: NodeId,
    slots: &BTreeMap<String, BTreeSet<u64>>,
) -> Vec<DataUse<'a>> {
    let mut uses = Vec::new();
    for (owner, numbers) in slots {
        let Some(owner) = state.service_named(owner) else { continue };

        // A global service and a job are listed without slots.
        let only_slot = if owner.current.spec.mode.is_global() { GLOBAL_SLOT } else { 1 };
        let implied = numbers.is_empty().then_some(only_slot);

        for service in state.sidecars_of(&owner.current.spec).chain([owner]) {
            for slot in numbers.iter().copied().chain(implied) {
                let user = DataUser { service, slot, node, task: None };
                let all =
                    service.active_specs().flat_map(|stored| user.uses(state, stored.template));
                uses.extend(all.filter(|(own, _)| own == name).map(|(_, used)| used));
            }
        }
    }

    uses
}

impl<'a> DataUser<'a> {
    fn uses(self, state: &'a State, template: SpecId) -> Vec<(String, DataUse<'a>)> {
        let Some(spec) = state.spec(template) else { return Vec::new() };
        crate::volumes::anonymous::task_mounts(state, spec, self.slot, Some(self.node))
            .filter_map(|mount| self.classify(state, mount))
            .collect()
    }

    /// Returns the name of the mount's data and its use, if the mount holds data.
    fn classify(self, state: &State, mount: &'a Mount) -> Option<(String, DataUse<'a>)> {
        let source = DataClaim { storage: Storage::Bind, mount }.source();
        let service = &self.service.current.spec.name;
        let identity = (Some(self.service.id), service.as_str());
        let name = resolve_on_node(state, source, identity, self.slot, Some(self.node));

        let copy =
            name.as_ref().and_then(|name| state.volumes().named(name)?.copies.get(&self.node));
        let bound_volume = resolve_bound_volume(state, self.service, mount, self.slot, self.node);
        let need = MountNeed {
            mount,
            labels: self.labels(),
            has_name: name.is_some(),
            is_exempt: copy.is_some_and(|copy| copy.condition == CopyCondition::Exempt),
            is_special_file: copy.is_some_and(|copy| copy.is_special_file),
            is_bound_volume: bound_volume.is_some(),
        };
        let demand = need.judge()?;

        let name = if source.is_empty() {
            format!("{service}:{}", mount.target)
        } else {
            name.unwrap_or_else(|| source.to_owned())
        };
        let used = DataUse {
            user: self,
            target: &mount.target,
            is_reader: mount.read_only,
            form_gap: need.find_form_gap(),
            demand,
            site: need.find_site(),
        };
        Some((name, used))
    }

    fn owner(self, state: &'a State) -> &'a Service {
        state.primary_of(&self.service.current.spec).map_or(self.service, |primary| primary)
    }

    fn labels(self) -> &'a Labels {
        &self.service.current.spec.labels
    }

    fn stack(self) -> &'a str {
        stack_of(self.labels()).unwrap_or_default()
    }
}

impl<'a> DataUse<'a> {
    /// A reader must not decide what the backup of a writer's data contains.
    fn dump(&self, state: &State) -> Option<DumpCommand> {
        let (target, command) = dump_label(self.user.labels())?;
        if self.is_reader || target != Path::new(self.target) {
            return None;
        }
        let task = self.user.task.filter(|task| task.status.state == TaskState::Running)?;

        let dump = DumpCommand {
            task: task.id,
            command: command.to_owned(),
            author: SpecAuthor::of(state, &self.user.service.current),
        };

        // `stack reset` makes a deployer's label the admin's, and leaves no grants by which to
        // judge an old task.
        let is_restricted = state.access().restriction(self.user.labels()).is_some();
        if is_restricted || dump.is_meant_for_task(state) { Some(dump) } else { None }
    }

    fn claim(&self, state: &State) -> BackupClaim<'a> {
        let author = SpecAuthor::of(state, &self.user.service.current);
        BackupClaim {
            author,
            stack: self.user.stack(),
            labels: self.user.labels(),
            is_reader: self.is_reader,
        }
    }

    /// Whether the task runs another template than the current one of its service.
    fn has_old_task(&self) -> bool {
        self.user.task.is_some_and(|task| task.spec != self.user.service.current.template)
    }
}

fn services_of<'a>(uses: impl Iterator<Item = &'a DataUse<'a>>) -> BTreeSet<ServiceId> {
    uses.map(|used| used.user.service.id).collect()
}

/// One user that wants a backup suffices. A reader does not overrule the labels of all writers.
fn common_demand(uses: &[DataUse<'_>]) -> BackupDemand {
    let Some(of_all) = uses.iter().map(|used| &used.demand).min() else {
        return BackupDemand::Gap(CoverageGap::Unused);
    };
    let of_writers = uses.iter().filter(|used| !used.is_reader).map(|used| &used.demand).min();

    match of_writers {
        // The data has no writer, or one that binds it without a label. The readers then count.
        None
        | Some(BackupDemand::Gap(CoverageGap::Bind | CoverageGap::External | CoverageGap::Host)) => {
            of_all.clone()
        }
        // `app` excludes its cache, which `web` reads without a label.
        Some(demand) => demand.clone(),
    }
}

fn common_site(uses: &[DataUse<'_>]) -> DataSite {
    uses.iter().map(|used| &used.site).max().cloned().unwrap_or(DataSite::Disk)
}

/// A label speaks for its stack, so a stack without one adds `None`. A reader outside the stack
/// `owner` must not spend its share.
fn list_retentions(uses: &[DataUse<'_>], owner: &str) -> Vec<Option<Retention>> {
    let users = Vec::from_iter(
        uses.iter()
            .filter(|data| !data.is_reader || data.user.stack() == owner)
            .map(|data| data.user),
    );

    let labelled = BTreeSet::from_iter(
        users.iter().filter(|user| keep_label(user.labels()).is_some()).map(|user| user.stack()),
    );

    let mut retentions = Vec::new();
    for user in &users {
        let own = keep_label(user.labels());
        let is_deciding = own.is_some() || !labelled.contains(user.stack());
        if is_deciding && !retentions.contains(&own) {
            retentions.push(own);
        }
    }

    // Two copies share a backup only if their lists are equal.
    retentions.sort_by_cached_key(|own| own.map(String::from));
    retentions
}

fn locate(state: &State, name: String, node: NodeId, uses: &[DataUse<'_>]) -> DataLocation {
    let volume = state.volumes().named(&name);
    let stack = owning_stack(state, &name, uses);

    let mut slots = BTreeMap::<_, BTreeSet<_>>::new();
    for DataUse { user, .. } in uses {
        let spec = &user.owner(state).current.spec;
        let lasts = user.slot != GLOBAL_SLOT
            && !spec.mode.is_job()
            && user.task.is_none_or(|task| !task.is_canary());
        slots.entry(spec.name.clone()).or_default().extend(lasts.then_some(user.slot));
    }

    let hostname = match volume.and_then(|volume| volume.copies.get(&node)) {
        Some(copy) if state.node(node).is_none() => copy.hostname.clone(),
        _ => state.hostname(node),
    };
    let is_external = common_site(uses) != DataSite::Disk;
    DataLocation { name, stack, node, hostname, slots, is_external }
}

/// Prefers the stack in the record of the data to that of its first use.
fn owning_stack(state: &State, name: &str, uses: &[DataUse<'_>]) -> String {
    let recorded = state.volumes().named(name).map_or("", |volume| volume.stack.as_str());
    let owner = uses.iter().find(|used| used.user.stack() == recorded).or(uses.first());
    owner.map_or(recorded, |used| used.user.stack()).to_owned()
}

/// A union-find over the covered data.
#[derive(Default)]
struct Groups<'a> {
    parents: Vec<usize>,
    first_of_slot: BTreeMap<(&'a str, u64, NodeId), usize>,
}

impl<'a> Groups<'a> {
    fn add(&mut self, slots: impl Iterator<Item = (&'a str, u64, NodeId)>) {
        let index = self.parents.len();
        self.parents.push(index);

        for slot in slots {
            let first = *self.first_of_slot.entry(slot).or_insert(index);
            let own = self.root(index);
            let other = self.root(first);
            self.parents[own.max(other)] = own.min(other);
        }
    }

    fn root(&self, mut index: usize) -> usize {
        while self.parents[index] != index {
            index = self.parents[index];
        }
        index
    }
}
