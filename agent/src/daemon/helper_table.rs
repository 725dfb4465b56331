//! Lists all kinds of helper processes. [`swarm_host::helpers`] explains how to add one.

use swarm_host::{helpers::HelperTable, supervisor};
use swarm_tasks::{executor::job_standby, volumes};

/// The subcommands, the start and the stop of the agent, the doctor and the clean-up walk this
/// table.
pub const HELPERS: HelperTable = HelperTable(&[
    supervisor::MANAGER,
    swarm_network::PROXY,
    swarm_network::TUNNEL,
    swarm_network::DNS_STANDBY,
    swarm_network::DRIVER_STANDBY,
    job_standby::JOB_STANDBY,
    volumes::FREEZER,
    volumes::BACKUP,
]);

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        collections::BTreeSet,
        fs::{self, File},
        io::Read as _,
        path::Path,
        process::{Command, Stdio},
    };
    use swarm_host::helpers::{Lifetime, Locator, Program, Starter, lock_before_exec};

    #[test]
    fn the_declarations_are_consistent() {
        let mut names = BTreeSet::new();
        for helper in HELPERS.0 {
            assert!(names.insert(helper.name), "{helper:?}");

            if let Starter::Table = helper.starter {
                assert!(matches!(helper.program, Program::Agent(_)), "{helper:?}");
                assert!(matches!(helper.locator, Locator::StateDirArgument), "{helper:?}");
                assert_ne!(helper.lifetime, Lifetime::EndsWithAgent, "{helper:?}");
            }
        }
    }

    #[test]
    fn the_released_subcommands_exist() {
        let released =
            "tunnel dns-standby driver-standby start-driver-standby job-standby frozen-copy";
        for subcommand in released.split(' ') {
            assert!(HELPERS.find_main(subcommand.as_ref()).is_some(), "{subcommand}");
        }

        assert!(HELPERS.find_main("manager".as_ref()).is_none());
        assert!(HELPERS.find_main("--clean-up".as_ref()).is_none());
    }

    /// A shell stands in for each process, and its script has the name of the first argument.
    #[tokio::test]
    async fn only_their_own_agent_finds_the_released_helpers() {
        let dir = tempfile::tempdir().unwrap();
        let other_dir = tempfile::tempdir().unwrap();
        let state_dir = dir.path().to_str().unwrap();
        let helpers: [(&[&str], &str); 6] = [
            (&["manager"], "/dev/null"),
            (&["tunnel"], "tunnel.log"),
            (&["dns-standby", state_dir], "/dev/null"),
            (&["driver-standby", "4711", "network"], "driver.journal"),
            (&["job-standby", "unix:///docker.sock"], "completed-jobs"),
            (&["frozen-copy", "unix:///docker.sock", state_dir], "/dev/null"),
        ];

        for (arguments, output) in helpers {
            let name = arguments[0];
            // A subshell reports the start, so the output of the shell itself never changes.
            fs::write(dir.path().join(name), "(echo >&2); read line").unwrap();
            let mut command = Command::new("sh");
            command.args(arguments).current_dir(state_dir);
            command.stdout(File::create(dir.path().join(output)).unwrap());
            if name == "manager" {
                lock_before_exec(&mut command, &dir.path().join("manager.lock")).unwrap();
            }

            let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
            child.stderr.take().unwrap().read_exact(&mut [0]).unwrap();

            assert_eq!(find_names(dir.path()).await, BTreeSet::from([name]));
            assert!(find_names(other_dir.path()).await.is_empty());
            child.wait().unwrap();
        }
    }

    async fn find_names(state_dir: &Path) -> BTreeSet<&'static str> {
        let running = HELPERS.find_all(state_dir).await.unwrap();
        running.iter().map(|running| running.helper.name).collect()
    }
}
