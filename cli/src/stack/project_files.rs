//! Reads the sources of relative binds, so that the manager can send them to the nodes.

use crate::error::CliResult;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::Path;
use swarm_files::beneath::{DEPTH_MAX, Directory, LinkPolicy, input_status, read_input_text};
use swarm_types::deploy::{ComposeProject, ProjectFile, is_placeholder};
use swarm_types::limits::{CONFIG_BYTES_END, REQUEST_BYTES_MAX};

/// Each file becomes a config, and a mount of each task.
const ENTRIES_MAX: usize = 200;
/// Leaves room in the request for base64 and for the specs.
const BYTES_MAX: u64 = REQUEST_BYTES_MAX as u64 / 2;

/// What all binds of the project may still send.
#[derive(Clone, Copy)]
struct FileBudget {
    entries: usize,
    bytes: u64,
}

pub(super) fn read_project_files(project: &mut ComposeProject) -> CliResult {
    project.folder_inode = input_status(&project.folder)?.id.inode;
    // Only Linux has this file, and only Linux runs nodes.
    project.hostname = read_input_text("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_owned())
        .unwrap_or_default();

    let mut budget = FileBudget { entries: ENTRIES_MAX, bytes: BYTES_MAX };
    // A folder of data that stays on its node must not use up the budget of single files.
    let mut binds = Vec::from_iter(&mut project.relative_binds);
    binds
        .sort_by_cached_key(|(source, _)| input_status(source).is_ok_and(|status| status.is_dir()));

    for (source, bind) in binds {
        let mut reader = BindReader { root: Path::new(source), budget, files: Vec::new() };
        match reader.read_source() {
            Ok(()) => {
                budget = reader.budget;
                bind.files = reader.files;
            }
            Err(reason) => bind.obstacle = Some(reason),
        }
    }
    Ok(())
}

struct BindReader<'a> {
    root: &'a Path,
    budget: FileBudget,
    files: Vec<ProjectFile>,
}

impl BindReader<'_> {
    /// The source itself may be a link, as for a bind. A link inside it would send a file that the
    /// container never saw.
    fn read_source(&mut self) -> Result<(), String> {
        let root = self.root;
        let own_entry = Directory::open_parent(root, LinkPolicy::Protected)
            .and_then(|(parent, name)| parent.status(name));
        if own_entry.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(());
        }

        let (parent, name) = Directory::locate(root, LinkPolicy::Protected)
            .map_err(|error| explain_failure(root, &error))?;
        self.read_entry(&parent, &name, root)
    }

    /// A container may write the bind meanwhile, so each file is opened below the descriptor of its
    /// directory.
    fn read_entry(&mut self, parent: &Directory, name: &OsStr, path: &Path) -> Result<(), String> {
        let explain = |error: io::Error| explain_failure(path, &error);
        let too_much = || {
            format!(
                "the binds of the project exceed {ENTRIES_MAX} files or {} MiB",
                BYTES_MAX >> 20
            )
        };

        let relative = path.strip_prefix(self.root).ok().and_then(Path::to_str);
        let relative =
            relative.ok_or_else(|| format!("the name {} is not UTF-8", path.display()))?;
        if Path::new(relative).components().count() > DEPTH_MAX {
            return Err(format!("{} has more than {DEPTH_MAX} levels", self.root.display()));
        }

        let status = parent.status(name).map_err(explain)?;
        let data = if status.is_dir() {
            let directory = parent.child(name).map_err(explain)?;
            let names = directory.names().map_err(explain)?.take(2 * ENTRIES_MAX);
            let mut names = names.collect::<io::Result<Vec<_>>>().map_err(explain)?;
            names.retain(|name| !is_placeholder(name));
            names.sort();

            // Only an empty folder inside the source needs an entry of its own.
            if !names.is_empty() || path == self.root {
                return names
                    .iter()
                    .try_for_each(|name| self.read_entry(&directory, name, &path.join(name)));
            }
            None
        } else if !status.is_file() {
            return Err(format!("{} is a link or a special file", path.display()));
        } else if status.bytes >= CONFIG_BYTES_END as u64 {
            return Err(format!("{} has {} KiB or more", path.display(), CONFIG_BYTES_END >> 10));
        } else {
            self.budget.bytes = self.budget.bytes.checked_sub(status.bytes).ok_or_else(too_much)?;
            Some(parent.read_file(name, CONFIG_BYTES_END as u64 - 1).map_err(explain)?.into())
        };

        self.budget.entries = self.budget.entries.checked_sub(1).ok_or_else(too_much)?;
        self.files.push(ProjectFile {
            path: relative.to_owned(),
            data,
            mode: status.mode,
            uid: status.uid,
            gid: status.gid,
        });
        Ok(())
    }
}

fn explain_failure(path: &Path, error: &io::Error) -> String {
    format!("{} cannot be read ({})", path.display(), swarm_client::go_reason(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_source_is_empty_or_complete_or_has_an_obstacle() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name).display().to_string();
        ["empty", "linked", "site/sub"]
            .into_iter()
            .for_each(|name| fs::create_dir_all(at(name)).unwrap());
        for (name, bytes) in [("empty/.gitkeep", 0), ("site/index", 1), ("large", CONFIG_BYTES_END)]
        {
            fs::write(at(name), vec![0; bytes]).unwrap();
        }
        std::os::unix::fs::symlink("../site/index", at("linked/index")).unwrap();
        let relative_binds = ["empty", "large", "linked", "missing", "site"]
            .map(|name| (at(name), Default::default()))
            .into();
        let mut project =
            ComposeProject { folder: at(""), relative_binds, ..ComposeProject::default() };
        assert!(read_project_files(&mut project).is_ok());
        let results =
            project.relative_binds.values().map(|bind| (bind.files.len(), bind.obstacle.is_some()));
        assert_eq!(
            Vec::from_iter(results),
            [(0, false), (0, true), (0, true), (0, false), (2, false)]
        );
    }
}
