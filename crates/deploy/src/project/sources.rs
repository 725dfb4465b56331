//! Chooses the source of each mount whose name depends on the folder or the name of the project.

use super::{
    ProjectPlan,
    files::{config_name, replace_with_configs},
    inventory::Inventory,
    mounts::{creates_source, mounts_mut, mounts_of, object_name, source_of, stack_mounts},
};
use std::{collections::BTreeSet, path::Path};
use swarm_state::VolumeCopy;
use swarm_types::{
    Mount, MountType, STACK_LABEL, ServiceSpec, VolumeOptions,
    claims::{DISPOSABLE_LABEL, declared_targets, is_bind_path},
    deploy::{ProjectFile, RelativeBind, StackSpec},
    volumes::is_generated_name,
};

/// The mounts of the file that have one source.
struct FileSource<'a> {
    inventory: &'a Inventory<'a>,
    file: &'a StackSpec,
    name: &'a str,
    uses: Vec<(&'a ServiceSpec, &'a Mount)>,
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
        match FileSource::find(inventory, &file, &name)
            .map(|source| source.choose_volume(key, &mut plan.notes))
        {
            Some(Ok(chosen)) => replace_source(stack, spec, &name, &chosen),
            Some(Err(error)) => plan.errors.push(format!("volume {key}: {error}")),
            None => {}
        }
    }
    let mut volume_paths = Vec::new();
    for (name, bind) in &project.relative_binds {
        let Some(source) = FileSource::find(inventory, &file, name) else { continue };
        match source.replace_bind(bind, spec, &mut volume_paths) {
            Ok(note) => plan.notes.extend(note.map(|note| format!("bind {}: {note}", bind.path))),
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
        let is_similar = |name: &str| {
            name == of_compose
                || !is_bind_path(name)
                    && name.ends_with(&suffix)
                    && inventory.key_of(name).is_none()
        };
        let mut existing = self.find_existing(&of_compose, &is_similar);
        let is_deployed = !inventory.deployed_users(self.name).is_empty();
        existing.extend(Some(self.name).filter(|name| inventory.has_data(name)));
        let chosen =
            match if is_deployed { Some(self.name) } else { self.find_deployed(&is_similar) } {
                Some(deployed) => deployed,
                None => self
                    .choose_existing(&existing, &is_similar)?
                    .map_or_else(|| self.choose_new_volume(key), Ok)?,
            };
        if chosen != self.name {
            notes.push(format!("volume {key}: uses the existing volume {chosen}"));
        } else if !is_deployed
            && !inventory.project.name.is_empty()
            && !inventory.may_read(&of_compose)
        {
            notes.push(format!(
                "volume {key}: no node was searched for Compose's volume {of_compose}; if it exists, an admin first runs \
                 `swarm stack grant {} --volume {of_compose}`",
                inventory.stack
            ));
        }
        if !is_deployed
            && chosen != of_compose
            && inventory.has_data(&of_compose)
            && inventory.is_of_other_stack(&of_compose)
        {
            notes.push(format!("volume {key}: does not use {of_compose}, which another stack has taken; `name` selects that one"));
        }
        let unused = existing.iter().filter(|name| **name != chosen);
        notes.extend(unused.map(|name| format!("volume {key}: stays {chosen}, although {name} has data too; `name` selects that one")));
        Ok(chosen.to_owned())
    }

    /// Without its containers, nothing tells whether a project with another name came from this
    /// file. So the operator decides.
    fn choose_new_volume(&self, key: &str) -> Result<&'a str, String> {
        let inventory = self.inventory;
        let mut names = inventory
            .unused_volumes
            .iter()
            .filter(|(_, own)| own.as_str() == key)
            .map(|(name, _)| name.as_str());
        let left = names.find_map(|name| {
            let project = name.strip_suffix(key)?.strip_suffix('_')?;
            (inventory.has_data(name) && self.is_free(name) && !inventory.is_of_other_stack(name))
                .then_some(project)
        });
        left.map_or(Ok(self.name), |project| {
            Err(format!(
                "the Compose project {project} has left data in {project}_{key}; use it with COMPOSE_PROJECT_NAME={project}, \
                 or start empty with `name: {}` in the file",
                self.name
            ))
        })
    }

    /// Returns the note for the plan. `volume_paths` are the earlier sources that have become
    /// volumes.
    fn replace_bind(
        &self,
        bind: &RelativeBind,
        spec: &mut StackSpec,
        volume_paths: &mut Vec<&'a str>,
    ) -> Result<Option<String>, String> {
        let stack = self.inventory.stack;
        let Some(chosen) = self.choose_bind(bind)? else {
            let result = self
                .find_obstacle(bind)
                .map_or_else(|| replace_with_configs(stack, spec, self.name, bind), Err);
            result.map_err(|reason| {
                format!(
                    "cannot travel to the nodes, because {reason}; deploy from a folder on a node, \
                     or put the files into the image or into a volume (`swarm volume import`)"
                )
            })?;
            let count = bind.files.iter().filter(|file| file.data.is_some()).count();
            let warning = if self.is_written() { "; the tasks cannot write there" } else { "" };
            return Ok(Some(format!(
                "travels read-only as {count} config{}{warning}",
                if count == 1 { "" } else { "s" }
            )));
        };
        replace_source(stack, spec, self.name, &chosen);
        if is_bind_path(&chosen) {
            return Ok((chosen != self.name).then(|| {
                format!("uses the existing path {chosen}, and not the files of this folder")
            }));
        }
        if let Some(parent) =
            volume_paths.iter().find(|parent| Path::new(self.name).starts_with(parent))
        {
            let parent = &self.inventory.project.relative_binds[*parent].path;
            return Err(format!(
                "lies inside {parent}, and two volumes share no files; deploy from a folder on a node, or use absolute paths"
            ));
        }
        volume_paths.push(self.name);
        Ok(Some(format!(
            "becomes the volume {chosen}{}",
            if is_filled(bind) { ", which exists, without the files of this folder" } else { "" }
        )))
    }

    /// Returns a path or a volume. `None` lets the files travel.
    fn choose_bind(&self, bind: &RelativeBind) -> Result<Option<String>, String> {
        let inventory = self.inventory;
        let is_reachable = |node: &_| {
            inventory.may_read(self.name)
                && self.uses.iter().all(|(spec, _)| inventory.allows(spec, *node))
        };
        let node = inventory.project_node.filter(is_reachable);
        let can_travel = is_filled(bind) && self.find_obstacle(bind).is_none();
        // The client has the newest version of what no task writes.
        if !self.is_written() && is_filled(bind) {
            let runs_elsewhere = |spec: &ServiceSpec| {
                spec.mode.is_global()
                    || inventory.deployed_node(spec).is_some_and(|it| Some(it) != node)
            };
            if can_travel
                && (node.is_none()
                    || self.has_travelled(bind)
                    || self.uses.iter().any(|(spec, _)| runs_elsewhere(spec)))
            {
                return Ok(None);
            }
            if node.is_some() {
                return Ok(Some(self.name.to_owned()));
            }
        }
        let tail = Path::new(bind.path.trim_start_matches("./").trim_start_matches("../"));
        let is_similar = |name: &str| {
            let path = Path::new(name);
            let has_tail = tail.file_name().is_none() || path.ends_with(tail);
            name == self.name
                || is_bind_path(name) && has_tail && !path.starts_with(&inventory.project.folder)
        };
        // The operator may have moved the folder.
        let is_current = |path: &&str| {
            !inventory.is_missing(path) || !is_filled(bind) && inventory.has_data(path)
        };
        let own = Some(self.name).filter(|name| !inventory.deployed_users(name).is_empty());
        if let Some(path) = own.or_else(|| self.find_deployed(&is_similar)).filter(is_current) {
            return Ok(Some(path.to_owned()));
        }
        let volume = object_name(inventory.stack, &bind.path);
        if inventory.has_data(&volume) || !inventory.deployed_users(&volume).is_empty() {
            return Ok(Some(volume));
        }
        if node.is_none() && can_travel && self.has_travelled(bind) {
            return Ok(None);
        }
        let is_recorded_before = |name: &str| tail.file_name().is_some() && is_similar(name);
        match self
            .choose_existing(&self.find_existing(self.name, &is_similar), &is_recorded_before)?
        {
            Some(path) => Ok(Some(path.to_owned())),
            None if node.is_some()
                && self.is_written()
                && inventory.has_other_writer(self.name) =>
            {
                Err(format!(
                    "another stack writes {}; use another folder, add `:ro`, or share it by its absolute path",
                    self.name
                ))
            }
            None if node.is_some() => Ok(Some(self.name.to_owned())),
            None if is_filled(bind) => Ok(None),
            None if self.has_travelled(bind) => {
                Err("this folder lacks the files that the last deployment has sent".to_owned())
            }
            None if self.uses.iter().any(|(_, mount)| creates_source(mount)) => Ok(Some(volume)),
            None => Err("is missing or empty, and `create_host_path` is false".to_owned()),
        }
    }

    fn is_written(&self) -> bool {
        self.uses.iter().any(|(_, mount)| !mount.read_only)
    }

    fn find_obstacle(&self, bind: &RelativeBind) -> Option<String> {
        let is_empty_file = bind.files.iter().any(|file| {
            file.path.is_empty() && file.data.as_ref().is_some_and(|data| data.is_empty())
        });
        bind.obstacle.clone().or_else(|| {
            (is_empty_file && self.is_written())
                .then(|| "it is an empty file that a task would fill".to_owned())
        })
    }

    /// Whether a deployed service has a config from this bind.
    fn has_travelled(&self, bind: &RelativeBind) -> bool {
        self.uses.iter().any(|(spec, mount)| {
            let deployed = self
                .inventory
                .deployed
                .get(&*spec.name)
                .and_then(|spec| spec.task_template.container_spec.as_ref());
            deployed.into_iter().flat_map(|container| &container.configs).any(|config| {
                let path = config.file.as_ref().and_then(|file| {
                    Path::new(&file.name).strip_prefix(&mount.target).ok()?.to_str()
                });
                let file = path
                    .map(|path| ProjectFile { path: path.to_owned(), ..ProjectFile::default() });
                file.is_some_and(|file| {
                    config.config_name == config_name(self.inventory.stack, bind, &file)
                })
            })
        })
    }

    /// Whether no other mount of the file names it.
    fn is_free(&self, name: &str) -> bool {
        name == self.name || stack_mounts(self.file).all(|(_, mount)| source_of(mount) != name)
    }

    /// Returns what a user, or a service that the file has renamed, mounts now at the same target.
    fn find_deployed(&self, is_similar: &dyn Fn(&str) -> bool) -> Option<&'a str> {
        self.inventory.deployed.values().find_map(|old| {
            let is_renamed = !self.inventory.allowed_nodes.contains_key(&old.name);
            let succeeds = |spec: &ServiceSpec| {
                spec.name == old.name
                    || is_renamed && !self.inventory.deployed.contains_key(&*spec.name)
            };
            let mounts = mounts_of(old).filter(|it| is_similar(source_of(it)));
            let mounts = mounts.filter(|it| {
                self.uses.iter().any(|(spec, mount)| mount.target == it.target && succeeds(spec))
            });
            mounts.map(source_of).find(|name| self.is_free(name))
        })
    }

    /// Returns those with data of `expected`, and of what Compose's containers mount at the same
    /// target.
    fn find_existing<'n>(
        &'n self,
        expected: &'n str,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> BTreeSet<&'n str> {
        let inventory = self.inventory;
        let mounts =
            inventory.compose_mounts.iter().filter(|(_, old)| is_similar(&old.source)).filter(
                |(_, old)| {
                    let mut uses = self.uses.iter();
                    uses.any(|(spec, mount)| {
                        inventory.is_service(spec, &old.service)
                            && Path::new(&mount.target) == Path::new(&old.target)
                    })
                },
            );
        let names = mounts.map(|(_, old)| old.source.as_str()).chain([expected]);
        names
            .filter(|name| {
                inventory.has_data(name) && self.is_free(name) && !inventory.is_of_other_stack(name)
            })
            .collect()
    }

    /// Refuses to guess between two sources, and to ignore a record that `stack rm` has left.
    fn choose_existing<'n>(
        &self,
        existing: &BTreeSet<&'n str>,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> Result<Option<&'n str>, String> {
        let inventory = self.inventory;
        let cure = if is_bind_path(self.name) { "an absolute path" } else { "`name`" };
        let has_user = |copy: &VolumeCopy| {
            self.uses.iter().any(|(spec, _)| copy.slots.contains_key(&spec.name))
        };
        let mut records = inventory
            .state
            .volumes()
            .iter()
            .filter(|record| record.stack == inventory.stack && is_similar(&record.name));
        match Vec::from_iter(existing)[..] {
            [only] => Ok(Some(*only)),
            [one, other, ..] => Err(format!("both {one} and {other} have data; choose one in the file with {cure}")),
            [] => records.find(|it| it.homes().any(|(_, copy)| has_user(copy)) && self.is_free(&it.name)).map_or(Ok(None), |record| {
                let name = &record.name;
                Err(format!(
                    "its service has data in {name}; use it with {cure} in the file, or give it up with `swarm volume forget {name}`"
                ))
            }),
        }
    }
}

