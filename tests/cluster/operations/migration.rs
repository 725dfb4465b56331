//! Runs `docs/guides/migrate.md` on three hosts that start as a real Docker swarm.

use anyhow::{Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::walkthrough::{load_image, repository_root, run_walkthrough};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "migration guide",
        CheckOrder::Sequence,
        set_up,
        &[("the walkthrough passes", |cluster| run_walkthrough(cluster, "docs/guides/migrate.md"))],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(3)?;
    load_image(&cluster, "vote")?;
    let manager = cluster.host(1);
    let address = cluster.host(1).ip().to_string();
    manager.docker(&["swarm", "init", "--advertise-addr", &address])?.ok()?;
    let token = manager.docker(&["swarm", "join-token", "--quiet", "worker"])?.ok()?;
    for number in [2, 3] {
        cluster.host(number).docker(&["swarm", "join", "--token", &token, &address])?.ok()?;
    }
    // Docker rejects the update of a node while that node registers.
    cluster.until("the nodes of Docker Swarm", TIMEOUT, || {
        let nodes = manager.docker(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"])?.lines()?;
        ensure!(nodes == ["h1 Ready", "h2 Ready", "h3 Ready"], "{nodes:?}");
        Ok(())
    })?;
    let write_note = "echo Written under Docker Swarm. >/data/notes";
    cluster.host(2).docker(&["run", "--rm", "--volume", "notes_data:/data", "swarm-example/vote:1", "sh", "-c", write_note])?.ok()?;
    let deploy = format!(
        "set -e; export DOCKER_HOST={}
        docker node update --label-add notes=yes h2
        printf web:password | docker secret create login -
        docker stack deploy --resolve-image never --compose-file '{}/examples/migrate/stack.yml' notes",
        manager.docker_url(),
        repository_root().display()
    );
    manager.sh(&deploy)?.ok()?;
    Ok(cluster)
}
