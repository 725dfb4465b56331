//! Tests that `DOCKER_SERVICE_PREFER_OFFLINE_IMAGE` stops the agent from pulling images that the
//! host has.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use swarm_testkit::{AgentOptions, AgentProcess, BUSYBOX, Host, Testbed, until};
use swarm_tests::TIMEOUT;
use swarm_tests::services::words;

/// Engines use plain HTTP for a registry on the loopback address.
const IMAGE: &str = "127.0.0.1:5000/offline:1";

/// An empty web server on the host's loopback address that logs each request.
struct FakeRegistry {
    server: Child,
    log: PathBuf,
}

impl FakeRegistry {
    fn start(host: &Host) -> Result<Self> {
        let log = host.dir().join("registry.requests");
        let nothing = host.dir().join("nothing");
        fs::create_dir(&nothing)?;
        let server = host
            .command("busybox")
            .args(["httpd", "-f", "-vv", "-p", "127.0.0.1:5000", "-h"])
            .arg(&nothing)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        until("the fake registry", TIMEOUT, || {
            host.connect(([127, 0, 0, 1], 5000), Duration::from_secs(1))
        })?;
        Ok(Self { server, log })
    }

    fn was_contacted(&self) -> Result<bool> {
        Ok(fs::read_to_string(&self.log)?.contains("/v2/"))
    }
}

impl Drop for FakeRegistry {
    fn drop(&mut self) {
        // Errors do not matter, because the server exits with the testbed.
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

fn swarm_stdout(agent: &AgentProcess, line: &str) -> Result<String> {
    let words = words(line);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    agent.swarm(&words)?.ok()
}

pub(crate) fn offline_images_can_be_preferred() -> Result<()> {
    let testbed = Testbed::up(2)?;
    let env = vec![("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE".to_owned(), "1".to_owned())];
    let prefer_offline = AgentOptions { env, ..AgentOptions::default() };
    for (number, options, pulls) in [(1, prefer_offline, false), (2, AgentOptions::default(), true)]
    {
        let host = testbed.host(number);
        let agent = AgentProcess::start(host, options)?;
        host.docker(&["tag", BUSYBOX, IMAGE])?.ok()?;
        let registry = FakeRegistry::start(host)?;
        swarm_stdout(&agent, &format!("init --advertise-addr {}", host.ip()))?;
        let create = "service create --detach --no-resolve-image";
        swarm_stdout(&agent, &format!("{create} --name off {IMAGE} sleep 1000"))?;
        let ps = "service ps --no-trunc --format '{{.CurrentState}} {{.Error}}'";
        until("a running task", TIMEOUT, || {
            let states = swarm_stdout(&agent, &format!("{ps} off"))?;
            ensure!(states.starts_with("Running"), "{states}");
            Ok(())
        })?;
        let log = fs::read_to_string(&registry.log)?;
        ensure!(registry.was_contacted()? == pulls, "h{number}: {log}");

        // A missing image is always pulled. The task is rejected with the reason.
        swarm_stdout(&agent, &format!("{create} --name nowhere 127.0.0.1:5000/no:1"))?;
        until("the reason", TIMEOUT, || {
            let states = swarm_stdout(&agent, &format!("{ps} nowhere"))?;
            let reason = "No such image: 127.0.0.1:5000/no:1";
            ensure!(states.contains("Rejected") && states.contains(reason), "{states}");
            Ok(())
        })?;
        ensure!(registry.was_contacted()?);
    }
    Ok(())
}