fn is_filled(bind: &RelativeBind) -> bool {
    !bind.files.is_empty() || bind.obstacle.is_some()
}

fn replace_source(stack: &str, spec: &mut StackSpec, old: &str, new: &str) {
    for mount in spec
        .services
        .iter_mut()
        .flat_map(|service| mounts_mut(&mut service.spec))
        .filter(|mount| mount.source == old)
    {
        new.clone_into(&mut mount.source);
        if mount.kind == MountType::Bind && !is_bind_path(new) {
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
    let mut volumes = match inventory.deployed.get(&*spec.name) {
        Some(deployed) => {
            BTreeSet::from_iter(mounts_of(deployed).map(|mount| (&mount.target, &mount.source)))
        }
        None => {
            let mounts = inventory
                .compose_mounts
                .iter()
                .map(|(_, mount)| mount)
                .filter(|it| inventory.is_service(spec, &it.service));
            let filled = mounts.filter(|it| {
                inventory.has_data(&it.source) && !inventory.is_of_other_stack(&it.source)
            });
            filled.map(|mount| (&mount.target, &mount.source)).collect()
        }
    };
    volumes.retain(|(target, source)| {
        let named = mounts_of(spec)
            .filter(|it| it.kind != MountType::Volume || !it.source.is_empty())
            .map(|it| Path::new(&it.target));
        is_generated_name(source)
            && named
                .chain(declared_targets(&spec.labels, DISPOSABLE_LABEL))
                .all(|it| it != Path::new(target))
    });
    let has_replicas = spec.mode.is_global()
        || spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
    let name = &spec.name;
    // A record has no target, so `stack rm` loses the mount.
    let records = inventory
        .state
        .volumes()
        .iter()
        .filter(|it| it.stack == inventory.stack && is_generated_name(&it.name));
    let mut left = records.filter(|it| {
        !inventory.deployed.contains_key(&**name)
            && it.homes().any(|(_, copy)| copy.slots.contains_key(name))
    });
    if let Some(record) = left.find(|it| {
        mounts_of(spec)
            .map(|mount| &mount.source)
            .chain(volumes.iter().map(|kept| kept.1))
            .all(|own| *own != it.name)
    }) {
        plan.errors.push(format!(
            "service {name}: it has data in {}; mount that as an external volume, or give it up with `swarm volume forget`",
            record.name
        ));
    }
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for &(target, source) in &volumes {
        if has_replicas || volumes.iter().any(|other| other.0 == target && other.1 != source) {
            return plan.errors.push(format!(
                "service {name}: the anonymous volume {source} has data for {target}, and the service has several containers; \
                 mount a named volume there, or list the path in the label {DISPOSABLE_LABEL}"
            ));
        }
        container.mounts.retain(|mount| Path::new(&mount.target) != Path::new(target));
        container.mounts.push(Mount {
            kind: MountType::Volume,
            source: source.clone(),
            target: target.clone(),
            ..Mount::default()
        });
        plan.notes
            .push(format!("service {name}: {target} uses the existing anonymous volume {source}"));
    }
}
