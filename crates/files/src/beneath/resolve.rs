//! Turns a path from outside into a descriptor, and decides which of its symbolic links to follow.
//!
//! Root runs `swarm backup /srv/shared/backups`. If any user can write to `/srv/shared`, `backups`
//! may be that user's link to `/etc/cron.d`. If only root can, the same link is the admin's choice.
//! The resolution opens one name at a time, so each decision concerns the directory that the work
//! then uses.

use super::{
    DEPTH_MAX,
    directory::{DIRECTORY_FLAGS, Directory, too_many_levels},
    status::EntryStatus,
};
use crate::ignore_not_found;
use nix::{
    errno::Errno,
    fcntl::{OFlag, open, openat},
    sys::stat::{Mode, stat},
    unistd::geteuid,
};
use std::{
    ffi::{OsStr, OsString},
    fmt,
    fs::File,
    io::{self, ErrorKind, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Component, Path, PathBuf},
};

/// The kernel's limit for one path.
const LINKS_MAX: usize = 40;
const ROOT_UID: u32 = 0;
const WRITABLE_BY_GROUP_OR_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;
/// The links there stand for descriptors, and only the kernel can follow them.
const DESCRIPTOR_PATHS: [&str; 3] = ["/proc", "/dev/fd", "/dev/stdin"];

/// Which symbolic links of a path to follow. Any other link is an error, which [`is_refused_link`]
/// recognizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkPolicy {
    /// For a path that has been resolved before.
    None,
    /// Only the links in `/`, such as `/home`. For the data of a bind: root in a container is uid
    /// 0, so no owner and no mode tell the link of a task from that of the admin.
    TopLevel,
    /// For a path that the operator names. Root follows a link that only root can have placed, such
    /// as `/var/run`. It follows any other link only if that gains its author nothing: the link of
    /// a user must lead to a file of that user, and a link of root must stay inside the shared
    /// directory. Another user than root follows every link.
    Protected,
    /// For the directories of the engine, and to observe what the engine would mount.
    All,
}

impl LinkPolicy {
    /// Whether one call of the kernel may resolve the whole path.
    pub(super) fn allows_all_links(self, path: &Path) -> bool {
        match self {
            Self::None | Self::TopLevel => false,
            Self::Protected => {
                !geteuid().is_root()
                    || DESCRIPTOR_PATHS.iter().any(|prefix| path.starts_with(prefix))
            }
            Self::All => true,
        }
    }
}

impl Directory {
    pub fn open(path: &Path, policy: LinkPolicy) -> io::Result<Self> {
        if policy.allows_all_links(path) {
            return Ok(Self { handle: open(path, DIRECTORY_FLAGS, Mode::empty())?.into() });
        }

        match resolve_entry(path, policy)? {
            (directory, None) => Ok(directory),
            (parent, Some(name)) => Err(missing_directory(&parent, &name)),
        }
    }

    /// Opens the directory that has the last name of `path`, and returns that name. The entry may
    /// be missing.
    pub fn open_parent(path: &Path, policy: LinkPolicy) -> io::Result<(Self, &OsStr)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the path does not end with a name",
            ));
        };

        Ok((Self::open(or_current(parent), policy)?, name))
    }

    /// Follows a link at the end of `path` too. Returns the directory that really has the entry,
    /// and the name in it.
    pub fn locate(path: &Path, policy: LinkPolicy) -> io::Result<(Self, OsString)> {
        let real = real_path(path, policy)?;
        let parent = Self::open(real.parent().unwrap_or(&real), policy)?;
        Ok((parent, real.file_name().unwrap_or(".".as_ref()).to_owned()))
    }

    /// Opens a directory, and creates its missing levels with `mode` less the umask.
    pub fn ensure(path: &Path, policy: LinkPolicy, mode: u32) -> io::Result<Self> {
        for ancestor in path.ancestors().take(DEPTH_MAX) {
            if let Some(existing) = ignore_not_found(Self::open(or_current(ancestor), policy))? {
                let missing = path.strip_prefix(ancestor).expect("an ancestor is a prefix");
                return existing.ensure_descendant(missing, mode);
            }
        }

        Err(Errno::ENOENT.into())
    }
}

