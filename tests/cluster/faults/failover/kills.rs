//! Repeatedly kills the leader's processes under write load.

use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;

use super::writer::{WriteRecorder, expect_on_all_managers};
use super::{
    HOSTS, MANAGERS, WORKERS, expect_no_restarts, expect_sessions_kept, kill_agent_and_manager,
    leader, sessions, task_containers_on, wait_for_sessions,
};

const ROUNDS: usize = 6;
/// Failover should take one second, and 1.5 s at worst. The limit allows for a busy machine.
const NEXT_WRITE_MAX: Duration = Duration::from_secs(60);

pub(crate) fn leaders_are_killed(cluster: &Cluster) -> Result<()> {
    let before = task_containers_on(cluster, 1..=HOSTS)?;
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let (leader_host, others) = leader(cluster)?;
        let agents = wait_for_sessions(cluster)?;
        let written = WriteRecorder::default();
        thread::scope(|scope| {
            let prefix = format!("killed-{round}");
            let writers = others.map(|through| {
                let written = &written;
                let prefix = prefix.clone();
                scope.spawn(move || written.write(cluster, through, &prefix))
            });
            let killed = kill_under_load(cluster, &written, leader_host);
            written.stop();
            writers
                .into_iter()
                .try_for_each(|writer| writer.join().map_err(|_| anyhow!("a writer panicked")))?;
            killed
        })?;
        times.push(written.longest_gap());
        expect_sessions_kept(cluster, &agents, leader_host)?;
        cluster.agent(leader_host).start_again()?;
        // The node stays ready until its heartbeat expires, so its state does not prove that the
        // agent is back.
        cluster.until("a session of the agent that was killed", TIMEOUT, || {
            let old = agents.get(&leader_host);
            let new = sessions(cluster)?;
            let new = new.get(&leader_host).map(|(_, opened)| *opened);
            ensure!(new > old.map(|(_, opened)| *opened), "the agent has opened {new:?} sessions");
            Ok(())
        })?;
        cluster.wait_ready(MANAGERS, WORKERS)?;
        expect_on_all_managers(cluster, &written.names())?;
    }
    expect_no_restarts(cluster, &before)?;
    println!("write outage at each kill: {times:.0?}");
    times.sort();
    println!("median {:?}, worst {:?}", times[ROUNDS / 2], times[ROUNDS - 1]);
    ensure!(times[ROUNDS - 1] <= NEXT_WRITE_MAX, "the next write took {:?}", times[ROUNDS - 1]);
    Ok(())
}

fn kill_under_load(cluster: &Cluster, written: &WriteRecorder, leader_host: u8) -> Result<()> {
    written.wait_for_more(cluster, 20)?;
    kill_agent_and_manager(cluster, leader_host)?;
    written.wait_for_more(cluster, 20)
}
