//! Kills the agent at chosen moments. The agent is a second instance of this test binary.

use super::fixture::{Fixture, spec, start_host, task};
use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};
use swarm_types::TaskState;

const SEED: u8 = 130;
const TASKS: u8 = 6;
const SCRIPT: &str = "exec sleep 600";
const DIR_VARIABLE: &str = "SWARM_TEST_AGENT_DIR";

#[tokio::test]
#[ignore = "not a test: another test starts and kills it"]
async fn agent_process() {
    let [dir, host] =
        [DIR_VARIABLE, "DOCKER_HOST"].map(|name| std::env::var(name).expect("the test sets it"));
    let mut fixture = Fixture::at(&host, SEED, Path::new(&dir)).await;
    let spec = spec(SEED, SCRIPT);
    let tasks: Vec<_> = (1..=TASKS).map(|n| task(&spec, n)).collect();
    fixture.assign(vec![spec], tasks.clone()).await;
    println!("ASSIGNED");
    for task in &tasks {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    println!("RUNNING");
    std::future::pending::<()>().await;
}

fn start_agent(host: &str, dir: &Path) -> Child {
    let mut command = Command::new(std::env::current_exe().expect("known"));
    command
        .args(["--exact", "--ignored", "worker_on_docker::crash::agent_process", "--nocapture"])
        .env(DIR_VARIABLE, dir)
        .env("DOCKER_HOST", host);
    command.stdout(Stdio::piped()).spawn().expect("starts")
}

/// Kills the agent `later` after it prints `word`.
fn kill_after(mut agent: Child, word: &str, later: Duration) {
    // The pipe stays open, because the agent would otherwise exit on a failed write.
    let mut lines = BufReader::new(agent.stdout.take().expect("piped")).lines();
    let is_printed = lines.by_ref().map_while(Result::ok).any(|line| line.ends_with(word));
    assert!(is_printed, "the agent ended without saying {word}");
    std::thread::sleep(later); // Selects the moment of the crash.
    agent.kill().expect("SIGKILL");
    let end = agent.wait().expect("ends");
    assert_eq!(end.code(), None, "it ended by itself");
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn a_killed_agent_adopts_its_containers_and_starts_none_twice() {
    let testbed = start_host();
    let host = testbed.host(1).docker_url();

    // Covers the assignment, the creations, the starts and the steady state.
    let moments = [0, 30, 200, 700, 1_500].map(|ms| ("ASSIGNED", ms));
    for (round, (word, delay_ms)) in moments.into_iter().chain([("RUNNING", 0)]).enumerate() {
        let dir = testbed.dir().join(format!("worker{round}"));
        let agent = start_agent(&host, &dir);
        let kill = move || kill_after(agent, word, Duration::from_millis(delay_ms));
        tokio::task::spawn_blocking(kill).await.expect("killed");
        let before = started_at(&host).await;

        // Unflushed records are lost, and the managers resend the assignment.
        let mut fixture = Fixture::at(&host, SEED, &dir).await;
        let spec = spec(SEED, SCRIPT);
        let tasks: Vec<_> = (1..=TASKS).map(|n| task(&spec, n)).collect();
        fixture.assign(vec![spec], tasks.clone()).await;
        for task in &tasks {
            fixture.reaches(task.id, TaskState::Running).await;
        }

        assert_eq!(
            fixture.containers().await,
            usize::from(TASKS),
            "killed {delay_ms} ms after {word}"
        );
        let after = started_at(&host).await;
        for (name, started) in &before {
            assert_eq!(
                after.get(name),
                Some(started),
                "{name} was started twice, killed {delay_ms} ms after {word}"
            );
        }

        eprintln!("killed {delay_ms} ms after {word} with {} running: adopted", before.len());
        fixture.close().await;
    }
}

/// Returns the start time of each running container by name.
async fn started_at(host: &str) -> std::collections::BTreeMap<String, String> {
    let label =
        format!("label=com.docker.swarm.node.id={}", swarm_types::NodeId::from_random([SEED; 16]));
    let docker = |args: &[&str]| {
        let output =
            Command::new("docker").args(["-H", host]).args(args).output().expect("docker runs");
        String::from_utf8(output.stdout).expect("text")
    };
    let running = docker(&["ps", "-q", "--no-trunc", "--filter", &label]);
    let started = |id: &str| {
        let line = docker(&["inspect", "--format", "{{.Name}} {{.State.StartedAt}}", id]);
        line.trim().split_once(' ').map(|(name, at)| (name.to_owned(), at.to_owned()))
    };
    running.lines().filter_map(started).collect()
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn an_agent_that_stops_in_order_leaves_its_containers() {
    let mut fixture = Fixture::new(131).await;
    let spec = spec(131, SCRIPT);
    let one = task(&spec, 1);
    fixture.assign(vec![spec.clone()], vec![one.clone()]).await;
    let before = fixture.reaches(one.id, TaskState::Running).await;
    fixture.restart().await;
    fixture.worker.report_all_again().await;
    let after = fixture.reaches(one.id, TaskState::Running).await;
    assert_eq!(after, before, "nothing is new, not even the time");
    let id = before.container_status.expect("the status has a container").container_id;
    fixture.docker.kill_container(&id, "KILL").await.expect("kills");
    assert_eq!(fixture.reaches(one.id, TaskState::Failed).await.err, "task: non-zero exit (137)");
    fixture.close().await;
}
