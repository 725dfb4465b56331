//! Checks that no restricted task has chosen, or can change, where the source of a bind leads.
//!
//! A source may pass symbolic links only within the directories of the operating system. Elsewhere
//! a task may have left the link under an earlier grant.

#![expect(
    clippy::disallowed_methods,
    reason = "this only observes the path that the engine resolves, and opens no file"
)]

use std::{
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Component, Path, PathBuf},
};
use swarm_protocol::restriction::Restriction;

/// The kernel's limit for one path.
const LINKS_MAX: usize = 40;
pub(super) const WRITABLE_BY_GROUP_OR_OTHERS: u32 = 0o022;

/// The engine resolves the path again at the start and for each `docker cp`. Blocks.
pub(super) fn check_bind(
    source: &Path,
    restriction: &Restriction,
    is_system_path: impl Fn(&Path) -> bool,
) -> Result<(), String> {
    if source.components().any(|component| component == Component::ParentDir) {
        return Err("a restricted stack cannot use `..`".to_owned());
    }

    let resolved = ResolvedPath::of(source)
        .map_err(|error| format!("cannot resolve {}: {error}", source.display()))?;
    let ResolvedPath { real, links, .. } = &resolved;

    for granted in &restriction.writable_binds {
        if resolved.passes_below(&ResolvedPath::real_or_literal(Path::new(granted))) {
            return Err(format!(
                "a restricted stack may write to {granted}, and could replace the source with a \
                 symbolic link"
            ));
        }
    }

    let is_protected =
        |dir: &Path| dir.metadata().is_ok_and(|dir| dir.mode() & WRITABLE_BY_GROUP_OR_OTHERS == 0);
    let may_follow = |link: &Path| {
        is_system_path(link) && is_system_path(real) && link.parent().is_some_and(is_protected)
    };
    if let Some(link) = links.iter().find(|link| !may_follow(link)) {
        return Err(format!(
            "{} is a symbolic link, which a restricted stack cannot follow; the real path is {}: \
             grant and mount that one",
            link.display(),
            real.display()
        ));
    }

    Ok(())
}

#[derive(Default)]
pub(super) struct ResolvedPath {
    /// May not exist.
    real: PathBuf,
    links: Vec<PathBuf>,
    /// Each entry of a directory that the kernel looks up.
    pub(super) entries: Vec<PathBuf>,
}

impl ResolvedPath {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let mut resolved = Self::default();
        resolved.append(path).map(|()| resolved)
    }

    /// For the source of another mount. No task can mount a path that does not resolve.
    pub(super) fn real_or_literal(path: &Path) -> PathBuf {
        Self::of(path).map_or_else(|_| path.to_owned(), |resolved| resolved.real)
    }

    /// Whether a writer of `directory` can replace a component of this path.
    pub(super) fn passes_below(&self, directory: &Path) -> bool {
        self.entries.iter().any(|entry| entry.starts_with(directory) && entry != directory)
    }

    fn append(&mut self, path: &Path) -> io::Result<()> {
        for component in path.components() {
            if component == Component::ParentDir {
                self.real.pop();
                continue;
            }

            self.real.push(component);
            self.entries.push(self.real.clone());
            match self.real.read_link() {
                Ok(_) if self.links.len() == LINKS_MAX => {
                    return Err(io::Error::other("too many levels of symbolic links"));
                }
                Ok(target) => {
                    self.links.push(self.real.clone());
                    self.real.pop();
                    self.append(&target)?;
                }
                // The entry is missing, or no link.
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn a_bind_follows_only_the_links_of_the_system_and_has_no_writable_parent() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for (path, mode) in
            [("real/inner", 0o755), ("etc", 0o755), ("etc/shop", 0o755), ("etc/open", 0o777)]
        {
            fs::create_dir_all(root.join(path)).unwrap();
            fs::set_permissions(root.join(path), fs::Permissions::from_mode(mode)).unwrap();
        }
        let links = "link=real in=etc etc/localtime=../etc/utc etc/utc=./zone etc/out=../real etc/alias=shop etc/loop=loop etc/open/a=../zone";
        for (link, target) in links.split(' ').filter_map(|pair| pair.split_once('=')) {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let writable_binds =
            ["data", "etc/alias"].map(|path| root.join(path).display().to_string()).into();
        let restriction = Restriction { writable_binds, ..Restriction::default() };
        let check = |path| {
            check_bind(&root.join(path), &restriction, |path| path.starts_with(root.join("etc")))
        };
        for path in [
            "real/inner",
            "real/missing",
            "data",
            "data/",
            "database",
            "etc/localtime",
            "etc/alias",
        ] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        for path in
            "link link/ link/. link/missing real/../real data/inner in etc/out etc/alias/a etc/shop/a etc/loop etc/open/a".split(' ')
        {
            assert!(check(path).is_err(), "{path}");
        }
        assert!(
            check("link/inner")
                .unwrap_err()
                .contains(&format!("the real path is {}/real/inner", root.display()))
        );
    }
}
