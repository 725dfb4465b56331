//! Chooses the volume for a key of the file's `volumes`.
//!
//! Example: the stack `site` takes `blog_db` from Compose at its first deployment. It keeps that
//! volume when the operator later deploys from a folder with another name.

use super::file_source::{ExistingData, FileSource, SourceError};
use crate::project::{ProjectPlan, taken_volumes::list_takers};
use swarm_types::claims::is_bind_path;

impl<'a> FileSource<'a> {
    /// Returns the name of the volume that the tasks mount for `key` of the file.
    pub(super) fn choose_volume(
        &self,
        key: &str,
        plan: &mut ProjectPlan,
    ) -> Result<String, SourceError> {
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
                // The operator has declared the project `test`, and Compose has run `-p prod` in
                // this folder.
                ExistingData::One(only)
                    if only != of_compose && only != self.name && inventory.has_declared_name() =>
                {
                    return Err(self.other_project(only.strip_suffix(&suffix).unwrap_or(only), key));
                }
                // The first deployment after Compose.
                ExistingData::One(only) => only,
                // Both `blog_db` and `site_db` have files.
                ExistingData::Several(one, other) => return Err(self.ambiguous(one, other)),
                // `swarm volume forget` would take the data from the stack that has it now.
                ExistingData::LeftBehind(name) if inventory.has_other_writer(name) => {
                    return Err(SourceError::Taken(name.to_owned()));
                }
                // The stack had `blog_db` before `stack rm`, and the project has another name now.
                ExistingData::LeftBehind(name) => return Err(self.left_behind(name)),
                ExistingData::Absent => self.choose_new_volume(key)?,
            }
        };

        if chosen == self.name && !is_deployed && self.is_taken() {
            return Err(SourceError::Taken(self.name.to_owned()));
        }

        let has_project_name = !inventory.project.name.is_empty();
        if chosen != self.name {
            if !inventory.is_mounted(chosen) {
                plan.notes.push(format!("volume {key}: uses the existing volume {chosen}"));
            }
        } else if !is_deployed && has_project_name && !inventory.may_read(&of_compose) {
            plan.warnings.push(format!(
                "volume {key}: no node was searched for Compose's volume {of_compose}; if it \
                 exists, an admin first runs `swarm stack grant {} --volume {of_compose}`",
                inventory.stack
            ));
        }

        let leaves_compose_data =
            !is_deployed && chosen != of_compose && inventory.has_data(&of_compose);
        if leaves_compose_data && inventory.is_of_other_stack(&of_compose) {
            plan.warnings.push(format!(
                "volume {key}: does not use {of_compose}, which another stack has taken; \
                 `name` selects that one"
            ));
        }

        for name in existing.iter().filter(|name| **name != chosen) {
            plan.warnings.push(format!(
                "volume {key}: stays {chosen}, although {name} has data too; \
                 `name` selects that one"
            ));
        }

        Ok(chosen.to_owned())
    }

    /// Whether the users would write the stack's own volume beside another stack. For example,
    /// the stack `test` has taken `prod_db` from Compose before the first deployment of `prod`.
    fn is_taken(&self) -> bool {
        let inventory = self.inventory;
        if !self.is_written() || !inventory.may_read(self.name) {
            return false;
        }

        !list_takers(inventory.state, inventory.stack, self.name).is_empty()
    }

    /// Nothing tells whether a project with another name and folder came from this file. So the
    /// operator decides.
    fn choose_new_volume(&self, key: &str) -> Result<&'a str, SourceError> {
        for (name, unused_key) in &self.inventory.unused_volumes {
            if unused_key.as_str() != key {
                continue;
            }

            let project = name.strip_suffix(key).and_then(|prefix| prefix.strip_suffix('_'));
            if let Some(project) = project
                && self.has_unclaimed_data(name)
            {
                return Err(self.other_project(project, key));
            }
        }

        Ok(self.name)
    }

    fn other_project(&self, project: &str, key: &str) -> SourceError {
        SourceError::OtherProject {
            project: project.to_owned(),
            key: key.to_owned(),
            name: self.name.to_owned(),
        }
    }
}
