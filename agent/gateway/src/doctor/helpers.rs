//! Finds the helper processes that a signal has suspended.
//!
//! After `kill -STOP`, the tunnel keeps its port and its device, but carries no packet.

use std::{path::Path, time::Duration};
use swarm_host::helpers::{HelperTable, RunningHelper};
use swarm_types::Finding;
use tokio::time::timeout;

/// Reading the arguments of a process can block while that process waits for its disk.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn check_helpers(helpers: HelperTable, state_dir: &Path) -> Vec<Finding> {
    match timeout(SEARCH_TIMEOUT, helpers.find_all(state_dir)).await {
        Ok(Ok(running)) => running.iter().filter_map(check_helper).collect(),
        Ok(Err(error)) => {
            let message = format!("could not list the helper processes: {error}");
            vec![Finding::warning("helper", message, "Check that /proc is mounted")]
        }
        // A slow host is no fault of a helper.
        Err(_) => Vec::new(),
    }
}

fn check_helper(running: &RunningHelper) -> Option<Finding> {
    if !running.process.is_suspended() {
        return None;
    }

    let advice = format!("Run `kill -CONT {}` on the host", running.process.pid());
    Some(Finding::warning("helper", format!("a signal has suspended {running}"), advice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::{
        sys::{
            signal::Signal,
            wait::{WaitPidFlag, waitpid},
        },
        unistd::Pid,
    };
    use std::process::{Command, Stdio};
    use swarm_host::helpers::Process;
    use swarm_network::TUNNEL;

    #[test]
    fn only_a_suspended_helper_is_a_finding() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id().cast_signed();
        let running = RunningHelper { helper: &TUNNEL, process: Process::started(pid) };
        assert!(check_helper(&running).is_none());

        running.process.signal(Signal::SIGSTOP);
        waitpid(Pid::from_raw(pid), Some(WaitPidFlag::WUNTRACED)).unwrap();
        let finding = check_helper(&running);
        child.kill().unwrap();
        child.wait().unwrap();

        let expected = format!("a signal has suspended the helper tunnel (process {pid})");
        assert_eq!(finding.unwrap().message, expected);
    }
}
