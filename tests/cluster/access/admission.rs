//! Checks admission with the specs that the real clients send. No service here runs a task.

use anyhow::{Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;

use super::shell::{User, admin};

/// The lists are out of order, because the clients sort some of them when they send a spec back.
const PRIVILEGED_FLAGS: &str = "--env B=2 --env A=1 --env C --mount type=bind,src=/srv/z,dst=/z --mount src=a,dst=/a,volume-opt=o=x \
    --publish 18082:82 --publish 18081:81 --cap-add SYS_NICE --cap-add IPC_LOCK --cap-drop MKNOD --ulimit nproc=9 --ulimit core=1 \
    --host z:192.0.2.2 --host a:192.0.2.1 --dns 192.0.2.2 --dns 192.0.2.1 --group z --group a --sysctl net.core.somaxconn=64 \
    --log-driver json-file --log-opt max-size=1m --limit-memory 64m --health-cmd true --update-delay 1s --restart-delay 2s \
    --generic-resource z=1 --generic-resource a=1 --constraint node.labels.a==b --network mill_z --network mill_a";

pub(super) fn operator_scales_any_service(cluster: &Cluster) -> Result<()> {
    let create = "docker service create --detach --no-resolve-image --label com.docker.stack.namespace=mill --constraint node.labels.z==b";
    admin(
        cluster,
        "docker network create --driver overlay mill_z; docker network create --driver overlay mill_a",
    )?;
    admin(
        cluster,
        &format!(
            "{create} --name mill_plain swarm-test/sleep; {create} --name mill_full {PRIVILEGED_FLAGS} swarm-test/sleep"
        ),
    )?;
    let operator = User::create(cluster, "mill", "--role operator --stack mill")?;
    let inspect = || {
        admin(
            cluster,
            "swarm service inspect --format '{{json .Spec.TaskTemplate.ContainerSpec}}' mill_plain mill_full",
        )
    };
    let before = inspect()?;
    for (client, replicas) in [("docker", 2), ("swarm", 3)] {
        for name in ["mill_plain", "mill_full"] {
            operator.run(&format!("{client} service scale --detach {name}={replicas}"))?.ok()?;
            operator.run(&format!("{client} service update --detach --force {name}"))?.ok()?;
        }
        operator
            .run(&format!("{client} service update --detach --env-add A=1 mill_full"))?
            .fails_with("'deploy'")?;
    }
    ensure!(inspect()? == before, "the operator changed a container");
    admin(cluster, "swarm service rm -d mill_plain mill_full").map(drop)
}

pub(super) fn routes_follow_grants(cluster: &Cluster) -> Result<()> {
    let yaml = "services: {web: {image: swarm-test/web, deploy: {replicas: 0, labels: {swarm.route: orchard.test}}}}";
    let deployer = User::deployer(cluster, "orchard")?;
    deployer.deploy("orchard", yaml)?.fails_with("--host orchard.test")?;
    admin(cluster, "swarm stack grant orchard --host orchard.test; swarm update --proxy=on")?;
    deployer.deploy("orchard", yaml)?.ok()?;
    let request = format!(
        "curl --silent --include --noproxy '*' --header 'Host: orchard.test' http://{}/",
        cluster.host(1).ip()
    );
    let wait_for = |status: &str| {
        cluster.until(status, TIMEOUT, || {
            let response = deployer.run(&request)?.ok()?;
            ensure!(response.starts_with(status), "{response}");
            Ok(())
        })
    };
    wait_for("HTTP/1.1 30")?;
    admin(cluster, "swarm stack revoke orchard --host orchard.test")?;
    wait_for("HTTP/1.1 404")?;
    admin(cluster, "swarm update --proxy=off; swarm stack rm -d orchard").map(drop)
}
