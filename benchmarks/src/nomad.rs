//! Runs Nomad with its docker driver on the same engines as our agents.
//!
//! Nomad keeps its default timers, and runs without TLS and ACLs. It spreads its tasks and leaves
//! their logs to dockerd, as both swarms do. With its own log collection it would start two more
//! processes for each task.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    env,
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};
use swarm_testkit::{HTTP_TIMEOUT, Host, Process, Request, Response, SLEEP, Testbed, until};

const HTTP_PORT: u16 = 4646;
/// Another tag of [`SLEEP`]. Nomad always pulls the tag `latest`.
const IMAGE: &str = "swarm-test/sleep:1";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A Nomad cluster with one process on each host. The processes end with their hosts.
pub(crate) struct Nomad<'a> {
    testbed: &'a Testbed,
    program: PathBuf,
    servers: u8,
}

impl<'a> Nomad<'a> {
    /// Makes all hosts clients, and the first `servers` hosts also servers. Prints a notice and
    /// returns `None` if Nomad is not installed.
    pub(crate) fn form(testbed: &'a Testbed, servers: u8) -> Result<Option<Self>> {
        let path = env::var_os("PATH").unwrap_or_default();
        let Some(program) = env::split_paths(&path)
            .map(|directory| directory.join("nomad"))
            .find(|program| program.is_file())
        else {
            println!(
                "Nomad is left out, because it is not in PATH. `make bench` needs micromamba to install it.\n"
            );
            return Ok(None);
        };
        let nomad = Self { testbed, program, servers };
        for host in testbed.hosts() {
            host.docker(&["tag", SLEEP, IMAGE])?.ok()?;
            nomad.start(host.number())?;
        }
        nomad.wait_ready()?;
        Ok(Some(nomad))
    }

    /// Starts the process of a host, on its earlier state if it has one.
    pub(crate) fn start(&self, number: u8) -> Result<()> {
        let host = self.testbed.host(number);
        let config = host.dir().join("nomad.hcl");
        fs::write(&config, self.format_config(host))?;
        let log = File::options().create(true).append(true).open(host.dir().join("nomad.log"))?;
        let mut command = host.command(&self.program);
        command
            .args(["agent", "-config"])
            .arg(config)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        command.spawn().context("could not start Nomad")?;
        Ok(())
    }

    fn format_config(&self, host: &Host) -> String {
        let addresses =
            json!(Vec::from_iter((1..=self.servers).map(|number| self.testbed.host(number).ip())));
        format!(
            r#"
            data_dir = "{directory}/nomad"
            bind_addr = "{ip}"
            disable_update_check = true
            consul {{
                auto_advertise = false
                server_auto_join = false
                client_auto_join = false
            }}
            server {{
                enabled = {is_server}
                bootstrap_expect = {servers}
                server_join {{ retry_join = {addresses}, retry_interval = "1s" }}
                default_scheduler_config {{ scheduler_algorithm = "spread" }}
            }}
            client {{
                enabled = true
                servers = {addresses}
                network_interface = "eth0"
                options {{ "driver.allowlist" = "docker", "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }}
            }}
            plugin "docker" {{
                config {{
                    disable_log_collection = true
                    gc {{ image = false }}
                }}
            }}
            "#,
            directory = host.dir().display(),
            ip = host.ip(),
            is_server = host.number() <= self.servers,
            servers = self.servers,
        )
    }

    /// Waits until all servers are healthy voters, and all clients can run containers.
    pub(crate) fn wait_ready(&self) -> Result<()> {
        until("Nomad's servers and clients", TIMEOUT, || {
            for number in 1..=self.servers {
                let health =
                    self.api(number, &Request::get("/v1/operator/autopilot/health"))?.json()?;
                let voters = count_matches(&health["Servers"], |server| {
                    server["Healthy"] == true && server["Voter"] == true
                });
                ensure!(voters == usize::from(self.servers), "{health}");
            }
            let nodes = self.api(1, &Request::get("/v1/nodes"))?.json()?;
            let ready = count_matches(&nodes, |node| {
                node["Status"] == "ready" && node["Drivers"]["docker"]["Healthy"] == true
            });
            ensure!(ready == self.testbed.hosts().len(), "{nodes}");
            Ok(())
        })
    }

    pub(crate) fn api(&self, number: u8, request: &Request) -> Result<Response> {
        let host = self.testbed.host(number);
        let stream = host.connect((host.ip(), HTTP_PORT), HTTP_TIMEOUT)?;
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        request.send(stream, host.hostname())
    }

    /// Returns the number of the leader's host.
    pub(crate) fn find_leader(&self) -> Result<u8> {
        let address = self.api(1, &Request::get("/v1/status/leader"))?.ok()?;
        (1..=self.servers)
            .find(|number| address.contains(&format!("{}:", self.testbed.host(*number).ip())))
            .context("no server leads")
    }

    pub(crate) fn find_process(&self, number: u8) -> Result<Process> {
        self.testbed
            .host(number)
            .processes()
            .into_iter()
            .find(|process| process.program() == "nomad")
            .context("Nomad does not run")
    }

    pub(crate) fn count_running(&self, job: &str) -> Result<usize> {
        let allocations =
            self.api(1, &Request::get(&format!("/v1/job/{job}/allocations")))?.json()?;
        Ok(count_matches(&allocations, |allocation| {
            allocation["DesiredStatus"] == "run" && allocation["ClientStatus"] == "running"
        }))
    }
}

/// Returns the request that creates a service job with `count` containers.
pub(crate) fn job_request(name: &str, count: usize) -> Request {
    let task = json!({
        "Name": name,
        "Driver": "docker",
        "Config": {"image": IMAGE},
        "Resources": {"CPU": 100, "MemoryMB": 64},
        "LogConfig": {"Disabled": true},
    });
    Request::post(
        "/v1/jobs",
        &json!({"Job": {"ID": name, "TaskGroups": [{"Name": name, "Count": count, "Tasks": [task]}]}}),
    )
}

fn count_matches(list: &Value, predicate: impl Fn(&Value) -> bool) -> usize {
    list.as_array().into_iter().flatten().filter(|item| predicate(item)).count()
}
