use super::*;
use std::{os::unix::process::CommandExt as _, path::Path, process::Stdio, time::Duration};

/// The test program stands in for the agent, and takes the subcommand for the name of a test.
const fn declare(test: &'static str, lifetime: Lifetime) -> Helper {
    Helper {
        name: test,
        program: Program::Agent(|_| Ok(())),
        starter: Starter::Table,
        lifetime,
        locator: Locator::StateDirArgument,
    }
}

/// In a process that the table has started, this idles as long as the state directory exists.
fn act_as_helper() {
    let arguments = Vec::from_iter(std::env::args());
    if let [program, _, state_dir] = &arguments[..]
        && program == "swarm-agent"
    {
        while Path::new(state_dir).exists() {
            std::thread::sleep(Duration::from_millis(100));
        }
        std::process::exit(0);
    }
}

async fn find(table: HelperTable, state_dir: &Path) -> Vec<Process> {
    table.find_all(state_dir).await.unwrap().iter().map(|running| running.process).collect()
}

/// `/proc` shows the arguments of a process shortly after its spawn has returned.
async fn wait_for_process(table: HelperTable, state_dir: &Path) -> Process {
    let search = async {
        loop {
            if let [process] = find(table, state_dir).await[..] {
                return process;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), search).await.expect("one process runs")
}

#[tokio::test]
async fn a_helper_survives_a_restart_and_ends_with_the_clean_up() {
    const TABLE: HelperTable = HelperTable(&[declare(
        "a_helper_survives_a_restart_and_ends_with_the_clean_up",
        Lifetime::OutlivesAgent,
    )]);
    act_as_helper();
    let dir = tempfile::tempdir().unwrap();
    TABLE.take_over(dir.path()).await;
    let process = wait_for_process(TABLE, dir.path()).await;

    TABLE.hand_over(dir.path());
    TABLE.take_over(dir.path()).await;
    assert_eq!(find(TABLE, dir.path()).await, [process]);

    assert!(TABLE.end_all(dir.path()).await.unwrap().is_empty());
    assert!(!process.is_alive());
}

#[tokio::test]
async fn a_standby_runs_only_between_two_agents() {
    const TABLE: HelperTable = HelperTable(&[declare(
        "a_standby_runs_only_between_two_agents",
        Lifetime::UntilAgentReturns,
    )]);
    act_as_helper();
    let dir = tempfile::tempdir().unwrap();
    TABLE.take_over(dir.path()).await;
    assert!(find(TABLE, dir.path()).await.is_empty());

    TABLE.hand_over(dir.path());
    let process = wait_for_process(TABLE, dir.path()).await;

    TABLE.take_over(dir.path()).await;
    assert!(!process.is_alive());
}

#[tokio::test]
async fn the_clean_up_only_waits_for_a_helper_that_ends_with_the_agent() {
    const TABLE: HelperTable = HelperTable(&[Helper {
        name: "undo",
        program: Program::Separate,
        starter: Starter::Module,
        lifetime: Lifetime::EndsWithAgent,
        locator: Locator::Child("slow-undo"),
    }]);
    let dir = tempfile::tempdir().unwrap();
    let mut command = TABLE.0[0].command_for(Path::new("sh"));
    let mut child = command.arg0("/bin/slow-undo").stdin(Stdio::piped()).spawn().unwrap();
    wait_for_process(TABLE, dir.path()).await;

    tokio::time::pause();
    let remaining = TABLE.end_all(dir.path()).await.unwrap();

    // `wait` closes the input of the shell.
    assert!(child.wait().unwrap().success());
    assert_eq!(remaining.len(), 1);
}
