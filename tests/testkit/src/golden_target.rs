//! Reads the backups of past releases from `tests/golden/repositories`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::golden::list_releases;
use crate::output::run;

/// The target that `scripts/golden-repositories.sh` recorded for one release.
#[derive(Debug)]
pub struct GoldenTarget {
    dir: PathBuf,
}

impl GoldenTarget {
    /// Each repository of data has one snapshot for each run. The runs count from one.
    pub const RUNS: usize = 2;

    /// Returns the targets of all releases. Fails if there is none.
    pub fn all() -> Result<Vec<Self>> {
        Ok(list_releases("repositories")?.into_iter().map(|dir| Self { dir }).collect())
    }

    /// Returns the minor release, as `MAJOR.MINOR`.
    #[must_use]
    pub fn release(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Returns the text of the key file.
    pub fn key(&self) -> Result<String> {
        Ok(String::from_utf8(self.read("key")?)?)
    }

    /// Returns the Unix time of the recording.
    pub fn recorded_at(&self) -> Result<i64> {
        Ok(String::from_utf8(self.read("recorded-at")?)?.trim_end().parse()?)
    }

    /// Creates the directory, with a copy of the target in it.
    pub fn unpack(&self, destination: &Path) -> Result<()> {
        fs::create_dir_all(destination)?;

        let mut command = Command::new("tar");
        command.arg("-xzf").arg(self.dir.join("target.tar.gz")).arg("-C").arg(destination);
        run(command)?.ok().map(drop)
    }

    /// Returns the output of a dump command, or the listing of a tree. `name` is that of the
    /// repository, without its folder and its id.
    pub fn contents(&self, name: &str, run_number: usize) -> Result<Vec<u8>> {
        self.read(&format!("contents/{name}.{run_number}"))
    }

    /// Checks that a directory or a file has the contents and the metadata that a run has saved.
    pub fn expect_tree(&self, name: &str, run_number: usize, path: &Path) -> Result<()> {
        let expected = String::from_utf8(self.contents(name, run_number)?)?;

        let mut command = Command::new("python3");
        command.args(["-c", include_str!("scripts/list_tree.py")]).arg(path);
        let actual = run(command)?.ok()?;

        ensure!(
            actual == expected.trim_end(),
            "{name}.{run_number} of {} should be\n{expected}but is\n{actual}",
            self.release()
        );
        Ok(())
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        let path = self.dir.join(name);
        fs::read(&path).with_context(|| format!("could not read {}", path.display()))
    }
}
