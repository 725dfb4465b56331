//! Tests the properties of the testbed that cluster tests rely on.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{
    BUSYBOX, DockerRelease, EXIT, HEALTH, Request, SLEEP, Testbed, WEB_1, WEB_2, run, until,
};

const TIMEOUT: Duration = Duration::from_secs(30);

type Check = fn(&Testbed) -> Result<()>;

const CHECKS: &[(&str, Check)] = &[
    ("hosts", hosts_are_separate_and_reach_each_other),
    ("images", images_behave_as_documented),
    ("links", links_can_be_cut),
    ("dockerd", dockerd_can_be_stopped_and_killed),
    ("power", a_host_can_lose_its_power),
];

/// All checks share one testbed, because creating it takes seconds.
#[test]
#[ignore = "needs a host and the newest docker client"]
fn three_hosts_with_a_dockerd_each() -> Result<()> {
    let start = Instant::now();
    let testbed = Testbed::up(3)?;
    println!("up after {:?}", start.elapsed());

    for (name, check) in CHECKS {
        let start = Instant::now();
        check(&testbed).context(*name)?;
        println!("{name}: {:?}", start.elapsed());
    }

    let name = testbed.name().to_owned();
    let dir = testbed.dir().to_owned();
    let start = Instant::now();
    drop(testbed);
    println!("down after {:?}", start.elapsed());
    expect_removed(&name, &dir)
}

fn hosts_are_separate_and_reach_each_other(testbed: &Testbed) -> Result<()> {
    for host in testbed.hosts() {
        ensure!(host.exec("hostname", &[""; 0])?.ok()? == host.hostname());
        ensure!(host.sh("ls /sys/class/net")?.ok()?.contains("eth0"));
        ensure!(host.docker(&["info", "--format", "{{.Name}}"])?.ok()? == host.hostname());
        for other in testbed.hosts() {
            host.exec("busybox", &["ping", "-c1", "-W2", other.hostname()])?.ok()?;
        }
        // The hosts have no route out.
        host.docker(&["pull", "example.invalid/none"])?.fails_with("lookup")?;
    }
    // The host's init process reaps orphans.
    let host = testbed.host(1);
    host.sh("(sh -c 'exit 0' & sh -c 'sleep 0.1' &) & exit 0")?.ok()?;
    until("no zombies", TIMEOUT, || {
        let processes = host.processes();
        ensure!(processes.iter().all(|process| !process.zombie), "{processes:?}");
        Ok(())
    })?;
    let binaries: Vec<_> = host.processes().iter().map(|p| p.program().to_owned()).collect();
    for program in ["sleep", "dockerd", "containerd"] {
        ensure!(binaries.iter().any(|name| name == program), "{binaries:?}");
    }
    Ok(())
}

