//! Finds the data that a volume or a bind of the file may already have under another name.
//!
//! Example: the file mounts `./data` at `/var/lib/db` in the service `db`. Compose's container of
//! `db` has `/srv/old/data` at that target, so this path is a *candidate* for the bind.

use crate::project::{
    files::TravelObstacle,
    inventory::Inventory,
    mounts::{mounts_mut, mounts_of, source_of, stack_mounts},
};
use std::{collections::BTreeSet, path::Path};
use swarm_state::VolumeCopy;
use swarm_types::{
    Mount, MountType, STACK_LABEL, ServiceSpec, VolumeOptions,
    claims::is_bind_path,
    deploy::{ComposeMount, StackSpec},
};

/// The mounts of the file that have one source.
pub(super) struct FileSource<'a> {
    pub(super) inventory: &'a Inventory<'a>,
    file: &'a StackSpec,
    pub(super) name: &'a str,
    pub(super) uses: Vec<(&'a ServiceSpec, &'a Mount)>,
}

/// What the nodes and the records have for a source that the stack does not mount yet.
pub(super) enum ExistingData<'a> {
    Absent,
    One(&'a str),
    /// Holds the first two candidates with data.
    Several(&'a str, &'a str),
    /// No candidate has data, but a user had some under this name, as before `stack rm`.
    LeftBehind(&'a str),
}

/// Why a volume or a bind of the file gets no source.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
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
        "another stack has taken {0}, and writes it; remove that stack first, start empty with \
         another `name` in the file, or share the volume with `name: {0}`"
    )]
    Taken(String),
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

impl<'a> FileSource<'a> {
    pub(super) fn find(
        inventory: &'a Inventory<'a>,
        file: &'a StackSpec,
        name: &'a str,
    ) -> Option<Self> {
        let uses = Vec::from_iter(stack_mounts(file).filter(|(_, mount)| mount.source == name));
        (!uses.is_empty()).then_some(Self { inventory, file, name, uses })
    }

    pub(super) fn is_written(&self) -> bool {
        self.uses.iter().any(|(_, mount)| !mount.read_only)
    }

    /// Whether no other mount of the file names it.
    fn is_free(&self, name: &str) -> bool {
        name == self.name || stack_mounts(self.file).all(|(_, mount)| source_of(mount) != name)
    }

    /// Whether it has data that neither another mount of the file nor another stack uses.
    pub(super) fn has_unclaimed_data(&self, name: &str) -> bool {
        let inventory = self.inventory;
        inventory.has_data(name) && self.is_free(name) && !inventory.is_of_other_stack(name)
    }

    /// Returns what a user, or a service that the file has renamed, mounts now at the same target.
    pub(super) fn find_deployed(&self, is_similar: &dyn Fn(&str) -> bool) -> Option<&'a str> {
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
    pub(super) fn find_existing<'n>(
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
    pub(super) fn judge_existing<'n>(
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

    pub(super) fn ambiguous(&self, one: &str, other: &str) -> SourceError {
        SourceError::Ambiguous { one: one.to_owned(), other: other.to_owned(), cure: self.cure() }
    }

    pub(super) fn left_behind(&self, name: &str) -> SourceError {
        SourceError::LeftBehind { name: name.to_owned(), cure: self.cure() }
    }

    /// Says how the file selects a source.
    fn cure(&self) -> &'static str {
        if is_bind_path(self.name) { "an absolute path" } else { "`name`" }
    }
}

pub(super) fn replace_source(stack: &str, spec: &mut StackSpec, old: &str, new: &str) {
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
