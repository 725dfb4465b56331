//! Decides what a relative bind becomes: configs, a path of a node, or a volume.
//!
//! Example: Compose has filled `./data` in `/srv/shop` on node n2. The operator deploys the same
//! file from a laptop, where `./data` is empty. The tasks bind `/srv/shop/data`, and do not start
//! on an empty volume.

use super::file_source::{ExistingData, FileSource, SourceError, replace_source};
use crate::project::{
    ProjectPlan,
    files::{TravelObstacle, config_name, replace_with_configs},
    mounts::{creates_source, mounts_of, object_name, source_of},
};
use std::path::Path;
use swarm_types::{
    NodeId, ServiceSpec,
    claims::{Storage, include_target, is_bind_path},
    deploy::{ProjectFile, RelativeBind, StackSpec},
};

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

impl<'a> FileSource<'a> {
    /// Edits the mounts of `spec`. `volume_paths` are the earlier sources that have become volumes.
    pub(super) fn replace_bind(
        &self,
        bind: &RelativeBind,
        spec: &mut StackSpec,
        volume_paths: &mut Vec<&'a str>,
        plan: &mut ProjectPlan,
    ) -> Result<(), SourceError> {
        let stack = self.inventory.stack;
        let subject = format!("bind {}", bind.path);

        let chosen = match self.choose_bind(bind)? {
            BindSource::Configs => {
                replace_with_configs(stack, spec, self.name, bind)
                    .map_err(SourceError::CannotTravel)?;
                if !self.has_travelled(bind) {
                    plan.notes.push(format!("{subject}: {}", self.describe_configs(bind)));
                }
                return Ok(());
            }
            BindSource::Folder => self.name.to_owned(),
            BindSource::ExistingPath(path) => path.to_owned(),
            BindSource::Volume => object_name(stack, &bind.path),
        };
        replace_source(stack, spec, self.name, &chosen);

        if is_bind_path(&chosen) {
            for service in &mut spec.services {
                include_in_backups(&mut service.spec, &chosen);
            }

            if chosen != self.name {
                plan.warnings.push(format!(
                    "{subject}: uses the existing path {chosen}, and not the files of this folder"
                ));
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

        let effect = format!("{subject}: becomes the volume {chosen}");
        if is_filled(bind) {
            plan.warnings.push(format!("{effect}, which exists, without the files of this folder"));
        } else if !self.inventory.is_mounted(&chosen) {
            plan.notes.push(effect);
        }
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

            // A second laptop, or a node, lacks `./conf`. An empty volume or folder would replace
            // the deployed files.
            BindFacts { files: Missing, has_travelled: true, .. } => {
                Err(SourceError::SentFilesMissing)
            }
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

    /// Whether a user is global, or is tied to another node, or will join the host of the project
    /// there.
    fn has_user_outside(&self, node: NodeId) -> bool {
        self.uses.iter().any(|(spec, _)| {
            let inventory = self.inventory;
            let tied_to = inventory.deployed_node(spec).or(inventory.deployed_host(spec));
            spec.mode.is_global() || tied_to.is_some_and(|tied_to| tied_to != node)
        })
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
}

/// The spec has only the absolute path, so a label tells the backups that it is a part of the
/// project. The labels of the file win.
fn include_in_backups(spec: &mut ServiceSpec, path: &str) {
    let mut targets = Vec::new();
    for mount in mounts_of(spec).filter(|mount| source_of(mount) == path) {
        if Storage::of(mount) == Some(Storage::Bind) {
            targets.push(mount.target.clone());
        }
    }

    // A label cannot list a target with a comma. Each run then names that bind as missing.
    for target in targets {
        include_target(&mut spec.labels, &target);
    }
}

/// Whether the client has files at the bind's path, also if it could not send them.
fn is_filled(bind: &RelativeBind) -> bool {
    !bind.files.is_empty() || bind.obstacle.is_some()
}