fn images_behave_as_documented(testbed: &Testbed) -> Result<()> {
    let host = testbed.host(1);
    for (image, version, port) in [(WEB_1, "1", 8081), (WEB_2, "2", 8082)] {
        let publish = format!("{port}:8080");
        let name = format!("web{version}");
        let args = ["run", "-d", "--name", &name, "--hostname", &name, "--publish", &publish];
        host.docker(&[&args[..], &[image]].concat())?.ok()?;
        let address = (host.ip(), port);
        until("a web page", TIMEOUT, || {
            let page = testbed.host(2).http_get(address, "/")?.ok()?;
            ensure!(page == format!("{name} {version}"), "{page:?}");
            Ok(())
        })?;
        let page = testbed.http_get_from_outside(address, "/cgi-bin/client")?.ok()?;
        ensure!(page.contains(&testbed.outside_address().to_string()), "{page:?}");
        let page = testbed.http_get_from_outside(address, "/cgi-bin/env")?.ok()?;
        ensure!(page.contains(&format!("VERSION={version}")), "{page:?}");
        expect_graceful_stop(testbed, &name)?;
    }

    host.docker(&[
        "run",
        "-d",
        "--name",
        "rest",
        "--memory",
        "32m",
        "--stop-signal",
        "USR1",
        SLEEP,
    ])?
    .ok()?;
    until("the trap is set", TIMEOUT, || {
        ensure!(host.docker(&["logs", "rest"])?.ok()?.contains("started"));
        Ok(())
    })?;
    expect_graceful_stop(testbed, "rest")?;
    ensure!(host.docker(&["logs", "rest"])?.ok()?.contains("stopped by USR1"));

    let start = Instant::now();
    let ended = host.docker(&["run", "--rm", EXIT, "1", "7"])?;
    ensure!(ended.code() == Some(7), "{ended}");
    ensure!(start.elapsed() >= Duration::from_secs(1));

    let user = host.docker(&["run", "--rm", "--user", "app:extra", BUSYBOX, "id"])?.ok()?;
    ensure!(user.starts_with("uid=1000(app) gid=2000(extra)"), "{user}");

    host.docker(&["run", "-d", "--name", "health", HEALTH])?.ok()?;
    let health_is = |expected: &str| {
        until(expected, TIMEOUT, || {
            let format = "{{.State.Health.Status}}";
            let status = host.docker(&["inspect", "--format", format, "health"])?.ok()?;
            ensure!(status == expected, "{status}");
            Ok(())
        })
    };
    health_is("healthy")?;
    host.docker(&["exec", "health", "touch", "/tmp/sick"])?.ok()?;
    health_is("unhealthy")?;
    expect_graceful_stop(testbed, "health")?;

    let mut command = host.docker_command(&DockerRelease::Newest.client()?, &host.docker_url());
    command.args(["ps", "--all", "--quiet"]);
    ensure!(run(command)?.lines()?.len() == 4);
    Ok(())
}

fn expect_graceful_stop(testbed: &Testbed, container: &str) -> Result<()> {
    testbed.host(1).docker(&["stop", container])?.ok()?;
    // Docker kills a container that has not exited after ten seconds.
    let code =
        testbed.host(1).docker(&["inspect", "--format", "{{.State.ExitCode}}", container])?.ok()?;
    ensure!(code != "137", "{container} was killed");
    Ok(())
}

fn links_can_be_cut(testbed: &Testbed) -> Result<()> {
    let one = testbed.host(1);
    let two = testbed.host(2);
    let three = testbed.host(3);
    let server = one.docker(&["run", "-d", "--network", "host", WEB_1])?.ok()?;
    let connect_from =
        |from: &swarm_testkit::Host| from.connect((one.ip(), 8080), Duration::from_millis(300));
    until("a server", TIMEOUT, || connect_from(two))?;

    one.disconnect()?;
    ensure!(connect_from(two).is_err() && connect_from(three).is_err());
    one.reconnect()?;
    until("the healed link", TIMEOUT, || connect_from(two))?;
    until("the healed link", TIMEOUT, || connect_from(three))?;

    // Only traffic from host 2 to host 1 is dropped.
    two.block_to(one)?;
    ensure!(connect_from(two).is_err());
    ensure!(connect_from(three).is_ok());
    two.unblock_to(one)?;
    until("the unblocked path", TIMEOUT, || connect_from(two))?;
    one.docker(&["rm", "--force", &server])?.ok()?;
    Ok(())
}

fn dockerd_can_be_stopped_and_killed(testbed: &Testbed) -> Result<()> {
    let host = testbed.host(2);
    let shims = || host.processes().iter().filter(|p| p.program().contains("shim")).count();
    host.docker(&["run", "-d", "--name", "one", SLEEP])?.ok()?;
    ensure!(shims() == 1);
    host.kill_dockerd()?;
    ensure!(shims() == 1, "containers outlive a killed dockerd");
    ensure!(host.docker(&["ps"])?.code() == Some(1));
    host.start_dockerd()?;
    host.docker(&["start", "one"])?.ok()?;

    host.stop_dockerd()?;
    ensure!(shims() == 0, "containers end with a stopped dockerd");
    host.start_dockerd_with(&["--live-restore"])?;
    host.docker(&["start", "one"])?.ok()?;
    host.stop_dockerd()?;
    ensure!(shims() == 1, "containers outlive dockerd with live restore");
    host.start_dockerd_with(&["--live-restore"])?;
    ensure!(host.docker(&["ps", "--quiet"])?.lines()?.len() == 1);
    Ok(())
}

