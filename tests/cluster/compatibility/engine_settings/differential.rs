//! Gives the same generated `daemon.json` to Docker's swarm mode and to Swarm, and compares what
//! their tasks see. `make test-long PART=engines` runs it for `SWARM_ENGINE_SEEDS=FIRST..END`.

use super::hosts::{EngineSetup, NameServer, REMAP_USER, observe, script_command};
use anyhow::{Context, Result, ensure};
use serde_json::{Map, json};
use std::net::Ipv4Addr;
use std::process::Command;
use swarm_engine_settings::is_known_flag;
use swarm_testkit::{Cluster, DockerRelease, Testbed, run};
use swarm_tests::chaos::SeededRng;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const SEEDS_VARIABLE: &str = "SWARM_ENGINE_SEEDS";
const RELEASES: [DockerRelease; 2] = [DockerRelease::Oldest, DockerRelease::Newest];
const KINDS: &str = "bridge overlay named published overriding";

const CHECKS: &[Check<()>] = &[
    ("each flag of dockerd has a row", each_flag_has_a_row),
    ("Podman is refused by its name", podman_is_refused),
    ("generated settings give a task what Docker's swarm gives it", tasks_see_the_same),
];

pub(super) fn scenarios() -> Vec<Scenario> {
    if std::env::var_os(SEEDS_VARIABLE).is_none() {
        return Vec::new();
    }

    vec![Scenario::new("other engines", CheckOrder::Independent, || Ok(()), CHECKS)]
}

fn each_flag_has_a_row(_: &()) -> Result<()> {
    for release in RELEASES {
        let mut help = Command::new(release.engine_dir()?.join("dockerd"));
        help.arg("--help");
        let help = run(help)?.ok()?;

        // The long flags begin in one column, and the descriptions further right.
        let flags = help.lines().filter_map(|line| line.get(6..)?.strip_prefix("--"));
        let flags = Vec::from_iter(flags.filter_map(|rest| rest.split(' ').next()));

        let unknown = Vec::from_iter(flags.iter().filter(|flag| !is_known_flag(flag)));
        ensure!(flags.contains(&"dns"), "the help has another layout:\n{help}");
        ensure!(unknown.is_empty(), "the table lacks {unknown:?} of {release:?}");
        println!("{release:?} has {} flags", flags.len());
    }
    Ok(())
}

fn podman_is_refused(_: &()) -> Result<()> {
    let programs = std::env::var("SWARM_PODMAN_DIR").context("SWARM_PODMAN_DIR is not set")?;
    let cluster = Cluster::formed(1, 0)?;
    cluster.host(1).stop_dockerd()?;

    let mut script = script_command(cluster.host(1), &cluster.agent(1).url(), "podman.sh");
    script.arg(programs);
    run(script)?.ok().map(drop)
}

fn tasks_see_the_same(_: &()) -> Result<()> {
    let seeds = std::env::var(SEEDS_VARIABLE)?;
    let (first, end) = seeds.split_once("..").context("the seeds must be FIRST..END")?;
    let seeds = first.parse::<u64>()?..end.parse()?;
    ensure!(!seeds.is_empty(), "{seeds:?} has no seed");

    let mut failures = Vec::new();
    for seed in seeds {
        if let Err(error) = compare(seed) {
            failures.push(format!("seed {seed}: {error:#}"));
        }
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// Our node is a member before its engine gets the settings, so the agent must notice the restart.
fn compare(seed: u64) -> Result<()> {
    let cluster = Cluster::on(Testbed::up(2)?)?.form(1, 0)?;
    let [ours, dockers] = [cluster.host(1), cluster.host(2)];
    cluster.agent(2).stop()?;
    let _name_server = NameServer::start(cluster.testbed())?;

    let setup = generate(seed, cluster.testbed().outside_address());
    setup.apply(ours)?;
    setup.apply(dockers)?;
    // Docker's default pool overlaps the network of the hosts.
    let address = format!("--advertise-addr={}", dockers.ip());
    dockers.docker(&["swarm", "init", &address, "--default-addr-pool=10.200.0.0/16"])?.ok()?;

    let expected = observe(dockers, &dockers.docker_url(), KINDS).context("Docker's swarm")?;
    let actual = observe(ours, &cluster.agent(1).url(), KINDS).with_context(|| cluster.logs())?;

    let version = dockers.docker(&["version", "--format={{.Server.Version}}"])?.ok()?;
    println!("seed {seed}: {} facts on {} with {}", expected.len(), version.trim(), setup.config);
    ensure!(
        actual == expected,
        "only in Docker's swarm: {:#?}\nonly here: {:#?}",
        Vec::from_iter(expected.difference(&actual)),
        Vec::from_iter(actual.difference(&expected))
    );
    Ok(())
}

/// Each setting is absent or has one of its values. The seeds alternate between the engines.
fn generate(seed: u64, name_server: Ipv4Addr) -> EngineSetup {
    let open_files = json!({"nofile": {"Name": "nofile", "Soft": 1234, "Hard": 2345}});
    let choices = [
        ("dns", vec![json!([name_server]), json!([name_server, "192.0.2.54"])]),
        (
            "dns-search",
            vec![json!(["corp.example"]), json!(["a.test", "corp.example"]), json!(["."])],
        ),
        ("dns-opts", vec![json!(["ndots:2"]), json!(["timeout:3", "attempts:1"])]),
        ("userns-remap", vec![json!(REMAP_USER), json!(format!("{REMAP_USER}:{REMAP_USER}"))]),
        ("default-ulimits", vec![open_files]),
        ("default-shm-size", vec![json!("16M")]),
        ("default-cgroupns-mode", vec![json!("private")]),
        ("default-ipc-mode", vec![json!("shareable")]),
        ("no-new-privileges", vec![json!(true)]),
        ("log-driver", vec![json!("local"), json!("json-file")]),
        ("log-opts", vec![json!({"max-size": "1m", "max-file": "2"}), json!({"tag": "corp"})]),
        ("labels", vec![json!(["rack=r1"])]),
        ("bip", vec![json!("192.168.77.1/24")]),
        ("mtu", vec![json!(1400)]),
        ("icc", vec![json!(false)]),
        ("ip-masq", vec![json!(false)]),
        ("userland-proxy", vec![json!(false)]),
        ("host-gateway-ip", vec![json!("192.0.2.7")]),
    ];

    let mut rng = SeededRng::new(seed);
    let mut config = Map::new();
    for (key, values) in choices {
        let index = rng.below(values.len() as u64 + 1) as usize;
        if let Some(value) = values.get(index) {
            config.insert(key.to_owned(), value.clone());
        }
    }

    let release = RELEASES[seed as usize % RELEASES.len()];
    EngineSetup { release, config: config.into(), ranges: &["100000:65536"] }
}
