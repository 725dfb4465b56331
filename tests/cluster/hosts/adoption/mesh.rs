//! Watches the port that `shop_web` publishes in the routing mesh, on h1.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use swarm_testkit::{Cluster, repository_root};
use swarm_tests::TIMEOUT;

use super::application::sh;

pub(super) const PORT: u16 = 8080;
const REQUEST_PAUSE: Duration = Duration::from_millis(100);

/// Without IPVS, dockerd publishes nothing. This does what it would do: it holds the port, and
/// rewrites the destination of connections.
pub(super) fn start_stand_in(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "[ ! -e /proc/net/ip_vs ] || exit 0
        for port in {PORT} 8079; do
            busybox httpd -f -p $port -h '{}/examples/migrate' >/dev/null 2>&1 &
            echo $! >>/run/stand-in.pids
        done
        iptables -t nat -I {}",
        repository_root().display(),
        stand_in_rule(cluster)
    );
    sh(cluster, 1, &script)?;
    cluster.until("the published port", TIMEOUT, || expect_page(cluster, 1, PORT))
}

pub(super) fn stop_stand_in(cluster: &Cluster) -> Result<()> {
    let rule = stand_in_rule(cluster);

    // Engine 29 holds the port also without IPVS, so the first server may have exited at once.
    let script = format!(
        "[ -e /run/stand-in.pids ] || exit 0
        for pid in $(cat /run/stand-in.pids); do [ ! -e /proc/$pid ] || kill $pid; done
        iptables -t nat -D {rule}"
    );
    sh(cluster, 1, &script).map(drop)
}

fn stand_in_rule(cluster: &Cluster) -> String {
    format!(
        "PREROUTING -i eth0 -p tcp --dport {PORT} -j DNAT --to-destination {}:8079",
        cluster.host(1).ip()
    )
}

/// Runs `action` while a client outside connects to the port. Fails if a connection is not
/// accepted.
pub(super) fn with_client<T>(cluster: &Cluster, action: impl FnOnce() -> Result<T>) -> Result<T> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                // The server does not complete its requests when it is stopped, so only the
                // connection counts.
                cluster.testbed().connect_from_outside((cluster.host(1).ip(), PORT))?;
                thread::sleep(REQUEST_PAUSE);
            }
            anyhow::Ok(())
        });
        let result = action();
        is_done.store(true, Ordering::Relaxed);
        let connections = client.join().map_err(|_| anyhow!("the client panicked"))?;
        let value = result?;
        connections.context("the published port had a gap")?;
        Ok(value)
    })
}

pub(super) fn expect_page(cluster: &Cluster, number: u8, port: u16) -> Result<()> {
    let page = cluster
        .testbed()
        .http_get_from_outside((cluster.host(number).ip(), port), "/page.html")?
        .ok()?;
    ensure!(page.trim_end() == "Welcome to the shop.", "h{number}:{port} serves {page:?}");
    Ok(())
}

/// Checks that a running task serves the fixed and the assigned port on every host.
pub(super) fn expect_served_by_tasks(cluster: &Cluster) -> Result<()> {
    let containers = cluster.containers("shop_web")?;
    for host in cluster.testbed().hosts() {
        for port in [PORT, 30000] {
            let reply = cluster.testbed().http_get_from_outside((host.ip(), port), "/")?.ok()?;
            ensure!(
                containers.iter().any(|(_, id)| reply.starts_with(&id[..12])),
                "{}:{port} serves {reply:?}",
                host.hostname()
            );
        }
    }
    Ok(())
}
