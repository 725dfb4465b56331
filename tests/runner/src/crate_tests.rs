//! Lists and runs the `#[test]` functions of the programs that Cargo has built.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use swarm_testkit::{repository_root, run, run_with_timeout};

use super::results::Results;
use crate::scenario::{CHECK_TIMEOUT, Outcome};
use crate::size::{IgnoreReason, Size};

#[derive(Clone)]
pub(super) struct CrateTest {
    program: TestProgram,
    name: String,
    /// The reason of an `#[ignore]` attribute that no run honours.
    skip_reason: Option<String>,
    is_ignored: bool,
}

#[derive(Clone)]
struct TestProgram {
    path: PathBuf,
    crate_dir: PathBuf,
    needs_program: bool,
}

/// Reads Cargo's messages until its build ends. Passes the tests of each program to `on_test` as
/// soon as they can run.
pub(super) fn list(
    messages: impl BufRead,
    sizes: &[Size],
    mut on_test: impl FnMut(CrateTest),
) -> Result<()> {
    // An integration test can start the program of its crate, which Cargo may finish later.
    let mut waiting = Vec::<TestProgram>::new();
    let mut crates_with_program = BTreeSet::new();

    for line in messages.lines() {
        let message: Value = serde_json::from_str(&line?).context("not a message of Cargo")?;
        if message["reason"] == "build-finished" {
            ensure!(message["success"] == true, "their build has failed, see above");
            ensure!(waiting.is_empty(), "the build lacks the program of an integration test");
            return Ok(());
        }

        let Some(path) = message["executable"].as_str() else { continue };
        let manifest = message["manifest_path"].as_str().map(Path::new);
        let crate_dir = manifest.and_then(Path::parent).context("no manifest")?.to_owned();
        if message["profile"]["test"] == true {
            let has_program =
                ["src/main.rs", "src/bin"].iter().any(|at| crate_dir.join(at).exists());
            let needs_program = has_program && message["target"]["kind"][0] == "test";
            waiting.push(TestProgram { path: path.into(), crate_dir, needs_program });
        } else {
            crates_with_program.insert(crate_dir);
        }

        let can_run = |tests: &mut TestProgram| {
            !tests.needs_program || crates_with_program.contains(&tests.crate_dir)
        };
        for program in waiting.extract_if(.., can_run) {
            program.list_tests(sizes)?.into_iter().for_each(&mut on_test);
        }
    }

    bail!("their build has not finished")
}

impl CrateTest {
    /// For example `manager/core/planner drain::a_task_moves`.
    pub(super) fn full_name(&self) -> String {
        let dir = &self.program.crate_dir;
        format!("{} {}", dir.strip_prefix(repository_root()).unwrap_or(dir).display(), self.name)
    }

    pub(super) fn run(&self, results: &Results) {
        let started_at = Instant::now();
        let outcome = match &self.skip_reason {
            Some(reason) => Outcome::Skipped(format!("{} is ignored: {reason:?}", self.name)),
            None => self
                .run_process()
                .map_or_else(|error| Outcome::Failed(format!("{error:#}")), |()| Outcome::Passed),
        };
        results.record(self.full_name(), outcome, started_at.elapsed());
        results.record_time(self.full_name(), started_at.elapsed());
    }

    fn run_process(&self) -> Result<()> {
        let mut command =
            self.program.command(&["--exact", "--include-ignored", "--nocapture", &self.name]);
        if !self.is_ignored && nix::unistd::geteuid().is_root() {
            command = without_admin_capabilities(&command, &self.program.crate_dir);
        }
        let printed = run_with_timeout(command, CHECK_TIMEOUT, None)?.ok()?;
        ensure!(
            printed.contains("test result: ok. 1 passed"),
            "the program ended before its test:\n{printed}"
        );
        Ok(())
    }
}

