//! Chooses the source of each mount whose name depends on the folder or the name of the project.
//!
//! Example: Compose ran the project `blog` with the volume `db`, so the data is in `blog_db`. The
//! stack `site` would mount an empty `site_db`. It gets `blog_db` instead.

use super::{
    ProjectPlan,
    files::{config_name, replace_with_configs},
    inventory::Inventory,
    mounts::{creates_source, mounts_mut, mounts_of, object_name, source_of, stack_mounts},
};
use std::{collections::BTreeSet, path::Path};
use swarm_state::{Volume, VolumeCopy};
use swarm_types::{
    Mount, MountType, NodeId, STACK_LABEL, ServiceSpec, VolumeOptions,
    claims::{DISPOSABLE_LABEL, declared_targets, is_bind_path},
    deploy::{ComposeMount, ProjectFile, RelativeBind, StackSpec},
    volumes::is_generated_name,
};

/// The mounts of the file that have one source.
struct FileSource<'a> {
    inventory: &'a Inventory<'a>,
    file: &'a StackSpec,
    name: &'a str,
    uses: Vec<(&'a ServiceSpec, &'a Mount)>,
}

/// What a relative bind becomes.
enum BindSource {
    /// The client's files travel to the nodes, as read-only configs.
    Configs,
    /// The tasks mount this path of a node, or the volume of this name.
    Mounted(String),
}

/// A volume with a generated name, and the path at which a container has mounted it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct AnonymousVolume<'a> {
    target: &'a str,
    source: &'a str,
}

pub(super) fn choose_sources(
    inventory: &Inventory<'_>,
    spec: &mut StackSpec,
    plan: &mut ProjectPlan,
) {
    let Inventory { stack, project, .. } = *inventory;
    let file = spec.clone();

    for key in &project.volume_keys {
        let name = format!("{stack}_{key}");
        let Some(source) = FileSource::find(inventory, &file, &name) else { continue };
        match source.choose_volume(key, &mut plan.notes) {
            Ok(chosen) => replace_source(stack, spec, &name, &chosen),
            Err(error) => plan.errors.push(format!("volume {key}: {error}")),
        }
    }

    let mut volume_paths = Vec::new();
    for (name, bind) in &project.relative_binds {
        let Some(source) = FileSource::find(inventory, &file, name) else { continue };
        match source.replace_bind(bind, spec, &mut volume_paths) {
            Ok(Some(note)) => plan.notes.push(format!("bind {}: {note}", bind.path)),
            Ok(None) => {}
            Err(error) => plan.errors.push(format!("bind {}: {error}", bind.path)),
        }
    }

    for service in &mut spec.services {
        keep_anonymous_volumes(inventory, &mut service.spec, plan);
    }
}

impl<'a> FileSource<'a> {
    fn find(inventory: &'a Inventory<'a>, file: &'a StackSpec, name: &'a str) -> Option<Self> {
        let uses = Vec::from_iter(stack_mounts(file).filter(|(_, mount)| mount.source == name));
        (!uses.is_empty()).then_some(Self { inventory, file, name, uses })
    }

    fn choose_volume(&self, key: &str, notes: &mut Vec<String>) -> Result<String, String> {
        let inventory = self.inventory;
        let suffix = format!("_{key}");
        let of_compose = format!("{}{suffix}", inventory.project.name);
        // Compose may have run the file under another project name, as in `other_db`.
        let is_similar = |name: &str| {
            let has_key = !is_bind_path(name) && name.ends_with(&suffix);
            let is_of_this_stack = inventory.key_of(name).is_some();
            name == of_compose || (has_key && !is_of_this_stack)
        };

        let mut existing = self.find_existing(&of_compose, &is_similar);
        if inventory.has_data(self.name) {
            existing.insert(self.name);
        }

        let is_deployed = inventory.is_mounted(self.name);
        let chosen = if is_deployed {
            // The stack already runs with its own volume.
            self.name
        } else if let Some(deployed) = self.find_deployed(&is_similar) {
            // An earlier deployment has taken the volume of Compose.
            deployed
        } else if let Some(only) = self.choose_existing(&existing, &is_similar)? {
            // The stack mounts no candidate yet, and exactly one has data.
            only
        } else {
            self.choose_new_volume(key)?
        };

        let has_project_name = !inventory.project.name.is_empty();
        if chosen != self.name {
            notes.push(format!("volume {key}: uses the existing volume {chosen}"));
        } else if !is_deployed && has_project_name && !inventory.may_read(&of_compose) {
            notes.push(format!(
                "volume {key}: no node was searched for Compose's volume {of_compose}; if it \
                 exists, an admin first runs `swarm stack grant {} --volume {of_compose}`",
                inventory.stack
            ));
        }

        let leaves_compose_data =
            !is_deployed && chosen != of_compose && inventory.has_data(&of_compose);
        if leaves_compose_data && inventory.is_of_other_stack(&of_compose) {
            notes.push(format!(
                "volume {key}: does not use {of_compose}, which another stack has taken; \
                 `name` selects that one"
            ));
        }

        for name in existing.iter().filter(|name| **name != chosen) {
            notes.push(format!(
                "volume {key}: stays {chosen}, although {name} has data too; \
                 `name` selects that one"
            ));
        }

        Ok(chosen.to_owned())
    }

