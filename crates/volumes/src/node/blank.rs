//! Decides whether a directory holds data, without a walk.
//!
//! For example, a volume has only `php-fpm.sock`, and a new disk has only `lost+found`. A task loses
//! nothing if it starts without them.

use std::io;
use swarm_files::beneath::{Directory, FileType};

/// A directory with more entries counts as one with files.
const ENTRIES_MAX: usize = 64;

/// Whether the directory has nothing but sockets, pipes and an empty `lost+found`.
pub fn is_blank_directory(directory: &Directory) -> io::Result<bool> {
    for (index, name) in directory.names()?.enumerate() {
        if index == ENTRIES_MAX {
            return Ok(false);
        }

        let name = name?;
        let is_data = match directory.find(&name)?.map(|entry| entry.kind) {
            Some(FileType::Socket | FileType::Fifo) => false,
            Some(FileType::Directory) if name == "lost+found" => {
                !directory.child(&name)?.is_empty()?
            }
            // An entry that is gone by now may have been renamed.
            Some(_) | None => true,
        };
        if is_data {
            return Ok(false);
        }
    }

    Ok(true)
}
