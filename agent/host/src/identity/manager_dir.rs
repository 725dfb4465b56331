//! Decides whether the state of a former manager is deleted or set aside.
//!
//! Only the node's own leave, or a demotion in the epoch of that state, deletes it. In every other
//! case it may hold acknowledged writes that exist nowhere else.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use crate::identity::record::RECORD_FILE;
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use swarm_files::{ignore_not_found, rename_durably, sync_dir};
use swarm_pki::CertStore;
use swarm_protocol::EPOCH_FILE;
use swarm_types::Finding;

/// The name of the directory in the agent's state directory.
const NAME: &str = "manager";
/// Followed by a number. The directory is a complete state directory of an agent.
const SET_ASIDE_PREFIX: &str = "set-aside-";
/// The next such directory. It has the certificates and the record of the manager's node, and waits
/// for the manager's state.
const STAGED: &str = "set-aside.staged";

/// The state directory of the local manager.
#[derive(Debug, Clone)]
pub struct ManagerDir {
    state_dir: PathBuf,
}

impl ManagerDir {
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned() }
    }

    pub fn path(&self) -> PathBuf {
        self.state_dir.join(NAME)
    }

    /// Returns the epoch of the state. A manager that was never ready has none.
    pub fn epoch(&self) -> Option<u64> {
        let read =
            ignore_not_found(fs::read_to_string(self.path().join(EPOCH_FILE))).transpose()?;
        // An unreadable file counts as the first epoch, so every later one keeps the state.
        Some(read.ok().and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    pub fn is_older_than(&self, epoch: u64) -> bool {
        self.epoch().is_some_and(|stored| stored < epoch)
    }

    /// Copies the node's certificates and record, which the state needs to run again. Must precede
    /// their replacement. Idempotent.
    pub fn stage_identity(&self) -> io::Result<()> {
        let staged = self.state_dir.join(STAGED);
        if staged.try_exists()? {
            return Ok(());
        }

        let unfinished = staged.with_extension("new");
        let certificates = CertStore::new(&self.state_dir);
        let copies = CertStore::new(&unfinished);
        fs::create_dir_all(copies.dir())?;
        for entry in ignore_not_found(fs::read_dir(certificates.dir()))?.into_iter().flatten() {
            let entry = entry?;
            copy_durably(&entry.path(), &copies.dir().join(entry.file_name()))?;
        }
        ignore_not_found(copy_durably(
            &self.state_dir.join(RECORD_FILE),
            &unfinished.join(RECORD_FILE),
        ))?;

        // The copy counts only after the rename, so a crash never leaves a partial one staged.
        sync_dir(copies.dir())?;
        sync_dir(&unfinished)?;
        rename_durably(&unfinished, &staged)
    }

    /// Sets the state aside if [`Self::stage_identity`] has run, and otherwise deletes it. The
    /// manager must be stopped. A repeated call finishes an interrupted one.
    pub fn discard(&self) -> io::Result<()> {
        let staged = self.state_dir.join(STAGED);
        if !staged.try_exists()? {
            return ignore_not_found(fs::remove_dir_all(self.path())).map(drop);
        }

        // An interrupted call may have moved the state already.
        ignore_not_found(fs::rename(self.path(), staged.join(NAME)))?;
        sync_dir(&staged)?;

        let mut names =
            (1_u64..).map(|number| self.state_dir.join(format!("{SET_ASIDE_PREFIX}{number}")));
        let aside = names.find(|name| !name.exists()).expect("the numbers do not end");
        fs::rename(&staged, &aside)?;
        tracing::warn!(
            directory = %aside.display(),
            "the state of this host's former manager was set aside"
        );
        sync_dir(&self.state_dir)
    }

    /// Returns a warning for each state that was set aside.
    pub fn check_set_aside(&self) -> Vec<Finding> {
        const CHECK: &str = "epoch";
        let entries = match fs::read_dir(&self.state_dir) {
            Ok(entries) => entries.flatten(),
            Err(error) => {
                return vec![Finding::warning(
                    CHECK,
                    format!("{}: {error}", self.state_dir.display()),
                    "Check the disk",
                )];
            }
        };

        let is_set_aside = |entry: &fs::DirEntry| {
            entry.file_name().to_string_lossy().starts_with(SET_ASIDE_PREFIX)
        };
        let describe = |entry: fs::DirEntry| {
            let message = format!(
                "{} holds the state of a former manager, with writes that the swarm may lack",
                entry.path().display()
            );
            Finding::warning(
                CHECK,
                message,
                "Read it as docs/concepts/recovery.md describes, or delete it, because it contains \
                 the secrets",
            )
        };
        entries.filter(is_set_aside).map(describe).collect()
    }
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_state(root: &Path) -> ManagerDir {
        for (path, text) in [
            ("manager/epoch", "5"),
            ("certificates/swarm-node.crt", "manager"),
            (RECORD_FILE, "{}"),
        ] {
            fs::create_dir_all(root.join(path).parent().expect("a parent")).expect("a directory");
            fs::write(root.join(path), text).expect("writes");
        }
        ManagerDir::new(root)
    }

    #[test]
    fn a_demotion_deletes_the_state() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = create_state(root.path());
        assert!(dir.is_older_than(6) && !dir.is_older_than(5));
        dir.discard().expect("deletes");
        assert!(!dir.path().exists() && !dir.is_older_than(6) && dir.check_set_aside().is_empty());
    }

    #[test]
    fn each_replaced_state_is_kept_with_the_certificate_of_its_manager() {
        let root = tempfile::tempdir().expect("a directory");
        for number in 1..=2 {
            let dir = create_state(root.path());
            dir.stage_identity().expect("copies");
            fs::write(root.path().join("certificates/swarm-node.crt"), "worker").expect("writes");
            dir.stage_identity().expect("is done");
            dir.discard().expect("sets aside");
            dir.discard().expect("is done");
            let read = |path| {
                fs::read_to_string(root.path().join(format!("set-aside-{number}/{path}")))
                    .expect("is kept")
            };
            assert_eq!(
                ["manager/epoch", "certificates/swarm-node.crt", RECORD_FILE].map(read),
                ["5", "manager", "{}"]
            );
            assert_eq!(dir.check_set_aside().len(), number);
        }
    }
}