    /// Without its containers, nothing tells whether a project with another name came from this
    /// file. So the operator decides.
    fn choose_new_volume(&self, key: &str) -> Result<&'a str, String> {
        for (name, unused_key) in &self.inventory.unused_volumes {
            if unused_key.as_str() != key {
                continue;
            }

            let project = name.strip_suffix(key).and_then(|prefix| prefix.strip_suffix('_'));
            if let Some(project) = project
                && self.has_unclaimed_data(name)
            {
                return Err(format!(
                    "the Compose project {project} has left data in {project}_{key}; use it with \
                     COMPOSE_PROJECT_NAME={project}, or start empty with `name: {}` in the file",
                    self.name
                ));
            }
        }

        Ok(self.name)
    }

    /// Returns the note for the plan. `volume_paths` are the earlier sources that have become
    /// volumes.
    fn replace_bind(
        &self,
        bind: &RelativeBind,
        spec: &mut StackSpec,
        volume_paths: &mut Vec<&'a str>,
    ) -> Result<Option<String>, String> {
        let chosen = match self.choose_bind(bind)? {
            BindSource::Configs => return self.send_as_configs(bind, spec).map(Some),
            BindSource::Mounted(chosen) => chosen,
        };
        replace_source(self.inventory.stack, spec, self.name, &chosen);

        if is_bind_path(&chosen) {
            if chosen == self.name {
                return Ok(None);
            }
            let note = format!("uses the existing path {chosen}, and not the files of this folder");
            return Ok(Some(note));
        }

        // `./data` has become a volume, and this bind is `./data/uploads`.
        if let Some(parent) =
            volume_paths.iter().find(|parent| Path::new(self.name).starts_with(parent))
        {
            let parent = &self.inventory.project.relative_binds[*parent].path;
            return Err(format!(
                "lies inside {parent}, and two volumes share no files; deploy from a folder on a \
                 node, or use absolute paths"
            ));
        }
        volume_paths.push(self.name);

        Ok(Some(format!(
            "becomes the volume {chosen}{}",
            if is_filled(bind) { ", which exists, without the files of this folder" } else { "" }
        )))
    }

    /// Returns the note for the plan.
    fn send_as_configs(&self, bind: &RelativeBind, spec: &mut StackSpec) -> Result<String, String> {
        let result = match self.find_obstacle(bind) {
            Some(obstacle) => Err(obstacle),
            None => replace_with_configs(self.inventory.stack, spec, self.name, bind),
        };
        if let Err(reason) = result {
            return Err(format!(
                "cannot travel to the nodes, because {reason}; deploy from a folder on a node, \
                 or put the files into the image or into a volume (`swarm volume import`)"
            ));
        }

        let count = bind.files.iter().filter(|file| file.data.is_some()).count();
        let plural = if count == 1 { "" } else { "s" };
        let warning = if self.is_written() { "; the tasks cannot write there" } else { "" };
        Ok(format!("travels read-only as {count} config{plural}{warning}"))
    }

    /// The first case that applies decides.
    fn choose_bind(&self, bind: &RelativeBind) -> Result<BindSource, String> {
        let inventory = self.inventory;
        let folder_node = self.find_folder_node();
        let can_travel = is_filled(bind) && self.find_obstacle(bind).is_none();

        // The client has the newest version of what no task writes, such as `./nginx.conf:ro`.
        if !self.is_written() && is_filled(bind) {
            match folder_node {
                // Deployed from a laptop: no usable node has the folder.
                None if can_travel => return Ok(BindSource::Configs),
                // The files were configs before, and stay configs.
                Some(_) if can_travel && self.has_travelled(bind) => {
                    return Ok(BindSource::Configs);
                }
                // A task needs the files on another node than that of the folder.
                Some(node) if can_travel && self.has_user_outside(node) => {
                    return Ok(BindSource::Configs);
                }
                // The tasks read the folder itself, as in Compose.
                Some(_) => return Ok(BindSource::Mounted(self.name.to_owned())),
                // The files cannot travel, but a node may have an earlier copy.
                None => {}
            }
        }

        // For `./data`, the path `/srv/old/data` may be the same bind in another project folder.
        let tail = Path::new(bind.path.trim_start_matches("./").trim_start_matches("../"));
        let is_similar = |name: &str| {
            let path = Path::new(name);
            let has_tail = tail.file_name().is_none() || path.ends_with(tail);
            let is_in_other_folder =
                is_bind_path(name) && !path.starts_with(&inventory.project.folder);
            name == self.name || (has_tail && is_in_other_folder)
        };

        // The stack already mounts a path, and keeps it.
        let deployed_path = if inventory.is_mounted(self.name) {
            Some(self.name)
        } else {
            self.find_deployed(&is_similar)
        };
        if let Some(path) = deployed_path {
            // The operator may have moved the folder. A path that no node has stays only if a
            // record shows data there, and the client's folder has no files.
            let is_current =
                !inventory.is_missing(path) || (!is_filled(bind) && inventory.has_data(path));
            if is_current {
                return Ok(BindSource::Mounted(path.to_owned()));
            }
        }

        // An earlier deployment has turned the bind into a volume.
        let volume = object_name(inventory.stack, &bind.path);
        if inventory.has_data(&volume) || inventory.is_mounted(&volume) {
            return Ok(BindSource::Mounted(volume));
        }

        // An earlier deployment has sent the files, although the bind lacks `:ro`.
        if folder_node.is_none() && can_travel && self.has_travelled(bind) {
            return Ok(BindSource::Configs);
        }

        // A node has data at this path, or at the path that Compose has mounted. A bind such as `.`
        // has no name by which to recognize a record.
        let existing = self.find_existing(self.name, &is_similar);
        let is_recorded_before = |name: &str| tail.file_name().is_some() && is_similar(name);
        if let Some(path) = self.choose_existing(&existing, &is_recorded_before)? {
            return Ok(BindSource::Mounted(path.to_owned()));
        }

        // The stack has no data for this bind yet.
        match folder_node {
            // A second stack is deployed from the same folder.
            Some(_) if self.is_written() && inventory.has_other_writer(self.name) => Err(format!(
                "another stack writes {}; use another folder, add `:ro`, or share it by its \
                 absolute path",
                self.name
            )),
            // Deployed on a node: the bind stays as in Compose.
            Some(_) => Ok(BindSource::Mounted(self.name.to_owned())),
            // Only the client has the files. `send_as_configs` refuses those that cannot travel.
            None if is_filled(bind) => Ok(BindSource::Configs),
            // An empty volume would take the place of the deployed files.
            None if self.has_travelled(bind) => {
                Err("this folder lacks the files that the last deployment has sent".to_owned())
            }
            // An empty or missing `./data` on a laptop, which Compose would create.
            None if self.uses.iter().any(|(_, mount)| creates_source(mount)) => {
                Ok(BindSource::Mounted(volume))
            }
            None => Err("is missing or empty, and `create_host_path` is false".to_owned()),
        }
    }

    /// Returns the node with the client's folder, if all users may bind the path there.
    fn find_folder_node(&self) -> Option<NodeId> {
        let inventory = self.inventory;
        let node = inventory.project_node?;

        let is_usable = inventory.may_read(self.name)
            && self.uses.iter().all(|(spec, _)| inventory.allows(spec, node));
        is_usable.then_some(node)
    }

    /// Whether a user is global, or is tied to another node.
    fn has_user_outside(&self, node: NodeId) -> bool {
        self.uses.iter().any(|(spec, _)| {
            spec.mode.is_global()
                || self.inventory.deployed_node(spec).is_some_and(|tied_to| tied_to != node)
        })
    }

    fn is_written(&self) -> bool {
        self.uses.iter().any(|(_, mount)| !mount.read_only)
    }

    /// Says why the files cannot travel as configs.
    fn find_obstacle(&self, bind: &RelativeBind) -> Option<String> {
        if let Some(obstacle) = &bind.obstacle {
            return Some(obstacle.clone());
        }

        // The operator has run `touch acme.json`, and a config would be read-only.
        let is_empty_file = bind.files.iter().any(|file| {
            file.path.is_empty() && file.data.as_ref().is_some_and(|data| data.is_empty())
        });
        if is_empty_file && self.is_written() {
            return Some("it is an empty file that a task would fill".to_owned());
        }

        None
    }

    /// Whether a deployed service has a config from this bind.
    fn has_travelled(&self, bind: &RelativeBind) -> bool {
        self.uses.iter().any(|(spec, mount)| {
            let deployed = self
                .inventory
                .deployed
                .get(&*spec.name)
                .and_then(|spec| spec.task_template.container_spec.as_ref());
            let Some(container) = deployed else { return false };

            container.configs.iter().any(|config| {
                let path_in_bind = config.file.as_ref().and_then(|file| {
                    Path::new(&file.name).strip_prefix(&mount.target).ok()?.to_str()
                });
                let Some(path) = path_in_bind else { return false };

                let file = ProjectFile { path: path.to_owned(), ..ProjectFile::default() };
                config.config_name == config_name(self.inventory.stack, bind, &file)
            })
        })
    }

    /// Whether no other mount of the file names it.
    fn is_free(&self, name: &str) -> bool {
        name == self.name || stack_mounts(self.file).all(|(_, mount)| source_of(mount) != name)
    }

    /// Whether it has data that neither another mount of the file nor another stack uses.
    fn has_unclaimed_data(&self, name: &str) -> bool {
        let inventory = self.inventory;
        inventory.has_data(name) && self.is_free(name) && !inventory.is_of_other_stack(name)
    }

    /// Returns what a user, or a service that the file has renamed, mounts now at the same target.
    fn find_deployed(&self, is_similar: &dyn Fn(&str) -> bool) -> Option<&'a str> {
        self.inventory.deployed.values().find_map(|old| {
            // A rename shows as one service that has left the file, and another that is new.
            let has_left_file = !self.inventory.allowed_nodes.contains_key(&old.name);
            let is_successor = |spec: &ServiceSpec| {
                let is_new = !self.inventory.deployed.contains_key(&*spec.name);
                spec.name == old.name || (has_left_file && is_new)
            };
            let is_target_kept = |target: &str| {
                self.uses.iter().any(|(spec, mount)| mount.target == target && is_successor(spec))
            };

            mounts_of(old)
                .filter(|mount| is_similar(source_of(mount)) && is_target_kept(&mount.target))
                .map(source_of)
                .find(|name| self.is_free(name))
        })
    }

    /// Returns those with data of `expected`, and of what Compose's containers mount at the same
    /// target.
    fn find_existing<'n>(
        &'n self,
        expected: &'n str,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> BTreeSet<&'n str> {
        let of_compose = self
            .inventory
            .compose_mounts
            .iter()
            .filter(|(_, old)| is_similar(&old.source) && self.replaces_mount(old))
            .map(|(_, old)| old.source.as_str());

        of_compose.chain([expected]).filter(|name| self.has_unclaimed_data(name)).collect()
    }

    /// Whether a use has the service and the target of this mount of Compose.
    fn replaces_mount(&self, old: &ComposeMount) -> bool {
        self.uses.iter().any(|(spec, mount)| {
            self.inventory.is_service(spec, &old.service)
                && Path::new(&mount.target) == Path::new(&old.target)
        })
    }

    /// Refuses to guess between two sources, and to ignore a record that `stack rm` has left.
    fn choose_existing<'n>(
        &self,
        existing: &BTreeSet<&'n str>,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> Result<Option<&'n str>, String> {
        let inventory = self.inventory;
        let cure = if is_bind_path(self.name) { "an absolute path" } else { "`name`" };

        match Vec::from_iter(existing)[..] {
            [only] => return Ok(Some(*only)),
            [one, other, ..] => {
                return Err(format!(
                    "both {one} and {other} have data; choose one in the file with {cure}"
                ));
            }
            [] => {}
        }

        // No candidate has data, but a record may show that a user had some under another name.
        let has_user = |copy: &VolumeCopy| {
            self.uses.iter().any(|(spec, _)| copy.slots.contains_key(&spec.name))
        };
        let mut records = inventory
            .state
            .volumes()
            .iter()
            .filter(|record| record.stack == inventory.stack && is_similar(&record.name));
        let left_behind = records.find(|record| {
            record.homes().any(|(_, copy)| has_user(copy)) && self.is_free(&record.name)
        });

        match left_behind {
            Some(record) => Err(format!(
                "its service has data in {name}; use it with {cure} in the file, or give it up \
                 with `swarm volume forget {name}`",
                name = record.name
            )),
            None => Ok(None),
        }
    }
}

