//! Does all file work in places that another party can write: volumes, binds, the target of the
//! backups, and the operator's folders.
//!
//! The user `ops` owns `/srv/shop`, and root restores `/srv/shop/data`. If root wrote to
//! `/srv/shop/.staging/tree/file`, `ops` could exchange `.staging` for a link to `/etc` between two
//! files. Root therefore opens each directory once, as a [`Directory`], and names only single
//! entries of it. A rename then moves root's work along with the directory, and never redirects it.
//!
//! Invariants:
//! - A path from outside is resolved once, and a [`LinkPolicy`] says which of its symbolic links to
//!   follow.
//! - Below a [`Directory`] no call follows a symbolic link or `..`.
//! - Below a [`Directory`] no call opens a pipe or a device, because the opening blocks or has
//!   effects.
//! - A replacement writes a new file, so it never writes through a hard link that another party has
//!   made.
//!
//! A lookup of several names uses `openat2`. Linux before 5.6 and macOS lack it, and get the same
//! result from one `openat` per name.
//!
//! `crates/files/clippy-for-users.toml` keeps the calls that take a path out of the crates that use
//! this module.

mod directory;
#[cfg(target_os = "linux")]
mod inode;
mod output_file;
mod remove;
mod resolve;
mod status;

#[cfg(test)]
mod tests;

pub use directory::Directory;
#[cfg(target_os = "linux")]
pub use inode::{Inode, descriptor_path};
pub use output_file::{OutputFile, PartialFile, random_name};
pub use resolve::{
    LinkPolicy, input_status, is_refused_link, open_input, read_input, read_input_text, real_path,
};
pub use status::{EntryStatus, FileId, FileType};

/// The most levels of directories in a path or in a walk. It bounds the stack and the open
/// descriptors.
pub const DEPTH_MAX: usize = 200;
