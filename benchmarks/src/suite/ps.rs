//! Measures `docker ps` on the cluster socket over many real agents.
//!
//! The agents share one host. A hundred engines would measure only this machine's two cores, so a
//! proxy in front of one engine responds to the lists from memory, after the time that a real
//! engine took for them.

use crate::benchmark::{Benchmark, Options, median, millis};
use crate::report::Measurement;
use anyhow::{Result, ensure};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use swarm_testkit::{AgentOptions, AgentProcess, Cluster, Request, Role, SLEEP, Testbed};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "ps", title: "`docker ps` on the cluster socket", run };

const TIMEOUT: Duration = Duration::from_secs(300);
const CONTAINERS: usize = 10;
/// The time of one more node, which stands for a busy engine.
const SLOW_NODE_DELAY: Duration = Duration::from_millis(500);
const ROUNDS: usize = 11;

fn run(options: Options) -> Result<Vec<Measurement>> {
    let node_count = if options.quick { 20 } else { 100 };
    let testbed = Testbed::up(2)?;
    let socket = testbed.host(1).run_dir().join("cluster.sock");
    let manager = |host: &swarm_testkit::Host| AgentOptions {
        extra_args: vec![format!(
            "--cluster-host=unix://{}/cluster.sock",
            host.run_dir().display()
        )],
        ..AgentOptions::default()
    };
    let cluster = Cluster::with_options(testbed, manager)?.form(1, 0)?;
    // The agents of one host cannot each have the routing mesh.
    cluster.api(1, &Request::new("DELETE", "/networks/ingress"))?.ok()?;
    let host = cluster.host(2);
    (0..CONTAINERS).try_for_each(|_| host.docker(&["run", "--detach", SLEEP])?.ok().map(drop))?;
    let list = Request::get("/containers/json");
    let engine_time = time(|| host.docker_api(&list)?.ok().map(drop))?;
    let responses = Arc::new([
        ("/containers/json", host.docker_api(&list)?.ok()?),
        ("/networks", host.docker_api(&Request::get("/networks"))?.ok()?),
    ]);
    let (_, token) = cluster.join_token(Role::Worker)?;
    let join = |number: usize, delay| -> Result<AgentProcess> {
        let proxy = host.dir().join(format!("engine{number}.sock"));
        serve_proxy(
            UnixListener::bind(&proxy)?,
            host.docker_socket(),
            Arc::clone(&responses),
            delay,
        );
        let name = format!("n{number}");
        let docker_host = Some(format!("unix://{}", proxy.display()));
        let agent = AgentProcess::start(
            host,
            AgentOptions {
                hostname: Some(name.clone()),
                name,
                docker_host,
                ..AgentOptions::default()
            },
        )?;
        agent
            .swarm(&["join", "--token", &token, &format!("{}:2377", cluster.host(1).ip())])?
            .ok()?;
        Ok(agent)
    };
    let measure = |label: String, slowest: &AgentProcess, worker_count| -> Result<Measurement> {
        let list_all = || -> Result<()> {
            let count =
                cluster.host(1).unix_request(&socket, &list)?.text().matches("\"Node\":").count();
            ensure!(count == worker_count * CONTAINERS, "{count} containers");
            Ok(())
        };
        cluster.until("all nodes", TIMEOUT, list_all)?;
        let merged = time(list_all)?;
        let own = time(|| slowest.api(&list)?.ok().map(drop))?;
        let ours = format!("{}; the slowest node alone {}", millis(merged), millis(own));
        Ok(Measurement {
            label,
            ours,
            target: "≤ 2 × the slowest node".to_owned(),
            reached: Some(merged <= 2 * own),
            ..Measurement::default()
        })
    };
    let agents: Vec<_> =
        (1..node_count).map(|number| join(number, engine_time)).collect::<Result<_>>()?;
    let idle = measure(
        format!("{node_count} idle nodes with {CONTAINERS} containers each"),
        &agents[0],
        agents.len(),
    )?;
    let slow = join(node_count, SLOW_NODE_DELAY)?;
    Ok(vec![
        idle,
        measure(
            format!("one more node that takes {}", millis(SLOW_NODE_DELAY)),
            &slow,
            agents.len() + 1,
        )?,
    ])
}

fn time(work: impl Fn() -> Result<()>) -> Result<Duration> {
    let once = |_| {
        let started_at = Instant::now();
        work().map(|()| started_at.elapsed())
    };
    Ok(median(&(0..ROUNDS).map(once).collect::<Result<Vec<_>>>()?))
}

/// Delays the list of containers. The threads end with the process.
fn serve_proxy(
    listener: UnixListener,
    engine: PathBuf,
    responses: Arc<[(&'static str, String); 2]>,
    delay: Duration,
) {
    let serve = move |mut client: UnixStream| -> io::Result<()> {
        let mut input = BufReader::new(client.try_clone()?);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && input.read_line(&mut head)? > 0 {}
        if let Some(index) =
            responses.iter().position(|(path, _)| head.starts_with(&format!("GET {path} ")))
        {
            std::thread::sleep(if index == 0 { delay } else { Duration::ZERO });
            let body = &responses[index].1;
            return client.write_all(
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                    .as_bytes(),
            );
        }
        let mut upstream = UnixStream::connect(&engine)?;
        upstream.write_all(head.as_bytes())?;
        let mut downstream = upstream.try_clone()?;
        std::thread::spawn(move || io::copy(&mut downstream, &mut client));
        io::copy(&mut input, &mut upstream)?;
        upstream.shutdown(std::net::Shutdown::Both)
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(client));
        }
    });
}