/// Lets root notice a test that would fail for other users.
fn without_admin_capabilities(command: &Command, dir: &Path) -> Command {
    let mut limited = Command::new("setpriv");
    limited.args([
        "--inh-caps=-all",
        "--bounding-set=-sys_admin,-net_admin,-net_raw,-net_bind_service",
    ]);
    limited.arg(command.get_program()).args(command.get_args()).current_dir(dir);
    limited
}

impl TestProgram {
    fn list_tests(&self, sizes: &[Size]) -> Result<Vec<CrateTest>> {
        let ignored = self.list_names(&["--ignored"])?;

        let mut tests = Vec::new();
        for name in self.list_names(&[])? {
            let is_ignored = ignored.contains(&name);
            let (size, skip_reason) = if is_ignored {
                let reason = self.read_ignore_reason(&name)?;
                match IgnoreReason::parse(&reason) {
                    IgnoreReason::RunsIn(size) => (size, None),
                    IgnoreReason::RunsElsewhere => continue,
                    IgnoreReason::Unknown => (Size::Test, Some(reason)),
                }
            } else {
                (Size::Unit, None)
            };

            if sizes.contains(&size) {
                tests.push(CrateTest { program: self.clone(), name, skip_reason, is_ignored });
            }
        }
        Ok(tests)
    }

    fn list_names(&self, flags: &[&str]) -> Result<Vec<String>> {
        let lines =
            run(self.command(&[&["--list", "--format", "terse"], flags].concat()))?.lines()?;
        Ok(lines.iter().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// A program prints the reason only when it is asked to run the test.
    fn read_ignore_reason(&self, name: &str) -> Result<String> {
        let lines = run(self.command(&["--exact", name]))?.lines()?;
        Ok(lines
            .iter()
            .find_map(|line| Some(line.split_once(" ... ignored, ")?.1.to_owned()))
            .unwrap_or_default())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments).current_dir(&self.crate_dir);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn list_own_tests(last_message: &str, size: Size) -> Result<Vec<String>> {
        let program = json!({
            "executable": std::env::current_exe()?,
            "manifest_path": "/Cargo.toml",
            "profile": {"test": true},
        });

        let mut samples = Vec::new();
        list(format!("{program}\n{last_message}").as_bytes(), &[size], |test| {
            samples.extend(test.name.split_once("::sample_").map(|(_, name)| name.to_owned()));
        })?;
        Ok(samples)
    }

    #[test]
    #[ignore = "needs more than the hosts do"]
    fn sample_with_other_needs() {}

    #[test]
    #[ignore = "not a test: a sample for the listing"]
    fn sample_entry_point() {}

    #[test]
    #[ignore = "needs root"]
    fn sample_for_root() {
        assert!(nix::unistd::geteuid().is_root());
    }

    #[test]
    fn the_reason_of_an_ignored_test_selects_its_run() {
        let finished = r#"{"reason": "build-finished", "success": true}"#;
        assert_eq!(list_own_tests(finished, Size::Test).unwrap(), ["for_root"]);
        assert_eq!(list_own_tests(finished, Size::TestAll).unwrap(), ["with_other_needs"]);
        assert!(list_own_tests(finished, Size::Unit).unwrap().is_empty());
    }

    #[test]
    fn an_integration_test_waits_for_the_program_of_its_crate() {
        let artifact = |kind| {
            json!({
                "executable": std::env::current_exe().unwrap(),
                "manifest_path": env!("CARGO_MANIFEST_PATH"),
                "profile": {"test": kind == "test"},
                "target": {"kind": [kind]},
            })
        };
        let count_started = |messages: String| {
            let mut count = 0;
            list(messages.as_bytes(), &[Size::Test], |_| count += 1).expect_err("it has no end");
            count
        };

        assert_eq!(count_started(artifact("test").to_string()), 0);
        assert_eq!(count_started(format!("{}\n{}", artifact("test"), artifact("bin"))), 1);
    }

    #[test]
    fn a_failed_or_interrupted_build_is_an_error() {
        for last_message in [r#"{"reason": "build-finished", "success": false}"#, ""] {
            assert!(list_own_tests(last_message, Size::Test).is_err());
        }
    }
}
