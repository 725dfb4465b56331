//! Writes the folder of a build as a tar archive.

use super::ignore_rules::IgnoreRules;
use crate::error::CliResult;
use crate::service::cp::pack::{LocalFile, new_header};
use crate::service::environment::open_error;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use swarm_compose::{Build, Dockerfile};
use swarm_files::beneath::{
    Directory, EntryStatus, LinkPolicy, input_status, read_input, real_path,
};
use swarm_files::ignore_not_found;
use tar::{Builder, EntryType};

/// The name in the archive of a Dockerfile that is inline, ignored or outside the folder.
const ADDED_DOCKERFILE: &str = ".swarm.Dockerfile";

pub(super) struct BuildContext {
    root: PathBuf,
    directory: Directory,
    rules: IgnoreRules,
    pub(super) dockerfile: Vec<u8>,
    /// The path in the archive.
    pub(super) dockerfile_name: String,
}

impl BuildContext {
    pub(super) fn open(build: &Build) -> CliResult<Self> {
        let describe = |path: &Path, error| open_error(&path.to_string_lossy(), &error);
        let root = real_path(&build.context, LinkPolicy::Protected)
            .map_err(|error| describe(&build.context, error))?;
        let directory = Directory::open(&root, LinkPolicy::Protected)
            .map_err(|error| describe(&build.context, error))?;

        let mut ignore_file = root.join(".dockerignore");
        let (dockerfile, dockerfile_path) = match &build.dockerfile {
            Dockerfile::Inline(text) => (text.clone().into_bytes(), None),
            Dockerfile::Path(path) => {
                // `Dockerfile.dockerignore` replaces the `.dockerignore` of the folder.
                let mut own = path.clone();
                own.as_mut_os_string().push(".dockerignore");
                let own_status =
                    ignore_not_found(input_status(&own)).map_err(|error| describe(&own, error))?;
                if own_status.is_some() {
                    ignore_file = own;
                }

                let content = read_input(path).map_err(|error| describe(path, error))?;
                (content, Some(real_path(path, LinkPolicy::Protected)?))
            }
        };

        let patterns = match read_input(&ignore_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| describe(&ignore_file, error))?,
        };
        let rules = IgnoreRules::parse(&swarm_text::decode_lossy(&patterns))
            .map_err(|error| format!("{}: {error}", ignore_file.display()))?;

        let name = dockerfile_path
            .as_ref()
            .and_then(|path| path.strip_prefix(&root).ok())
            .filter(|name| !rules.excludes(name));
        Ok(Self {
            dockerfile_name: name.and_then(Path::to_str).unwrap_or(ADDED_DOCKERFILE).to_owned(),
            root,
            directory,
            rules,
            dockerfile,
        })
    }

    /// Blocks. Follows no link.
    pub(super) fn write_archive(&self, output: impl Write) -> io::Result<()> {
        let mut archive = Builder::new(output);
        let root_status = owned_by_root(self.directory.status(".")?);

        // BuildKit recognizes an archive by its first header, which therefore must not have a long
        // name.
        let mut root_header = new_header(EntryType::Directory, &root_status);
        archive.append_data(&mut root_header, ".", io::empty())?;
        self.append_children(&mut archive, &self.directory, Path::new(""), &mut Vec::new())?;

        if self.dockerfile_name == ADDED_DOCKERFILE {
            let mut header = new_header(
                EntryType::Regular,
                &EntryStatus { mode: 0o600, modified_seconds: 0, ..root_status },
            );
            header.set_size(self.dockerfile.len() as u64);
            archive.append_data(&mut header, ADDED_DOCKERFILE, &self.dockerfile[..])?;
        }
        archive.finish()
    }

    /// `unwritten` holds the excluded parents, which the archive needs as soon as it includes
    /// something below them.
    fn append_children(
        &self,
        archive: &mut Builder<impl Write>,
        directory: &Directory,
        folder: &Path,
        unwritten: &mut Vec<(PathBuf, EntryStatus)>,
    ) -> io::Result<()> {
        let names = match directory.sorted_names() {
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied && !unwritten.is_empty() =>
            {
                return Ok(());
            }
            names => names.map_err(|error| self.with_path(folder, &error))?,
        };

        for name in names {
            let path = folder.join(&name);
            let is_excluded = self.rules.excludes(&path);
            if is_excluded && !self.rules.may_include_below(&path) {
                continue;
            }

            let failed = |error| self.with_path(&path, &error);
            let child = LocalFile {
                parent: directory,
                name: &name,
                status: owned_by_root(directory.status(&name).map_err(failed)?),
            };
            if !is_excluded {
                for (parent_path, status) in unwritten.drain(..) {
                    let mut header = new_header(EntryType::Directory, &status);
                    archive.append_data(&mut header, parent_path, io::empty())?;
                }
                // A context has no sockets, pipes and devices.
                if child.status.is_dir() || child.status.is_file() || child.status.is_symlink() {
                    child.append(archive, &path).map_err(failed)?;
                }
            }

            if !child.status.is_dir() {
                continue;
            }
            let subdirectory = match child.open_directory(&path) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && is_excluded => {
                    continue;
                }
                opened => opened.map_err(failed)?,
            };

            if is_excluded {
                unwritten.push((path.clone(), child.status));
            }
            self.append_children(archive, &subdirectory, &path, unwritten)?;
            if is_excluded {
                unwritten.pop();
            }
        }
        Ok(())
    }

    fn with_path(&self, name: &Path, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), open_error(&self.root.join(name).to_string_lossy(), error))
    }
}

/// Root owns all files, as in a context of the docker CLI.
fn owned_by_root(status: EntryStatus) -> EntryStatus {
    EntryStatus { uid: 0, gid: 0, ..status }
}
