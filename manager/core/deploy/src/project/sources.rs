//! Chooses the source of each mount whose name depends on the folder or the name of the project.
//!
//! Example: Compose ran the project `blog` with the volume `db`, so the data is in `blog_db`. The
//! stack `site` would mount an empty `site_db`. It gets `blog_db` instead.

use super::{
    ProjectPlan,
    files::{TravelObstacle, config_name, replace_with_configs},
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

/// What the nodes and the records have for a source that the stack does not mount yet.
enum ExistingData<'a> {
    Absent,
    One(&'a str),
    /// Holds the first two candidates with data.
    Several(&'a str, &'a str),
    /// No candidate has data, but a user had some under this name, as before `stack rm`.
    LeftBehind(&'a str),
}

/// Why a volume or a bind of the file gets no source.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error("both {one} and {other} have data; choose one in the file with {cure}")]
    Ambiguous { one: String, other: String, cure: &'static str },
    #[error(
        "its service has data in {name}; use it with {cure} in the file, or give it up \
         with `swarm volume forget {name}`"
    )]
    LeftBehind { name: String, cure: &'static str },
    #[error(
        "the Compose project {project} has left data in {project}_{key}; use it with \
         COMPOSE_PROJECT_NAME={project}, or start empty with `name: {name}` in the file"
    )]
    OtherProject { project: String, key: String, name: String },
    #[error(
        "another stack writes {0}; use another folder, add `:ro`, or share it by its absolute path"
    )]
    OtherWriter(String),
    #[error(
        "cannot travel to the nodes, because {0}; deploy from a folder on a node, \
         or put the files into the image or into a volume (`swarm volume import`)"
    )]
    CannotTravel(TravelObstacle),
    #[error("this folder lacks the files that the last deployment has sent")]
    SentFilesMissing,
    #[error("is missing or empty, and `create_host_path` is false")]
    NotCreated,
    #[error(
        "lies inside {0}, and two volumes share no files; deploy from a folder on a \
         node, or use absolute paths"
    )]
    InsideVolume(String),
}

/// What a relative bind becomes.
enum BindSource<'a> {
    /// The client's files travel to the nodes, as read-only configs.
    Configs,
    /// The tasks bind the path in the client's folder, as in Compose.
    Folder,
    /// The tasks bind this path of a node. It may be in another folder than the client's.
    ExistingPath(&'a str),
    /// The tasks mount a volume that is named after the stack and the relative path.
    Volume,
}

/// All that decides about one relative bind. Its *users* are the services that mount it.
struct BindFacts<'a> {
    /// A user mounts it without `:ro`.
    is_written: bool,
    /// A user and a service of another stack both write the path.
    is_contested: bool,
    /// A user has `create_host_path`, which is the default.
    may_create: bool,
    files: ClientFiles,
    folder: ClientFolder,
    /// A deployed user has a config from this bind.
    has_travelled: bool,
    /// The path that the deployed stack binds in its place, unless that path has vanished.
    deployed_path: Option<&'a str>,
    /// The volume of [`BindSource::Volume`] has data, or the deployed stack mounts it.
    has_volume: bool,
    /// The data of the nodes at this path, and at the path that Compose has mounted in its place.
    /// Omits the data of other stacks.
    existing: ExistingData<'a>,
}

/// What the client has at the path of the bind.
enum ClientFiles {
    /// The path is missing, or is an empty folder.
    Missing,
    /// The files can become configs.
    Portable,
    Unportable(TravelObstacle),
}

/// Where the folder is from which the client deploys.
enum ClientFolder {
    /// On a laptop. Also on a node that the constraints of a user exclude, or at a path for which
    /// a deployer has no grant.
    Unreachable,
    /// On a node, where all tasks of the users can run.
    OnNode,
    /// On a node, but a user is global, or an earlier deployment has tied it to another node.
    OnOtherNode,
}

