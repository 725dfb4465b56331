//! Tests sidecars with the docker CLI and a real engine.

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, WEB_1};
use swarm_tests::services::{
    TaskContainer, expect_lines, wait_for_container, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, expect_stdout};

/// Returns the container of the sidecar, once it is in the namespace of the only task of the
/// primary.
fn wait_for_pair(cluster: &Cluster) -> Result<TaskContainer> {
    cluster.until("a sidecar in the namespace of its primary", LONG_TIMEOUT, || {
        let namespace = |container: &TaskContainer| {
            container.run(cluster, &["readlink", "/proc/self/ns/net"])?.ok()
        };
        let sidecar = wait_for_container(cluster, "pair_log")?;
        ensure!(
            namespace(&sidecar)? == namespace(&wait_for_container(cluster, "pair_web")?)?,
            "the namespaces differ"
        );
        Ok(sidecar)
    })
}

pub(super) fn a_sidecar_lives_with_its_primary(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "pair")?;
    let policies =
        "restart_policy: {delay: 100ms}, update_config: {monitor: 100ms, parallelism: 2}";
    let text = format!(
        "version: '3.8'
services:
  web:
    image: {BUSYBOX}
    command: [sh, -c, 'trap \"echo last words > /logs/web; exit\" TERM; echo first > /logs/web; sleep 9999 & wait']
    volumes: [/logs]
    secrets: [key]
    deploy: {{{policies}, labels: {{swarm.api: viewer}}}}
  log:
    image: {BUSYBOX}
    command: [sh, -c, 'trap \"cat /logs/web; exit\" TERM; touch /started; sleep 9999 & wait']
    deploy: {{{policies}, labels: {{swarm.sidecar-of: web, swarm.sidecar.volumes: ro}}}}
secrets: {{key: {{file: ./key}}}}"
    );
    stack.write("stack.yml", &text)?;
    stack.write("key", "secret")?;
    stack.docker("stack deploy --resolve-image never -c stack.yml pair")?.ok()?;
    let first = wait_for_pair(cluster)?;
    let script = "test -e /started && ! touch /logs/x 2>/dev/null && ! test -e /run/secrets/key -o -e /var/run/docker.sock && cat /logs/web";
    cluster.until("only the volume of the primary", LONG_TIMEOUT, || {
        expect_stdout(first.run(cluster, &["sh", "-c", script])?, "first")
    })?;
    expect_exit(&stack.swarm("stack plan --resolve-image never -c stack.yml pair")?, 0, &[])?;

    stack.docker("service update --detach --no-resolve-image --force pair_web")?.ok()?;
    wait_for_replacement(cluster, "pair_log", &first)?;
    cluster.until("the last line of the primary", LONG_TIMEOUT, || {
        expect_exit(&stack.docker("service logs pair_log")?, 0, &["last words"])
    })?;

    // The engine leaves the sidecar in the dead namespace, and the agent sees no event.
    let second = wait_for_pair(cluster)?;
    let (host, primary) =
        cluster.containers("pair_web")?.pop().context("the primary has no container")?;
    cluster.agent(host).stop()?;
    let killed = cluster.host(host).docker(&["kill", &primary]);
    cluster.agent(host).start_again()?;
    killed?.ok()?;
    cluster.wait_ready(3, 0)?;
    wait_for_replacement(cluster, "pair_log", &second)?;
    wait_for_pair(cluster)?;

    stack.swarm("service scale pair_web=2")?.ok()?;
    // Without a new task there is no update status, so the docker CLI ends only once its count is
    // complete.
    expect_exit(
        &stack.docker("service update --no-resolve-image --label-add A pair_log")?,
        0,
        &["2 out of 2 tasks"],
    )?;
    expect_lines(cluster, "service ls --filter name=pair_log --format {{.Replicas}}", &["2/2"])?;
    stack.docker("service rm pair_web")?.ok()?;
    cluster.wait_running("pair_log", 0, LONG_TIMEOUT).map(drop)
}

/// The check of the primary needs the name of its service. The sidecar needs the healthy primary,
/// and serves the published port.
pub(super) fn a_proxy_sidecar_starts_in_order_and_is_updated_under_requests(
    cluster: &Cluster,
) -> Result<()> {
    const PORT: u16 = 18_431;
    let stack = TestStack::new(cluster, "front")?;
    let timing = "interval: 500ms, start_period: 60s";
    let fetch = "wget -q -O /dev/null";
    let text = format!(
        "services:
  web:
    image: {WEB_1}
    entrypoint: [sh, -c, 'trap exit TERM; sleep 1; httpd -f -p 8081 -h /www & wait']
    healthcheck: {{test: '{fetch} 127.0.0.1:8081 && {fetch} web:8081', {timing}}}
    ports: ['{PORT}:8080']
    deploy: {{replicas: 2}}
  proxy:
    image: {WEB_1}
    entrypoint: [sh, -c, 'trap \"killall httpd; sleep 1; exit\" TERM; {fetch} 127.0.0.1:8081 || exit 1; httpd -f -p 8080 -h /www & wait']
    healthcheck: {{test: '{fetch} 127.0.0.1:8080 && {fetch} web:8080', {timing}}}
    network_mode: service:web
    depends_on: {{web: {{condition: service_healthy}}}}
    deploy: {{restart_policy: {{condition: none}}, update_config: {{monitor: 100ms}}}}"
    );
    stack.deploy(&text, "")?.ok()?;
    let host = cluster.host(1);
    let request = || host.http_get((host.ip(), PORT), "/");
    cluster.until("a response of a sidecar", LONG_TIMEOUT, request)?;
    let update_under_requests = |flags: &str| {
        std::thread::scope(|scope| {
            let update = scope.spawn(|| {
                stack
                    .swarm(&format!(
                        "service update --no-resolve-image --force {flags} front_proxy"
                    ))?
                    .ok()
            });
            while !update.is_finished() {
                let sent_at = std::time::Instant::now();
                request().with_context(|| {
                    format!(
                        "a request failed after {:?} in the update with {flags}",
                        sent_at.elapsed()
                    )
                })?;
            }
            update.join().expect("the update does not panic").map(drop)
        })
    };
    update_under_requests("--update-parallelism 1")?;
    // No other task serves meanwhile, as with one replica.
    update_under_requests("--update-parallelism 2")
}
