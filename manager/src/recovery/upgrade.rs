//! Converts the state directory of an earlier release. `swarm_state::upgrade` converts the state
//! in it.
//!
//! | Format | Directory |
//! |---|---|
//! | 1 | The member file names no format, and sled has all log entries. |
//! | 2 | Large log entries are outside sled. The log still reads those inside. |

use super::member::{DIRECTORY_FORMAT, MemberFile};
use std::{io, path::Path};

/// Must precede any other write to the directory, so that the earlier release refuses it instead of
/// taking it for damaged.
pub(super) fn convert_directory(dir: &Path, member: &MemberFile) -> io::Result<()> {
    let stored_format = MemberFile::load_format(dir)?.unwrap_or(1);
    if stored_format < DIRECTORY_FORMAT { member.save(dir) } else { Ok(()) }
}
