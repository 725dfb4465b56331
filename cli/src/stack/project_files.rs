//! Reads the sources of relative binds, so that the manager can send them to the nodes.

use crate::error::CliResult;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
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
    project.folder_inode = fs::metadata(&project.folder)?.ino();
    // Only Linux has this file, and only Linux runs nodes.
    project.hostname = fs::read_to_string("/proc/sys/kernel/hostname").map(|name| name.trim().to_owned()).unwrap_or_default();
    let mut budget = FileBudget { entries: ENTRIES_MAX, bytes: BYTES_MAX };
    // A folder of data that stays on its node must not use up the budget of single files.
    let mut binds = Vec::from_iter(&mut project.relative_binds);
    binds.sort_by_cached_key(|(source, _)| Path::new(source).is_dir());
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
    /// The source itself may be a link, as for a bind. A link inside it would send a file that the container never saw.
    fn read_source(&mut self) -> Result<(), String> {
        match fs::metadata(self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound && !self.root.is_symlink() => Ok(()),
            metadata => self.read_entry(self.root, metadata),
        }
    }

    fn read_entry(&mut self, path: &Path, metadata: io::Result<Metadata>) -> Result<(), String> {
        let name = path.display();
        let explain = |error: io::Error| format!("{name} cannot be read ({})", swarm_client::go_reason(&error));
        let too_much = || format!("the binds of the project exceed {ENTRIES_MAX} files or {} MiB", BYTES_MAX >> 20);
        let metadata = metadata.map_err(explain)?;
        let data = if metadata.is_dir() {
            let entries = fs::read_dir(path).map_err(explain)?.take(2 * ENTRIES_MAX);
            let mut entries = entries.collect::<io::Result<Vec<_>>>().map_err(explain)?;
            entries.retain(|entry| !is_placeholder(&entry.file_name()));
            entries.sort_by_key(fs::DirEntry::file_name);
            if !entries.is_empty() || path == self.root {
                return entries.iter().try_for_each(|entry| self.read_entry(&entry.path(), entry.metadata()));
            }
            None
        } else if !metadata.is_file() {
            return Err(format!("{name} is a link or a special file"));
        } else if metadata.len() >= CONFIG_BYTES_END as u64 {
            return Err(format!("{name} has {} KiB or more", CONFIG_BYTES_END >> 10));
        } else {
            self.budget.bytes = self.budget.bytes.checked_sub(metadata.len()).ok_or_else(too_much)?;
            Some(fs::read(path).map_err(explain)?.into())
        };
        self.budget.entries = self.budget.entries.checked_sub(1).ok_or_else(too_much)?;
        let relative = path.strip_prefix(self.root).ok().and_then(Path::to_str).ok_or_else(|| format!("the name {name} is not UTF-8"))?;
        self.files.push(ProjectFile { path: relative.to_owned(), data, mode: metadata.mode(), uid: metadata.uid(), gid: metadata.gid() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_empty_or_complete_or_has_an_obstacle() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name).display().to_string();
        ["empty", "linked", "site/sub"].into_iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
        for (name, bytes) in [("empty/.gitkeep", 0), ("site/index", 1), ("large", CONFIG_BYTES_END)] {
            fs::write(at(name), vec![0; bytes]).unwrap();
        }
        std::os::unix::fs::symlink("../site/index", at("linked/index")).unwrap();
        let relative_binds = ["empty", "large", "linked", "missing", "site"].map(|name| (at(name), Default::default())).into();
        let mut project = ComposeProject { folder: at(""), relative_binds, ..ComposeProject::default() };
        assert!(read_project_files(&mut project).is_ok());
        let results = project.relative_binds.values().map(|bind| (bind.files.len(), bind.obstacle.is_some()));
        assert_eq!(Vec::from_iter(results), [(0, false), (0, true), (0, true), (0, false), (2, false)]);
    }
}