/// Whether the client has files at the bind's path, also if it could not send them.
fn is_filled(bind: &RelativeBind) -> bool {
    !bind.files.is_empty() || bind.obstacle.is_some()
}

fn replace_source(stack: &str, spec: &mut StackSpec, old: &str, new: &str) {
    let mounts = spec.services.iter_mut().flat_map(|service| mounts_mut(&mut service.spec));
    for mount in mounts.filter(|mount| mount.source == old) {
        new.clone_into(&mut mount.source);

        let becomes_volume = mount.kind == MountType::Bind && !is_bind_path(new);
        if becomes_volume {
            // A writer gets the owner of the image's folder, because the operator cannot prepare a
            // new volume with `chown`.
            let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
            mount.volume_options = Some(VolumeOptions {
                labels,
                no_copy: mount.read_only,
                ..VolumeOptions::default()
            });
            mount.bind_options = None;
            mount.kind = MountType::Volume;
        }
    }
}

/// Compose passes such a volume on to the next container, so it may hold the only copy of a
/// database.
fn keep_anonymous_volumes(
    inventory: &Inventory<'_>,
    spec: &mut ServiceSpec,
    plan: &mut ProjectPlan,
) {
    let volumes = find_anonymous_volumes(inventory, spec);
    let name = &spec.name;

    if let Some(record) = find_unmounted_record(inventory, spec, &volumes) {
        plan.errors.push(format!(
            "service {name}: it has data in {}; mount that as an external volume, or give it up \
             with `swarm volume forget`",
            record.name
        ));
    }

    let has_replicas = spec.mode.is_global()
        || spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for &AnonymousVolume { target, source } in &volumes {
        // Each container has its own anonymous volume, but a spec names one for all its tasks.
        let had_replicas =
            volumes.iter().any(|other| other.target == target && other.source != source);
        if has_replicas || had_replicas {
            plan.errors.push(format!(
                "service {name}: the anonymous volume {source} has data for {target}, and the \
                 service has several containers; mount a named volume there, or list the path in \
                 the label {DISPOSABLE_LABEL}"
            ));
            return;
        }

        container.mounts.retain(|mount| Path::new(&mount.target) != Path::new(target));
        container.mounts.push(Mount {
            kind: MountType::Volume,
            source: source.to_owned(),
            target: target.to_owned(),
            ..Mount::default()
        });
        plan.notes
            .push(format!("service {name}: {target} uses the existing anonymous volume {source}"));
    }
}

