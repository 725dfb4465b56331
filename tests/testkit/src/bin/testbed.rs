//! Creates test hosts on this machine for manual experiments.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use swarm_testkit::{AgentOptions, Cluster, PersistentTestbed, Testbed, bin_dir, sweep_leftovers};

const USAGE: &str = "usage: testbed up [HOSTS [OPTION]...] | shell [hN] | run hN COMMAND... | list | down | clean

up [HOSTS]   create hosts (default 3), each with its own dockerd, and an agent on each when
             the binaries are built; they stay until `down`
  --ssh         run sshd on each host, for root and the sudo user ops
  --bare        start no agents
  --engine DIR  use the dockerd in DIR (see scripts/fetch.sh)
shell [hN]   a root shell on a host (default h1); `swarm` and `docker` there talk to its agent
run hN ...   run one command as in that shell
list         list the testbeds
down         remove the testbeds created by `up`
clean        remove what crashed test runs left behind

`up` labels a testbed with $SWARM_BED_LABEL. `shell`, `run`, `list` and `down` see only that label.";

const SHELL_ARGS: &[&str] = &["--norc", "-i"];

#[derive(Default)]
struct UpOptions {
    ssh: bool,
    bare: bool,
    engine: Option<PathBuf>,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args.as_slice() {
        ["up"] => up("3", &[]),
        ["up", hosts, options @ ..] => up(hosts, options),
        ["shell"] => run("h1", "bash", SHELL_ARGS),
        ["shell", host] => run(host, "bash", SHELL_ARGS),
        ["run", host, program, args @ ..] => run(host, program, args),
        ["list"] => {
            list();
            Ok(())
        }
        ["down"] => down(),
        ["clean"] => clean(),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("testbed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn parse_options(words: &[&str]) -> Result<UpOptions> {
    let mut options = UpOptions::default();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match *word {
            "--ssh" => options.ssh = true,
            "--bare" => options.bare = true,
            "--engine" => {
                options.engine =
                    Some(std::path::absolute(words.next().context("--engine needs a directory")?)?)
            }
            _ => bail!("{word:?} is not an option of `up`"),
        }
    }
    Ok(options)
}

fn up(hosts: &str, options: &[&str]) -> Result<()> {
    let options = parse_options(options)?;
    let hosts = hosts.parse().with_context(|| format!("{hosts:?} is not a number of hosts"))?;
    let testbed = Testbed::up_persistent(hosts)?;
    let name = testbed.name().to_owned();
    println!("{name}: {hosts} hosts, logs and data in {}", testbed.dir().display());
    for host in testbed.hosts() {
        println!("  {}  {}  dockerd at {}", host.hostname(), host.ip(), host.docker_url());
        if let Some(engine) = &options.engine {
            host.stop_dockerd()?;
            host.start_dockerd_from(Some(engine), &[])?;
        }
    }
    if options.ssh {
        testbed.start_sshd()?;
    }
    if options.bare {
        println!("\nNo agents.");
    } else if bin_dir().is_ok() {
        let first = testbed.host(1).ip();
        let cluster = Cluster::with_options(testbed, |_| AgentOptions::with_metrics())
            .context("the hosts are up (`testbed down` removes them)")?;
        if options.ssh {
            cluster.start_sshd()?;
        }
        cluster.persist();
        println!("\nEvery host has an agent. On h1 (`testbed shell h1`):");
        println!("  swarm init --advertise-addr {first}");
        println!(
            "Then run the printed join command on the other hosts, each with its own `--advertise-addr`."
        );
    } else {
        println!("\nNo agents: the binaries are not built.");
    }
    println!("`testbed down` removes all of it.");
    Ok(())
}

fn run(host: &str, program: &str, args: &[&str]) -> Result<()> {
    let number = host.trim_start_matches('h');
    let number = number.parse().with_context(|| format!("{host:?} is not a host name"))?;
    let testbeds = PersistentTestbed::all();
    let testbed = testbeds.last().context("there is no testbed: `testbed up` creates one")?;
    let mut command = testbed.command(number, program)?;
    let socket = testbed.dir().join(format!("h{number}/run/swarm.sock"));
    if socket.exists() {
        command.env("DOCKER_HOST", format!("unix://{}", socket.display()));
    }
    if let Ok(bin_dir) = bin_dir() {
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", bin_dir.display()));
    }
    command.args(args).env("PS1", "\\h# ");
    Err(command.exec()).context("could not enter the host")
}

fn list() {
    for testbed in PersistentTestbed::all() {
        println!("{}  {}", testbed.name(), testbed.dir().display());
    }
}

fn down() -> Result<()> {
    let mut failed = 0;
    for testbed in PersistentTestbed::all() {
        let name = testbed.name().to_owned();
        match testbed.remove() {
            Ok(()) => println!("{name} removed"),
            Err(error) => {
                eprintln!("{name}: {error:#}");
                failed += 1;
            }
        }
    }
    if failed > 0 {
        bail!("{failed} testbeds could not be removed");
    }
    Ok(())
}

fn clean() -> Result<()> {
    for name in sweep_leftovers()? {
        println!("{name} removed");
    }
    Ok(())
}
