//! The promises of the README behind a stand-in for an engine of the future.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, LaterEngine, Testbed, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

use crate::compatibility::docker_py::find_python;
use crate::deployments::with_proxy;

/// docker-py takes the version of its requests from `/version`.
const CLIENT: &str = "
import docker, sys
client = docker.DockerClient(sys.argv[1])
output = client.containers.run(sys.argv[2], ['hello'], entrypoint='echo', remove=True)
print(client.version()['Version'], len(client.nodes.list()), output.decode())
";

const CLIENT_CHECK: Check<Cluster> =
    ("a client works with the version that it is offered", docker_py_works);

pub(crate) fn scenarios() -> Vec<Scenario> {
    let checks = [&[CLIENT_CHECK], super::CHECKS].concat();
    vec![Scenario::new("later engine", CheckOrder::Sequence, set_up, &checks)]
}

fn set_up() -> Result<Cluster> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(3)?;
    for host in testbed.hosts() {
        host.stop_dockerd()?;
        host.start_dockerd_from(Some(&binaries), &[])?;
    }

    // The engine of h1 still accepts our API version, and the others have dropped it.
    let cluster =
        Cluster::with_later_engines(testbed, |host| if host.number() == 1 { 44 } else { 90 })?;
    with_proxy(cluster.form(3, 0)?)
}

fn docker_py_works(cluster: &Cluster) -> Result<()> {
    let python = find_python()?.display().to_string();

    for agent in cluster.agents() {
        let printed = agent.host().exec(&python, &["-c", CLIENT, &agent.url(), WEB_1])?.ok()?;

        let expected = format!("{} 3 hello", LaterEngine::VERSION);
        ensure!(printed.trim() == expected, "{}: {printed}", agent.host().name());
    }
    Ok(())
}