/// Returns the anonymous volumes that the service must keep.
fn find_anonymous_volumes<'a>(
    inventory: &Inventory<'a>,
    spec: &ServiceSpec,
) -> BTreeSet<AnonymousVolume<'a>> {
    let mut volumes = BTreeSet::new();
    if let Some(&deployed) = inventory.deployed.get(&*spec.name) {
        // The first deployment has written their names into the spec.
        for mount in mounts_of(deployed) {
            volumes.insert(AnonymousVolume { target: &mount.target, source: &mount.source });
        }
    } else {
        // A new service takes them from its containers of Compose.
        for &(_, mount) in &inventory.compose_mounts {
            if inventory.is_service(spec, &mount.service)
                && inventory.has_data(&mount.source)
                && !inventory.is_of_other_stack(&mount.source)
            {
                volumes.insert(AnonymousVolume { target: &mount.target, source: &mount.source });
            }
        }
    }

    volumes.retain(|volume| {
        is_generated_name(volume.source) && !gives_up_target(spec, Path::new(volume.target))
    });
    volumes
}

/// Whether the file mounts something else at the target, or declares its data disposable.
fn gives_up_target(spec: &ServiceSpec, target: &Path) -> bool {
    let has_other_mount = mounts_of(spec).any(|mount| {
        let is_anonymous = mount.kind == MountType::Volume && mount.source.is_empty();
        !is_anonymous && Path::new(&mount.target) == target
    });

    has_other_mount || declared_targets(&spec.labels, DISPOSABLE_LABEL).any(|path| path == target)
}

/// Finds an anonymous volume that the service had before `stack rm`, and would not mount again.
/// A record has no target, so the plan cannot restore the mount.
fn find_unmounted_record<'a>(
    inventory: &Inventory<'a>,
    spec: &ServiceSpec,
    kept: &BTreeSet<AnonymousVolume<'_>>,
) -> Option<&'a Volume> {
    if inventory.deployed.contains_key(&*spec.name) {
        return None;
    }

    for record in inventory.state.volumes().iter() {
        if record.stack != inventory.stack || !is_generated_name(&record.name) {
            continue;
        }

        let was_used = record.homes().any(|(_, copy)| copy.slots.contains_key(&spec.name));
        let is_mounted = mounts_of(spec).any(|mount| mount.source == record.name)
            || kept.iter().any(|volume| volume.source == record.name);
        if was_used && !is_mounted {
            return Some(record);
        }
    }

    None
}
