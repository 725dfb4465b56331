//! Injects a wrong clock, slow or failing syncs, or a kernel without WireGuard into running
//! processes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::output::run;

const LIBRARY: &str = "faults.so";
const SETTINGS: &str = "faults.settings";

/// Injects faults into all processes that were started with [`FaultInjector::env`], and into their
/// children.
#[derive(Debug)]
pub struct FaultInjector {
    dir: PathBuf,
    /// The processes have this file mapped, so it is written in place.
    settings: File,
}

impl FaultInjector {
    /// Compiles the preload library in `dir`, which needs a C compiler. No fault is active at
    /// first.
    pub fn new(dir: &Path) -> Result<Self> {
        fs::write(dir.join("faults.c"), include_str!("faults.c"))?;
        let mut compile = Command::new("cc");
        compile.current_dir(dir).args(["-shared", "-fPIC", "-O2", "-o", LIBRARY, "faults.c"]);
        run(compile)?.ok()?;
        let settings = File::create(dir.join(SETTINGS))?;
        settings.set_len(32)?;
        Ok(Self { dir: dir.to_owned(), settings })
    }

    /// Returns the environment variables that enable fault injection in a process.
    #[must_use]
    pub fn env(&self) -> Vec<(String, String)> {
        let variable =
            |name: &str, file| (name.to_owned(), self.dir.join(file).display().to_string());
        vec![variable("LD_PRELOAD", LIBRARY), variable("SWARM_FAULTS", SETTINGS)]
    }

    /// Sets the wall clock ahead of the real one, or behind it if `seconds` is negative.
    pub fn set_clock_offset(&self, seconds: i64) -> Result<()> {
        Ok(self.settings.write_all_at(&seconds.to_ne_bytes(), 0)?)
    }

    /// Delays each `fsync` and `fdatasync`.
    pub fn set_sync_delay(&self, delay: Duration) -> Result<()> {
        Ok(self.settings.write_all_at(&i64::try_from(delay.as_millis())?.to_ne_bytes(), 8)?)
    }

    /// Makes the kernel refuse new WireGuard devices, so that an agent uses its userspace tunnel.
    pub fn hide_wireguard(&self) -> Result<()> {
        Ok(self.settings.write_all_at(&1_i64.to_ne_bytes(), 24)?)
    }

    /// Makes each sync fail with `EIO`, or work again.
    pub fn set_syncs_fail(&self, fail: bool) -> Result<()> {
        Ok(self.settings.write_all_at(&i64::from(fail).to_ne_bytes(), 16)?)
    }
}
