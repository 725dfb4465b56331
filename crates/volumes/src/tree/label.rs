//! Decides the SELinux labels of restored files.
//!
//! A label belongs to its host, so no copy, archive or backup carries one. The engine labels a
//! volume at each start of a container, but not a bind. If the operator has labelled
//! `/srv/shop/data` for containers, a restore of that path must keep the label.

use super::walk;
use crate::error::Result;
use swarm_files::beneath::Inode;

/// The extended attribute that holds the SELinux label of a file.
pub const SELINUX_XATTR: &[u8] = b"security.selinux";

/// Gives `new`, and all files below it, the label of the file or directory that it will replace.
pub(crate) fn inherit_label(new: Inode, replaced: &Inode) -> Result {
    let Some(label) = read_label(replaced)? else { return Ok(()) };
    // Both have inherited the label of their parent, or the file system has one label for all files.
    if read_label(&new)?.as_ref() == Some(&label) {
        return Ok(());
    }

    if new.metadata.is_dir() {
        walk(&new.into_directory()?, &mut |_, inode| Ok(inode.set_xattr(SELINUX_XATTR, &label)?))
    } else {
        Ok(new.set_xattr(SELINUX_XATTR, &label)?)
    }
}

fn read_label(inode: &Inode) -> Result<Option<Vec<u8>>> {
    // Only the list succeeds on a file system without extended attributes.
    if !inode.xattr_names()?.iter().any(|name| name == SELINUX_XATTR) {
        return Ok(None);
    }
    Ok(inode.read_xattr(SELINUX_XATTR)?)
}
