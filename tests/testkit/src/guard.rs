//! Removes a testbed, even if its test was killed.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::fcntl::{Flock, FlockArg};

use crate::output::run;

const SWEEP_SCRIPT: &str = include_str!("scripts/sweep.sh");
const GUARD_SCRIPT: &str = include_str!("scripts/guard.sh");

/// Every process of a testbed has this variable, set to the testbed's directory. The sweep finds
/// the processes by it.
pub(crate) const TESTBED_VARIABLE: &str = "SWARM_BED";
/// This file marks the directory of a persistent testbed, and holds its label.
pub(crate) const PERSISTENT_MARKER: &str = "kept";

/// A process that removes the testbed when this value is dropped or the test process exits.
#[derive(Debug)]
pub(crate) struct Guard(Child);

impl Guard {
    /// Starts the guard and waits until it holds the testbed's lock.
    pub(crate) fn start(testbed_dir: &Path) -> Result<Self> {
        fs::write(testbed_dir.join("sweep.sh"), SWEEP_SCRIPT)?;
        let script = testbed_dir.join("guard.sh");
        fs::write(&script, GUARD_SCRIPT)?;
        // The guard has its own process group, so that it survives signals to the test's group. It
        // runs in `/`, so that it keeps no directory busy.
        let mut child = Command::new("sh")
            .process_group(0)
            .arg(&script)
            .arg(testbed_dir)
            .env_remove(TESTBED_VARIABLE)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(testbed_dir.join("guard.log"))?)
            .spawn()
            .context("could not start the guard")?;
        let mut line = String::new();
        let stdout = child.stdout.take().expect("standard output is piped");
        BufReader::new(stdout).read_line(&mut line)?;
        ensure!(line == "guarding\n", "the guard of {} did not start", testbed_dir.display());
        Ok(Self(child))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        if let Err(error) = self.0.wait() {
            eprintln!("could not wait for the testbed's guard: {error}");
        }
    }
}

/// Removes a testbed that has no guard.
pub(crate) fn sweep(testbed_dir: &Path) -> Result<()> {
    // The script is passed inline, because it deletes the testbed's directory.
    let mut command = Command::new("sh");
    command.args(["-c", SWEEP_SCRIPT, "sweep"]).arg(testbed_dir).env_remove(TESTBED_VARIABLE);
    run(command)?.ok()?;
    ensure!(!testbed_dir.exists(), "{} is still there", testbed_dir.display());
    Ok(())
}

/// Whether a running guard holds the testbed's lock.
pub(crate) fn is_guarded(testbed_dir: &Path) -> bool {
    let Ok(file) = File::open(testbed_dir.join("lock")) else {
        return false;
    };
    Flock::lock(file, FlockArg::LockExclusiveNonblock).is_err()
}

/// Waits for a guard that has started to remove the testbed.
pub(crate) fn wait_for_sweep(testbed_dir: &Path) -> Result<()> {
    if let Ok(file) = File::open(testbed_dir.join("lock"))
        && testbed_dir.join("ending").exists()
    {
        drop(Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| error)?);
    }
    Ok(())
}

/// Takes the lock for numbering and listing testbeds, which hides partly created ones.
pub(crate) fn lock_base(base: &Path) -> Result<Flock<File>> {
    fs::create_dir_all(base).with_context(|| format!("could not create {}", base.display()))?;
    let path = base.join("lock");
    let file = File::create(&path).with_context(|| format!("could not open {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusive)
        .map_err(|(_, error)| error)
        .with_context(|| format!("could not lock {}", path.display()))
}

/// Returns the directory that holds all testbeds of this machine.
pub(crate) fn base() -> PathBuf {
    std::env::temp_dir().join("swarm-bed")
}