/// Why a service cannot keep an anonymous volume.
#[derive(Debug, thiserror::Error)]
enum AnonymousVolumeError<'a> {
    #[error(
        "it has data in {0}; mount that as an external volume, or give it up \
         with `swarm volume forget`"
    )]
    Unmounted(&'a str),
    #[error(
        "the anonymous volume {volume} has data for {target}, and the \
         service has several containers; mount a named volume there, or list the path in \
         the label {DISPOSABLE_LABEL}"
    )]
    SeveralContainers { volume: &'a str, target: &'a str },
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
        if let Err(error) = source.replace_bind(bind, spec, &mut volume_paths, &mut plan.notes) {
            plan.errors.push(format!("bind {}: {error}", bind.path));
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

    /// Returns the name of the volume that the tasks mount for `key` of the file.
    fn choose_volume(&self, key: &str, notes: &mut Vec<String>) -> Result<String, SourceError> {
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
        } else {
            match self.judge_existing(&existing, &is_similar) {
                // The first deployment after Compose.
                ExistingData::One(only) => only,
                // Both `blog_db` and `site_db` have files.
                ExistingData::Several(one, other) => return Err(self.ambiguous(one, other)),
                // The stack had `blog_db` before `stack rm`, and the project has another name now.
                ExistingData::LeftBehind(name) => return Err(self.left_behind(name)),
                ExistingData::Absent => self.choose_new_volume(key)?,
            }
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
    fn choose_new_volume(&self, key: &str) -> Result<&'a str, SourceError> {
        for (name, unused_key) in &self.inventory.unused_volumes {
            if unused_key.as_str() != key {
                continue;
            }

            let project = name.strip_suffix(key).and_then(|prefix| prefix.strip_suffix('_'));
            if let Some(project) = project
                && self.has_unclaimed_data(name)
            {
                return Err(SourceError::OtherProject {
                    project: project.to_owned(),
                    key: key.to_owned(),
                    name: self.name.to_owned(),
                });
            }
        }

        Ok(self.name)
    }

    /// Edits the mounts of `spec`. `volume_paths` are the earlier sources that have become volumes.
    fn replace_bind(
        &self,
        bind: &RelativeBind,
        spec: &mut StackSpec,
        volume_paths: &mut Vec<&'a str>,
        notes: &mut Vec<String>,
    ) -> Result<(), SourceError> {
        let stack = self.inventory.stack;
        let mut note = |text: String| notes.push(format!("bind {}: {text}", bind.path));

        let chosen = match self.choose_bind(bind)? {
            BindSource::Configs => {
                replace_with_configs(stack, spec, self.name, bind)
                    .map_err(SourceError::CannotTravel)?;
                note(self.describe_configs(bind));
                return Ok(());
            }
            BindSource::Folder => self.name.to_owned(),
            BindSource::ExistingPath(path) => path.to_owned(),
            BindSource::Volume => object_name(stack, &bind.path),
        };
        replace_source(stack, spec, self.name, &chosen);

        if is_bind_path(&chosen) {
            if chosen != self.name {
                note(format!("uses the existing path {chosen}, and not the files of this folder"));
            }
            return Ok(());
        }

        // `./data` has become a volume, and this bind is `./data/uploads`.
        let path = Path::new(self.name);
        if let Some(parent) = volume_paths.iter().find(|parent| path.starts_with(parent)) {
            let parent = &self.inventory.project.relative_binds[*parent];
            return Err(SourceError::InsideVolume(parent.path.clone()));
        }
        volume_paths.push(self.name);

        let warning =
            if is_filled(bind) { ", which exists, without the files of this folder" } else { "" };
        note(format!("becomes the volume {chosen}{warning}"));
        Ok(())
    }

    /// The first arm that matches decides.
    fn choose_bind(&self, bind: &RelativeBind) -> Result<BindSource<'_>, SourceError> {
        use ClientFiles::{Missing, Portable, Unportable};
        use ClientFolder::{OnNode, OnOtherNode, Unreachable};

        match self.gather_bind_facts(bind) {
            // 1. No task writes the files, so the client has their newest version.

            // `./nginx.conf:ro`, deployed from a laptop, or for a global service.
            BindFacts {
                is_written: false,
                files: Portable,
                folder: Unreachable | OnOtherNode,
                ..
            } => Ok(BindSource::Configs),
            // `./nginx.conf:ro`, first deployed from a laptop, and now from a node.
            BindFacts { is_written: false, files: Portable, has_travelled: true, .. } => {
                Ok(BindSource::Configs)
            }
            // `./nginx.conf:ro` or a large `./videos:ro`, deployed from a node.
            BindFacts {
                is_written: false,
                files: Portable | Unportable(_),
                folder: OnNode | OnOtherNode,
                ..
            } => Ok(BindSource::Folder),

            // 2. The stack keeps what an earlier deployment has chosen.

            // `./data`, first deployed from `/srv/shop` on a node, and now from any folder.
            BindFacts { deployed_path: Some(path), .. } => Ok(BindSource::ExistingPath(path)),
            // `./data`, first deployed empty from a laptop, and now from any folder.
            BindFacts { has_volume: true, .. } => Ok(BindSource::Volume),
            // `./nginx.conf` without `:ro`, deployed from a laptop again.
            BindFacts { files: Portable, folder: Unreachable, has_travelled: true, .. } => {
                Ok(BindSource::Configs)
            }

            // 3. A node has data that the stack does not mount yet.

            // Compose has filled `/srv/shop/data` on a node. The client may be anywhere.
            BindFacts { existing: ExistingData::One(path), .. } => {
                Ok(BindSource::ExistingPath(path))
            }
            // Compose mounts `/srv/old/data`, and a node has files in `/srv/shop/data` too.
            BindFacts { existing: ExistingData::Several(one, other), .. } => {
                Err(self.ambiguous(one, other))
            }
            // `stack rm` has left `/srv/old/data`, and the stack returns from another folder.
            BindFacts { existing: ExistingData::LeftBehind(path), .. } => {
                Err(self.left_behind(path))
            }

            // 4. No node has data for this stack.

            // `./data`, and a second stack is deployed from the same folder of a node.
            BindFacts { folder: OnNode | OnOtherNode, is_contested: true, .. } => {
                Err(SourceError::OtherWriter(self.name.to_owned()))
            }
            // A new `./data`, deployed from a node.
            BindFacts { folder: OnNode | OnOtherNode, .. } => Ok(BindSource::Folder),
            // `./nginx.conf` without `:ro`, deployed from a laptop. The tasks cannot write it.
            BindFacts { folder: Unreachable, files: Portable, .. } => Ok(BindSource::Configs),
            // A large `./videos`, which only the laptop has.
            BindFacts { folder: Unreachable, files: Unportable(obstacle), .. } => {
                Err(SourceError::CannotTravel(obstacle))
            }
            // A second laptop lacks `./conf`. An empty volume would replace the deployed files.
            BindFacts { folder: Unreachable, files: Missing, has_travelled: true, .. } => {
                Err(SourceError::SentFilesMissing)
            }
            // A new `./data`, deployed from a laptop. Compose would create the folder.
            BindFacts { folder: Unreachable, files: Missing, may_create: true, .. } => {
                Ok(BindSource::Volume)
            }
            // The same with `create_host_path: false`.
            BindFacts { folder: Unreachable, files: Missing, may_create: false, .. } => {
                Err(SourceError::NotCreated)
            }
        }
    }

    fn gather_bind_facts(&self, bind: &RelativeBind) -> BindFacts<'_> {
        let inventory = self.inventory;
        let volume = object_name(inventory.stack, &bind.path);

        // A bind such as `.` has no name by which to recognize a record.
        let tail = Path::new(bind.path.trim_start_matches("./").trim_start_matches("../"));
        let is_similar = |name: &str| self.may_be_same_bind(tail, name);
        let is_similar_record = |name: &str| tail.file_name().is_some() && is_similar(name);
        let with_data = self.find_existing(self.name, &is_similar);

        BindFacts {
            is_written: self.is_written(),
            is_contested: self.is_written() && inventory.has_other_writer(self.name),
            may_create: self.uses.iter().any(|(_, mount)| creates_source(mount)),
            files: self.classify_files(bind),
            folder: self.locate_folder(),
            has_travelled: self.has_travelled(bind),
            deployed_path: self.find_deployed_path(bind, &is_similar),
            has_volume: inventory.has_data(&volume) || inventory.is_mounted(&volume),
            existing: self.judge_existing(&with_data, &is_similar_record),
        }
    }

    /// For `./data`, whose `tail` is `data`, the path `/srv/old/data` may be the same bind in
    /// another folder of the project.
    fn may_be_same_bind(&self, tail: &Path, name: &str) -> bool {
        let path = Path::new(name);
        let has_tail = tail.file_name().is_none() || path.ends_with(tail);
        let is_in_other_folder =
            is_bind_path(name) && !path.starts_with(&self.inventory.project.folder);

        name == self.name || (has_tail && is_in_other_folder)
    }

    fn find_deployed_path(
        &self,
        bind: &RelativeBind,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> Option<&'a str> {
        let inventory = self.inventory;
        let path = if inventory.is_mounted(self.name) {
            self.name
        } else {
            self.find_deployed(is_similar)?
        };

        // The operator may have moved the folder. A path that no node has stays only if a record
        // shows data there, and the client's folder has no files.
        let is_current =
            !inventory.is_missing(path) || (!is_filled(bind) && inventory.has_data(path));
        is_current.then_some(path)
    }

    fn locate_folder(&self) -> ClientFolder {
        let inventory = self.inventory;
        let Some(node) = inventory.project_node else { return ClientFolder::Unreachable };

        let is_allowed = self.uses.iter().all(|(spec, _)| inventory.allows(spec, node));
        if !is_allowed || !inventory.may_read(self.name) {
            ClientFolder::Unreachable
        } else if self.has_user_outside(node) {
            ClientFolder::OnOtherNode
        } else {
            ClientFolder::OnNode
        }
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

    fn classify_files(&self, bind: &RelativeBind) -> ClientFiles {
        if let Some(reason) = &bind.obstacle {
            return ClientFiles::Unportable(TravelObstacle::NotSent(reason.clone()));
        }

        // The operator has run `touch acme.json`, and a config would be read-only.
        let is_empty_file = bind.files.iter().any(|file| {
            file.path.is_empty() && file.data.as_ref().is_some_and(|data| data.is_empty())
        });
        if is_empty_file && self.is_written() {
            return ClientFiles::Unportable(TravelObstacle::Placeholder);
        }

        if bind.files.is_empty() { ClientFiles::Missing } else { ClientFiles::Portable }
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

    fn describe_configs(&self, bind: &RelativeBind) -> String {
        let count = bind.files.iter().filter(|file| file.data.is_some()).count();
        let plural = if count == 1 { "" } else { "s" };
        let warning = if self.is_written() { "; the tasks cannot write there" } else { "" };

        format!("travels read-only as {count} config{plural}{warning}")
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

    /// `existing` are the candidates with data.
    fn judge_existing<'n>(
        &'n self,
        existing: &BTreeSet<&'n str>,
        is_similar: &dyn Fn(&str) -> bool,
    ) -> ExistingData<'n> {
        let inventory = self.inventory;
        match Vec::from_iter(existing.iter().copied())[..] {
            [only] => return ExistingData::One(only),
            [one, other, ..] => return ExistingData::Several(one, other),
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
            Some(record) => ExistingData::LeftBehind(&record.name),
            None => ExistingData::Absent,
        }
    }

    fn ambiguous(&self, one: &str, other: &str) -> SourceError {
        SourceError::Ambiguous { one: one.to_owned(), other: other.to_owned(), cure: self.cure() }
    }

    fn left_behind(&self, name: &str) -> SourceError {
        SourceError::LeftBehind { name: name.to_owned(), cure: self.cure() }
    }

    /// Says how the file selects a source.
    fn cure(&self) -> &'static str {
        if is_bind_path(self.name) { "an absolute path" } else { "`name`" }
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
        let error = AnonymousVolumeError::Unmounted(&record.name);
        plan.errors.push(format!("service {name}: {error}"));
    }

    let has_replicas = spec.mode.is_global()
        || spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for &AnonymousVolume { target, source } in &volumes {
        // Each container has its own anonymous volume, but a spec names one for all its tasks.
        let had_replicas =
            volumes.iter().any(|other| other.target == target && other.source != source);
        if has_replicas || had_replicas {
            let error = AnonymousVolumeError::SeveralContainers { volume: source, target };
            plan.errors.push(format!("service {name}: {error}"));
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