fn a_host_can_lose_its_power(testbed: &Testbed) -> Result<()> {
    let host = testbed.host(3);
    host.docker(&["run", "-d", "--name", "one", SLEEP])?.ok()?;
    host.docker(&["pause", "one"])?.ok()?;
    fs::write(host.run_dir().join("gone"), "")?;
    fs::write(host.dir().join("kept"), "")?;
    host.power_off()?;
    ensure!(host.processes().is_empty());
    ensure!(host.sh("true")?.code() != Some(0));
    host.power_on()?;
    ensure!(!host.run_dir().join("gone").exists());
    ensure!(host.dir().join("kept").exists());
    let state = host.docker_api(&Request::get("/containers/one/json"))?.json()?;
    ensure!(state["State"]["Running"] == false, "{state}");
    host.docker(&["start", "one"])?.ok()?;
    testbed.host(1).exec("busybox", &["ping", "-c1", "-W5", "h3"])?.ok()?;
    // The removal of the testbed must end this container too.
    host.docker(&["pause", "one"])?.ok()?;
    Ok(())
}

/// The guard removes the testbed of a killed test.
#[test]
#[ignore = "needs a host"]
fn a_killed_test_is_cleaned_up_after() -> Result<()> {
    let own = std::env::current_exe()?;
    let mut child = Command::new(own)
        .args(["--exact", "holds_a_bed", "--ignored", "--nocapture"])
        .stdout(std::process::Stdio::piped())
        .spawn()?;
    let stdout = child.stdout.take().context("piped")?;
    let line = std::io::BufRead::lines(std::io::BufReader::new(stdout))
        .find_map(|line| line.ok()?.split_once("bed: ").map(|(_, rest)| rest.to_owned()))
        .context("the test ended without a bed")?;
    let (name, dir) = line.split_once(' ').context("name and directory")?;
    let name = name.to_owned();
    let dir = dir.to_owned();
    child.kill()?;
    child.wait()?;
    until("the sweep", TIMEOUT, || expect_removed(&name, Path::new(&dir)))
}

/// A helper that the previous test starts in a separate process and kills.
#[test]
#[ignore = "not a test: another test starts and kills it"]
fn holds_a_bed() -> Result<()> {
    let testbed = Testbed::up(1)?;
    testbed.host(1).docker(&["run", "-d", SLEEP])?.ok()?;
    println!("\nbed: {} {}", testbed.name(), testbed.dir().display());
    until("to be killed", Duration::from_secs(120), || anyhow::bail!("still here"))
}

fn expect_removed(name: &str, dir: &Path) -> Result<()> {
    ensure!(!dir.exists(), "{} is left", dir.display());
    let mut netns = Command::new("ip");
    netns.args(["netns", "list"]);
    let netns = run(netns)?.ok()?;
    let prefix = format!("{name}-");
    ensure!(!netns.lines().any(|line| line.starts_with(&prefix)), "{netns}");
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let inside = format!("{}/", dir.display());
    ensure!(!mounts.contains(&inside) && !mounts.contains(&prefix), "{mounts}");
    for entry in fs::read_dir("/proc")?.flatten() {
        let cmdline = fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default();
        let sweeps = cmdline.contains("sweep.sh");
        ensure!(sweeps || !cmdline.contains(&inside), "a process is left: {cmdline}");
    }
    let mut groups = Command::new("find");
    groups.args(["/sys/fs/cgroup", "-type", "d", "-name", &format!("swarm-bed-{name}")]);
    let groups = run(groups)?.stdout;
    ensure!(groups.is_empty(), "{groups}");
    Ok(())
}
