//! Tells a slow server from one that hangs, by its directory in `/proc`.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use std::{fs, path::Path};

/// Returns the counters of page faults and of CPU time.
pub fn read_work(process: &Path) -> Option<Vec<String>> {
    Some(read_stat(process)?.get(7..15)?.to_vec())
}

/// The timers of an engine that hangs also use some CPU time, but its threads sleep.
pub fn waits_for_cpu_or_disk(process: &Path) -> bool {
    let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
    threads
        .filter_map(|thread| read_stat(&thread.path()))
        .any(|stat| matches!(stat[0].as_str(), "R" | "D"))
}

/// Returns the fields that follow the name of the command. The first one is the state.
fn read_stat(process: &Path) -> Option<Vec<String>> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    Some(fields.split(' ').map(str::to_owned).collect())
}
