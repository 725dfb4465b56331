//! Sets the limits of the process, and gives up root.

use nix::{
    sys::{
        prctl,
        resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit},
    },
    unistd,
};
use std::io;

/// The default of `fs.nr_open`, which bounds the limit.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// Returns the limit on open files. Must run before the first thread starts, because `no_new_privs`
/// is a flag of each thread.
pub(super) fn set_limits() -> io::Result<usize> {
    prctl::set_no_new_privs()?;

    let set = |resource, limit| setrlimit(resource, limit, limit).map(|()| limit);
    // A core dump would have the private keys.
    set(Resource::RLIMIT_CORE, 0)?;

    // Only a process with CAP_SYS_RESOURCE may exceed the hard limit.
    let hard_limit = match getrlimit(Resource::RLIMIT_NOFILE)? {
        (_, RLIM_INFINITY) => OPEN_FILES_MAX,
        (_, hard_limit) => hard_limit,
    };
    let limit = set(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX)
        .or_else(|_| set(Resource::RLIMIT_NOFILE, hard_limit))?;
    Ok(usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Changes the user and the group of all threads, which also clears their capabilities.
pub(super) fn drop_root(ids: Option<(u32, u32)>) -> io::Result<()> {
    std::env::set_current_dir("/")?;

    if let Some((uid, gid)) = ids {
        unistd::setgroups(&[])?;
        unistd::setresgid(gid.into(), gid.into(), gid.into())?;
        unistd::setresuid(uid.into(), uid.into(), uid.into())?;
    }

    // Other processes of the same user must not read the keys. A change of the user resets this
    // flag, so it comes last.
    Ok(prctl::set_dumpable(false)?)
}
