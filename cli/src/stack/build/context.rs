//! Writes the folder of a build as a tar archive.

use super::ignore_rules::IgnoreRules;
use crate::error::CliResult;
use crate::service::environment::open_error;
use std::fs::{self, File};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use swarm_compose::{Build, Dockerfile};
use tar::{Builder, EntryType, Header};

/// The name in the archive of a Dockerfile that is inline, ignored or outside the folder.
const ADDED_DOCKERFILE: &str = ".swarm.Dockerfile";

pub(super) struct BuildContext {
    root: PathBuf,
    rules: IgnoreRules,
    pub(super) dockerfile: Vec<u8>,
    /// The path in the archive.
    pub(super) dockerfile_name: String,
}

impl BuildContext {
    pub(super) fn open(build: &Build) -> CliResult<Self> {
        let describe = |path: &Path, error| open_error(&path.to_string_lossy(), &error);
        let root = build.context.canonicalize().map_err(|error| describe(&build.context, error))?;
        let mut ignore_file = root.join(".dockerignore");
        let (dockerfile, real_path) = match &build.dockerfile {
            Dockerfile::Inline(text) => (text.clone().into_bytes(), None),
            Dockerfile::Path(path) => {
                let mut own = path.clone();
                own.as_mut_os_string().push(".dockerignore");
                ignore_file = if own.exists() { own } else { ignore_file };
                (fs::read(path).map_err(|error| describe(path, error))?, Some(path.canonicalize()?))
            }
        };
        let patterns = match fs::read(&ignore_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| describe(&ignore_file, error))?,
        };
        let rules =
            IgnoreRules::parse(&String::from_utf8_lossy(&patterns)).map_err(|error| format!("{}: {error}", ignore_file.display()))?;
        let name = real_path.as_ref().and_then(|path| path.strip_prefix(&root).ok()).filter(|name| !rules.excludes(name));
        Ok(Self { dockerfile_name: name.and_then(Path::to_str).unwrap_or(ADDED_DOCKERFILE).to_owned(), root, rules, dockerfile })
    }

    /// Blocks. Follows no link.
    pub(super) fn write_archive(&self, output: impl Write) -> io::Result<()> {
        let mut archive = Builder::new(output);
        // BuildKit recognizes an archive by its first header, which therefore must not have a long name.
        self.append_entry(&mut archive, Path::new("."))?;
        self.append_children(&mut archive, Path::new(""), &mut Vec::new())?;
        if self.dockerfile_name == ADDED_DOCKERFILE {
            let mut header = new_header(0o600, 0);
            header.set_size(self.dockerfile.len() as u64);
            archive.append_data(&mut header, ADDED_DOCKERFILE, &self.dockerfile[..])?;
        }
        archive.finish()
    }

    /// `unwritten` holds the excluded parents, which the archive needs as soon as it includes something below them.
    fn append_children(&self, archive: &mut Builder<impl Write>, folder: &Path, unwritten: &mut Vec<PathBuf>) -> io::Result<()> {
        let mut children: Vec<_> = match fs::read_dir(self.root.join(folder)).and_then(Iterator::collect) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !unwritten.is_empty() => return Ok(()),
            children => children.map_err(|error| self.with_path(folder, &error))?,
        };
        children.sort_by_cached_key(fs::DirEntry::file_name);
        for child in children {
            let name = folder.join(child.file_name());
            let is_excluded = self.rules.excludes(&name);
            unwritten.push(name.clone());
            if !is_excluded {
                unwritten
                    .drain(..)
                    .try_for_each(|name| self.append_entry(archive, &name).map_err(|error| self.with_path(&name, &error)))?;
            }
            if child.file_type()?.is_dir() && (!is_excluded || self.rules.may_include_below(&name)) {
                self.append_children(archive, &name, unwritten)?;
            }
            unwritten.pop();
        }
        Ok(())
    }

    /// Omits sockets, pipes and devices.
    fn append_entry(&self, archive: &mut Builder<impl Write>, name: &Path) -> io::Result<()> {
        let path = self.root.join(name);
        let metadata = path.symlink_metadata()?;
        let mut header = new_header(metadata.mode() & 0o7777, metadata.mtime().try_into().unwrap_or(0));
        if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            let target = path.read_link()?;
            // `append_link` normalizes a target that fits into the header.
            match header.set_link_name_literal(target.as_os_str().as_encoded_bytes()) {
                Ok(()) => archive.append_data(&mut header, name, io::empty())?,
                Err(_) => archive.append_link(&mut header, name, target)?,
            }
        } else if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, name, io::empty())?;
        } else if metadata.is_file() {
            header.set_size(metadata.len());
            let mut content = File::open(path)?.take(metadata.len());
            archive.append_data(&mut header, name, &mut content)?;
            if content.limit() > 0 {
                return Err(io::Error::other("the file shrank during the upload"));
            }
        }
        Ok(())
    }

    fn with_path(&self, name: &Path, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), open_error(&self.root.join(name).to_string_lossy(), error))
    }
}

/// Root owns all files, as in a context of the docker CLI.
fn new_header(mode: u32, modified_seconds: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(mode);
    header.set_mtime(modified_seconds);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}
