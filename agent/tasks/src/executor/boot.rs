//! Tells one boot of the host from the next without the clock, which may be set back at a boot.

use std::sync::LazyLock;
use swarm_files::beneath::read_input_text;
use swarm_host::helpers::Process;

/// A host that is itself a container shares the kernel's id, so the start of its init counts too.
pub(super) fn current_boot() -> Option<String> {
    static BOOT: LazyLock<Option<String>> = LazyLock::new(|| {
        let kernel = read_input_text("/proc/sys/kernel/random/boot_id")
            .inspect_err(|error| tracing::warn!(%error, "could not read the id of this boot"))
            .ok()?;
        Some(format!("{} {}", kernel.trim(), Process::started(1).start_time()))
    });
    BOOT.clone()
}