/// Returns the absolute path without links. Its end may be missing. Open it with
/// [`LinkPolicy::None`], because it may change meanwhile.
pub fn real_path(path: &Path, policy: LinkPolicy) -> io::Result<PathBuf> {
    // On macOS this needs no permission to list the ancestors.
    if policy.allows_all_links(path)
        && let Ok(real) = path.canonicalize()
    {
        return Ok(real);
    }

    let resolver = Resolver::run(path, policy)?;
    let mut real = resolver.current_path();
    real.extend(&resolver.rest);
    Ok(real)
}

/// Opens a file that the operator names, for reading, with [`LinkPolicy::Protected`]. It may be a
/// pipe, as for `<(command)`.
pub fn open_input(path: impl AsRef<Path>) -> io::Result<File> {
    let path = path.as_ref();
    if LinkPolicy::Protected.allows_all_links(path) {
        return File::open(path);
    }

    let (directory, name) = resolve_entry(path, LinkPolicy::Protected)?;
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let name: &OsStr = name.as_deref().unwrap_or(".".as_ref());
    Ok(openat(&directory, name, flags, Mode::empty())?.into())
}

/// Describes the file that [`open_input`] would open.
pub fn input_status(path: impl AsRef<Path>) -> io::Result<EntryStatus> {
    let path = path.as_ref();
    if LinkPolicy::Protected.allows_all_links(path) {
        return Ok(EntryStatus::of(&stat(path)?));
    }

    let (directory, name) = resolve_entry(path, LinkPolicy::Protected)?;
    directory.status(name.as_deref().unwrap_or(".".as_ref()))
}

/// Reads all of [`open_input`].
pub fn read_input(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    open_input(path)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Reads all of [`open_input`], and decodes it as [`swarm_text::decode`] does.
pub fn read_input_text(path: impl AsRef<Path>) -> io::Result<String> {
    swarm_text::read(open_input(path)?)
}

/// Whether the error is about a symbolic link that the [`LinkPolicy`] does not allow.
#[must_use]
pub fn is_refused_link(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<RefusedLink>())
}

#[derive(Debug)]
struct RefusedLink(PathBuf);

impl fmt::Display for RefusedLink {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} is a symbolic link that another user or a task may have made; use the real path",
            self.0.display()
        )
    }
}

impl std::error::Error for RefusedLink {}

/// Returns the directory at `path`. If the last name is missing or no directory, returns its parent
/// and that name.
pub(super) fn resolve_entry(
    path: &Path,
    policy: LinkPolicy,
) -> io::Result<(Directory, Option<OsString>)> {
    let Resolver { mut levels, mut rest, .. } = Resolver::run(path, policy)?;
    let directory = levels.pop().expect("the root is always a level").directory;

    if rest.len() > 1 {
        return Err(missing_directory(&directory, &rest[0]));
    }
    Ok((directory, rest.pop()))
}

/// Returns the error that the kernel has for such a path.
fn missing_directory(parent: &Directory, name: &OsStr) -> io::Error {
    match parent.find(name) {
        Ok(Some(status)) if !status.is_dir() => Errno::ENOTDIR.into(),
        // A directory has appeared only after the lookup.
        Ok(_) => Errno::ENOENT.into(),
        Err(error) => error,
    }
}

fn or_current(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

struct Resolver {
    policy: LinkPolicy,
    /// The directories of the real path so far. The first is `/`.
    levels: Vec<Level>,
    /// The names from the first one that is missing or no directory.
    rest: Vec<OsString>,
    followed_links: usize,
}

struct Level {
    name: OsString,
    directory: Directory,
    writers: Writers,
}

/// The users who decide what the path of an entry in a directory leads to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writers {
    OnlyRoot,
    /// As in `/tmp`, each user adds entries, and cannot rename those of root.
    EntryOwners,
    /// Another user can rename the entries, or the directory itself.
    OtherUsers,
}

impl Resolver {
    fn run(path: &Path, policy: LinkPolicy) -> io::Result<Self> {
        if path.as_os_str().is_empty() {
            return Err(Errno::ENOENT.into());
        }

        let policy = if policy.allows_all_links(path) { LinkPolicy::All } else { policy };
        let mut resolver = Self { policy, levels: Vec::new(), rest: Vec::new(), followed_links: 0 };
        resolver.push_level("/".as_ref(), Directory::open(Path::new("/"), LinkPolicy::All)?)?;
        resolver.append(&std::path::absolute(path)?)?;
        Ok(resolver)
    }

