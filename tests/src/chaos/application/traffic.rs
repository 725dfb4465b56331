//! Sends requests to the routes from outside, and records the committed rows and the outages.

use super::{HOSTS, alerts::Outage, installation::Installation};
use anyhow::{Result, ensure};
use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, run};

pub(super) const STACKS: [&str; 2] = ["shop", "blog"];
const PAUSE: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(super) struct Traffic {
    requests: AtomicUsize,
    committed: Mutex<BTreeSet<String>>,
}

impl Traffic {
    /// Asks the hosts in turn until `stop` is set. Returns the periods in which no host served the
    /// stack.
    pub(super) fn visit(
        &self,
        installation: &Installation,
        stack: &'static str,
        stop: &AtomicBool,
    ) -> Vec<Outage> {
        let mut outages = Vec::new();
        let mut failures = Vec::new();
        for host in HOSTS.into_iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            if let Err(error) = self.request(&installation.cluster, stack, host) {
                failures.push(Instant::now());
                if failures.len() == HOSTS.len() {
                    installation.log(&format!("no host serves {stack}: {error:#}"));
                }
            } else {
                if failures.len() >= HOSTS.len() {
                    installation
                        .log(&format!("{stack} is back after {:.0?}", failures[0].elapsed()));
                    outages.push(Outage::of_stack(stack, failures[0]));
                }
                failures.clear();
            }
            thread::sleep(PAUSE);
        }
        outages.extend(failures.first().map(|since| Outage::of_stack(stack, *since)));
        outages
    }

    /// A request to the shop commits a row.
    pub(super) fn request(&self, cluster: &Cluster, stack: &str, host: u8) -> Result<()> {
        let id = self.requests.fetch_add(1, Ordering::Relaxed);
        let mut curl = cluster.testbed().outside_command("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--insecure",
            "--connect-timeout",
            "2",
            "--max-time",
            "5",
            "--resolve",
        ]);
        curl.args([
            format!("{stack}.test:443:{}", cluster.host(host).ip()),
            format!("https://{stack}.test/cgi-bin/index.cgi?{id}"),
        ]);
        let output = run(curl)?;
        let body = output.stdout.trim();
        let expected =
            if stack == "shop" { format!("committed {id}") } else { "blog 1".to_owned() };
        ensure!(body == expected, "{stack} on h{host} responds {body:?} {}", output.stderr.trim());
        if stack == "shop" {
            self.committed.lock().expect("no thread panics").insert(id.to_string());
        }
        Ok(())
    }

    pub(super) fn committed_rows(&self) -> BTreeSet<String> {
        self.committed.lock().expect("no thread panics").clone()
    }
}
