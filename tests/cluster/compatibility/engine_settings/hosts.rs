//! Gives a host other engine settings, and observes its tasks.

use anyhow::Result;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use swarm_testkit::{DockerRelease, Host, Testbed, repository_root, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;

/// Each Debian has this account. With `default`, dockerd would add one to the machine.
pub(super) const REMAP_USER: &str = "daemon";

#[derive(Debug)]
pub(super) struct EngineSetup {
    pub(super) release: DockerRelease,
    pub(super) config: Value,
    /// The subordinate ids of [`REMAP_USER`], as `FIRST:COUNT`.
    pub(super) ranges: &'static [&'static str],
}

impl EngineSetup {
    /// Restarts dockerd.
    pub(super) fn apply(&self, host: &Host) -> Result<()> {
        host.stop_dockerd()?;

        let lines = self.ranges.iter().map(|range| format!("{REMAP_USER}:{range}\n"));
        fs::write(host.run_dir().join("subids"), String::from_iter(lines))?;
        host.sh("mount --bind /run/subids /etc/subuid && mount --bind /run/subids /etc/subgid")?
            .ok()?;
        fs::write(host.docker_config(), self.config.to_string())?;

        host.start_dockerd_from(Some(&self.release.engine_dir()?), &[])?;
        host.load_test_images()
    }
}

/// Returns the lines of `observe.sh` for these kinds of services.
pub(super) fn observe(host: &Host, api_url: &str, kinds: &str) -> Result<BTreeSet<String>> {
    let mut script = script_command(host, api_url, "observe.sh");
    script.args(kinds.split(' '));

    Ok(BTreeSet::from_iter(run_with_timeout(script, LONG_TIMEOUT, None)?.lines()?))
}

/// Runs a script of this folder.
pub(super) fn script_command(host: &Host, api_url: &str, name: &str) -> Command {
    let path = repository_root().join("tests/cluster/compatibility/engine_settings").join(name);

    let mut command = host.command("sh");
    command.arg(path).env("DOCKER_HOST", api_url);
    command
}

/// The company's name server, outside of the cluster. It knows only `wiki.corp.example`, and ends
/// when it is dropped.
pub(super) struct NameServer {
    _socket: Arc<UdpSocket>,
}

impl NameServer {
    pub(super) fn start(testbed: &Testbed) -> Result<Self> {
        let address = (testbed.outside_address(), 53);
        let socket = Arc::new(testbed.run_outside(|| Ok(UdpSocket::bind(address)?))?);
        socket.set_read_timeout(Some(Duration::from_millis(200)))?;

        let shared = Arc::downgrade(&socket);
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Some(socket) = shared.upgrade() {
                let Ok((length, client)) = socket.recv_from(&mut query) else { continue };
                let Some(response) = answer(&query[..length]) else { continue };

                match socket.send_to(&response, client) {
                    Ok(_) => {}
                    // Without `ip-masq` a query has the address of its container.
                    Err(error) if error.kind() == ErrorKind::NetworkUnreachable => {}
                    Err(error) => panic!("the name server cannot respond to {client}: {error}"),
                }
            }
        });
        Ok(Self { _socket: socket })
    }
}

fn answer(query: &[u8]) -> Option<Vec<u8>> {
    const NAME: &[u8] = b"\x04wiki\x04corp\x07example\0";
    const TYPE_A: &[u8] = &[0, 1, 0, 1];
    const RECORD: &[u8] = &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 80];
    const NXDOMAIN: u8 = 3;

    let (header, question) = query.split_at_checked(12)?;
    let (name, rest) = question.split_at(question.iter().position(|byte| *byte == 0)? + 1);
    let kind = rest.get(..TYPE_A.len())?;

    let (code, records): (u8, &[u8]) = match (name, kind) {
        (NAME, TYPE_A) => (0, RECORD),
        (NAME, _) => (0, &[]),
        _ => (NXDOMAIN, &[]),
    };
    let flags_and_counts = [0x85, 0x80 | code, 0, 1, 0, u8::from(!records.is_empty()), 0, 0, 0, 0];
    Some([&header[..2], &flags_and_counts[..], name, kind, records].concat())
}
