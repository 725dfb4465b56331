//! Removes a tree of any depth with three descriptors and without recursion.

use super::{
    directory::{DIRECTORY_FLAGS, Directory},
    status::FileId,
};
use crate::ignore_not_found;
use nix::{fcntl::openat, sys::stat::Mode};
use std::{
    ffi::{OsStr, OsString},
    io,
};

/// A directory above the current one.
struct Ancestor {
    id: FileId,
    /// The subdirectory that the removal has entered.
    entered: OsString,
    remaining: Vec<OsString>,
}

impl Directory {
    /// Removes an entry of any kind with all that is below it. A missing entry is no error.
    ///
    /// This directory should be private. Otherwise its owner can rename a tree that only root may
    /// delete to `name`.
    pub fn remove_tree(&self, name: impl AsRef<OsStr>) -> io::Result<()> {
        let mut current = self.try_clone()?;
        let mut remaining = vec![name.as_ref().to_owned()];
        let mut ancestors = Vec::new();

        loop {
            if let Some(name) = remaining.pop() {
                match current.find(&name)? {
                    Some(status) if status.is_dir() => {
                        let child = current.child(&name)?;
                        ancestors.push(Ancestor { id: current.id()?, entered: name, remaining });
                        remaining = child.names()?.collect::<io::Result<_>>()?;
                        current = child;
                    }
                    Some(_) => _ = ignore_not_found(current.remove_file(&name))?,
                    None => {}
                }
            } else if let Some(ancestor) = ancestors.pop() {
                current = current.return_to_parent(ancestor.id)?;
                ignore_not_found(current.remove_empty_child(&ancestor.entered))?;
                remaining = ancestor.remaining;
            } else {
                return Ok(());
            }
        }
    }

    /// `..` leads elsewhere after another process has moved this directory.
    fn return_to_parent(&self, expected: FileId) -> io::Result<Self> {
        let parent = Self { handle: openat(self, "..", DIRECTORY_FLAGS, Mode::empty())?.into() };
        if parent.id()? == expected {
            Ok(parent)
        } else {
            Err(io::Error::other("a process moved a directory during its removal"))
        }
    }
}
