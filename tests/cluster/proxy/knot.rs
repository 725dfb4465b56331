//! Runs Knot, a name server that takes the updates of RFC 2136, outside the cluster.

use std::fs;
use std::process::Child;

use anyhow::{Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;

use super::pebble::{path, shell};

pub(super) const TSIG_SECRET: &str = "dGhlIGtleSBvZiB0aGUgem9uZSBpbiB0aGUgdGVzdHMh";
/// The name server in the testbed's `resolv.conf`, which Pebble asks. The hosts have no route to
/// it.
const RESOLVER: &str = "192.0.2.53";

/// Serves the zone `wild.test`. Dropping it stops the server.
pub(super) struct Knot<'a> {
    cluster: &'a Cluster,
    child: Child,
}

impl<'a> Knot<'a> {
    pub(super) fn start(cluster: &'a Cluster) -> Result<Self> {
        let address = cluster.testbed().outside_address();
        let config = format!(
            "server:\n  rundir: .\n  listen: [{address}, {RESOLVER}]\n\
             log:\n  - target: knot.log\n    any: info\n\
             database:\n  storage: .\n\
             key:\n  - id: swarm\n    algorithm: hmac-sha256\n    secret: {TSIG_SECRET}\n\
             acl:\n  - id: update\n    key: swarm\n    action: update\n\
             zone:\n  - domain: wild.test\n    storage: .\n    acl: update\n"
        );
        fs::write(path(cluster, "knot.conf"), config)?;
        // No proxy has the address of these hosts, so HTTP-01 fails.
        let records = "@ A 127.0.0.1\n* A 127.0.0.1\n_acme-challenge TXT foreign\n_acme-challenge.alias CNAME delegated\n";
        fs::write(
            path(cluster, "wild.test.zone"),
            format!("@ SOA ns ops 1 60 60 60 1\n@ NS ns\nns A {address}\n{records}"),
        )?;
        shell(cluster, &format!("ip address replace {RESOLVER}/32 dev lo"))?;
        let mut command = cluster.testbed().outside_command("env");
        command.arg("--chdir").arg(path(cluster, "")).args([
            "/usr/sbin/knotd",
            "--config",
            "knot.conf",
            "--socket",
            "knot.sock",
        ]);
        let knot = Self { cluster, child: command.spawn()? };
        knot.wait_for_challenges(0)?;
        Ok(knot)
    }

    /// Stores a zone with this server in the cluster. `arguments` end with its name.
    pub(super) fn set_zone(&self, secret: &str, arguments: &str) -> Result<()> {
        let address = self.cluster.testbed().outside_address();
        fs::write(path(self.cluster, "tsig"), format!("{secret}\n"))?;
        let variables = format!(
            "RFC2136_NAMESERVER={address} RFC2136_TSIG_KEY=swarm RFC2136_TSIG_SECRET_FILE=tsig"
        );
        shell(
            self.cluster,
            &format!("{variables} swarm route zone set --provider rfc2136 {arguments}"),
        )
        .map(drop)
    }

    /// The record of another ACME client must stay beside them.
    pub(super) fn wait_for_challenges(&self, count: usize) -> Result<()> {
        self.cluster.until(&format!("{count} challenges in the zone"), TIMEOUT, || {
            let zone =
                shell(self.cluster, "/usr/sbin/knotc --socket knot.sock zone-read wild.test")?;
            ensure!(
                zone.contains("foreign") && zone.matches(" TXT ").count() == count + 1,
                "{zone}"
            );
            Ok(())
        })
    }
}

impl Drop for Knot<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            println!("could not stop Knot: {error}");
        }
    }
}