    fn append(&mut self, path: &Path) -> io::Result<()> {
        for component in path.components() {
            let is_past_directories = !self.rest.is_empty();
            match component {
                Component::CurDir | Component::Prefix(_) => {}
                Component::RootDir => self.levels.truncate(1),
                Component::ParentDir if is_past_directories => {
                    return Err(missing_directory(&self.current().directory, &self.rest[0]));
                }
                Component::ParentDir => self.levels.truncate((self.levels.len() - 1).max(1)),
                Component::Normal(name) if is_past_directories => self.rest.push(name.to_owned()),
                Component::Normal(name) => self.enter(name)?,
            }
        }
        Ok(())
    }

    fn enter(&mut self, name: &OsStr) -> io::Result<()> {
        let parent = &self.current().directory;
        let entry = match parent.child(name) {
            Ok(directory) => return self.push_level(name, directory),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                parent.find(name)?
            }
            Err(error) => return Err(error),
        };

        match entry {
            Some(link) if link.is_symlink() => self.follow(name, &link),
            _ => {
                self.rest.push(name.to_owned());
                Ok(())
            }
        }
    }

    fn push_level(&mut self, name: &OsStr, directory: Directory) -> io::Result<()> {
        if self.levels.len() > DEPTH_MAX {
            return Err(too_many_levels());
        }

        let metadata = directory.metadata()?;
        let has_shared_parent =
            self.levels.last().is_some_and(|parent| parent.writers == Writers::OtherUsers);
        let writers = if has_shared_parent || metadata.uid() != ROOT_UID {
            Writers::OtherUsers
        } else if metadata.mode() & WRITABLE_BY_GROUP_OR_OTHERS == 0 {
            Writers::OnlyRoot
        } else if metadata.mode() & STICKY != 0 {
            Writers::EntryOwners
        } else {
            Writers::OtherUsers
        };

        self.levels.push(Level { name: name.to_owned(), directory, writers });
        Ok(())
    }

    fn follow(&mut self, name: &OsStr, link: &EntryStatus) -> io::Result<()> {
        self.followed_links += 1;
        if self.followed_links > LINKS_MAX {
            return Err(Errno::ELOOP.into());
        }

        let refusal = io::Error::other(RefusedLink(self.current_path().join(name)));
        let parent = self.current();
        let target = parent.directory.read_link(name)?;
        // The decision below is about `link`, so the target must be that of the same link.
        if parent.directory.status(name)? != *link {
            return Err(refusal);
        }

        let is_placed_by_root = match parent.writers {
            Writers::OnlyRoot => true,
            // Any user may have made a second name for a link of root.
            Writers::EntryOwners => link.uid == ROOT_UID && link.links == 1,
            Writers::OtherUsers => false,
        };

        match self.policy {
            LinkPolicy::All => self.append(&target),
            LinkPolicy::TopLevel if self.levels.len() == 1 => self.append(&target),
            LinkPolicy::TopLevel | LinkPolicy::None => Err(refusal),
            LinkPolicy::Protected if is_placed_by_root => self.append(&target),
            LinkPolicy::Protected => {
                let shared_directory = self.shared_directory();
                self.append(&target)?;

                let is_harmless = if link.uid == ROOT_UID {
                    shared_directory.is_some_and(|shared| self.current_path().starts_with(shared))
                } else {
                    self.current_owner()? == Some(link.uid)
                };
                if is_harmless { Ok(()) } else { Err(refusal) }
            }
        }
    }

    /// Returns the highest directory of the current path whose entries another user can rename.
    fn shared_directory(&self) -> Option<PathBuf> {
        let index = self.levels.iter().position(|level| level.writers == Writers::OtherUsers)?;
        Some(self.levels[..=index].iter().map(|level| &level.name).collect())
    }

    /// Returns `None` if the path so far does not exist.
    fn current_owner(&self) -> io::Result<Option<u32>> {
        let directory = &self.current().directory;
        match &self.rest[..] {
            [] => Ok(Some(directory.metadata()?.uid())),
            [name] => Ok(directory.find(name)?.map(|status| status.uid)),
            _ => Ok(None),
        }
    }

    fn current(&self) -> &Level {
        self.levels.last().expect("the root is always a level")
    }

    fn current_path(&self) -> PathBuf {
        self.levels.iter().map(|level| &level.name).collect()
    }
}
