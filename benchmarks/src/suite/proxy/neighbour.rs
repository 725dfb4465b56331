//! Measures the latency of one stack while clients flood the most costly routes that admission
//! accepts from another stack.
//!
//! Each flood keeps the same number of requests open. The proxy runs alone on loopback, and starts
//! anew for each flood.

use super::servers::{HOST, Product, Site};
use crate::{
    benchmark::{Benchmark, Options, median},
    report::Measurement,
};
use anyhow::{Context, Result, ensure};
use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    process::Command,
    time::{Duration, Instant},
};
use swarm_types::{Labels, STACK_LABEL};

pub(in crate::suite) const BENCHMARK: Benchmark = Benchmark {
    name: "neighbour",
    title: "A route beside the costly routes of another stack",
    run,
};

const OPEN_REQUESTS: usize = 32;
const FLOOD_SECONDS: u64 = 2;
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
/// A request without a response counts with this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
const RATIO_MAX: f64 = 3.0;

#[derive(Default)]
struct Flood {
    label: &'static str,
    /// Follows the host in the rule.
    condition: String,
    /// The options of one middleware, which the route names `references` times.
    middleware: Vec<(&'static str, String)>,
    references: usize,
    path: String,
}

/// The first flood is the base of the ratios.
fn list_floods() -> Vec<Flood> {
    let with_rule = |label, pattern: &str, count, path| Flood {
        label,
        condition: format!(" && !PathRegexp({})", vec![format!("`{pattern}`"); count].join(",")),
        path,
        ..Flood::default()
    };
    let with_middleware = |label, middleware, references, path| Flood {
        label,
        middleware,
        references,
        path,
        ..Flood::default()
    };
    let rewrite = vec![
        ("replacepathregex.regex", "^/(.*)".to_owned()),
        ("replacepathregex.replacement", "$1".repeat(32)),
    ];
    vec![
        Flood { label: "plain requests", ..Flood::default() },
        with_rule(
            "a path of 60 KB with several readings",
            r"\.(css|js)$",
            1,
            format!("{}/a;b/c%2F%2Fd%5Ce%3Bf", "a".repeat(60_000)),
        ),
        with_rule("64 large expressions", "[a-z]{190}0", 64, "a".repeat(1500)),
        with_rule("the most work that needs no queue", "[a-z]{9}0", 1, "a".repeat(210)),
        with_middleware("a rewrite to 60 KB", rewrite, 1, "a".repeat(1900)),
        with_middleware(
            "wrong passwords for bcrypt of cost 12",
            vec![("basicauth.users", format!("ann:$2y$12${}", ".".repeat(53)))],
            1,
            String::new(),
        ),
        with_middleware(
            "64 middlewares and a path of 60 KB",
            vec![("headers.customresponseheaders.x-a", "a".repeat(400))],
            64,
            "a".repeat(60_000),
        ),
        with_middleware(
            "32 KB of headers",
            vec![("headers.customresponseheaders.x-a", "a".repeat(32_000))],
            1,
            String::new(),
        ),
        with_middleware(
            "compression of 100 KB",
            vec![("compress", "true".to_owned())],
            1,
            "large".to_owned(),
        ),
    ]
}

impl Flood {
    fn labels(&self, port: u16) -> Labels {
        let mut labels = Labels::from([
            (STACK_LABEL.to_owned(), "costly".to_owned()),
            (
                "traefik.http.routers.costly.rule".to_owned(),
                format!("Host(`costly.test`){}", self.condition),
            ),
            ("traefik.http.routers.costly.entrypoints".to_owned(), "web".to_owned()),
            ("traefik.http.routers.costly.middlewares".to_owned(), "m,".repeat(self.references)),
            ("traefik.http.services.costly.loadbalancer.server.port".to_owned(), port.to_string()),
        ]);
        labels.extend(self.middleware.iter().map(|(option, value)| {
            (format!("traefik.http.middlewares.m.{option}"), value.clone())
        }));
        labels
    }
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let mut site = Site::new()?;
    let _task = site.start_task()?;
    let (_costly_task, costly_port) = site.start_large_task()?;
    let floods = list_floods();
    let mut samples = vec![(Vec::new(), String::new()); floods.len()];
    for _ in 0..if options.quick { 1 } else { 3 } {
        for (flood, (latencies, last_statuses)) in floods.iter().zip(&mut samples) {
            site.neighbour = Some(flood.labels(costly_port));
            let (p99, statuses) = measure_flood(&site, flood).context(flood.label)?;
            latencies.push(p99);
            *last_statuses = statuses;
        }
    }
    let base = median(&samples[0].0);
    let lines =
        floods.iter().zip(samples).enumerate().map(|(index, (flood, (latencies, statuses)))| {
            let p99 = median(&latencies);
            let ratio = p99.div_duration_f64(base);
            Measurement {
                label: format!("p99 beside {} ({statuses})", flood.label),
                ours: format!("{:.2} ms", p99.as_secs_f64() * 1e3),
                ratio: format!("{ratio:.2} × plain"),
                target: if index > 0 { format!("≤ {RATIO_MAX} × plain") } else { String::new() },
                reached: (index > 0).then_some(ratio <= RATIO_MAX),
                ..Measurement::default()
            }
        });
    Ok(lines.collect())
}

/// Returns the p99 of the other stack, and the counts of the responses to the flood.
fn measure_flood(site: &Site, flood: &Flood) -> Result<(Duration, String)> {
    let _proxy = site.start_proxy(Product::Swarm)?;
    let mut command = Command::new("h2load");
    command.args([
        "--h1",
        "--header=accept-encoding: gzip",
        "--header=authorization: Basic YW5uOndyb25n",
    ]);
    command.args([format!("--clients={OPEN_REQUESTS}"), format!("--duration={FLOOD_SECONDS}")]);
    command.args([
        format!("--connect-to=127.0.0.1:{}", site.http_port),
        format!("http://costly.test/{}", flood.path),
    ]);
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, site.http_port))?;
    socket.set_read_timeout(Some(PROBE_TIMEOUT))?;
    let flooding = std::thread::spawn(move || {
        swarm_testkit::run_with_timeout(command, Duration::from_secs(60), None)?.ok()
    });
    let mut latencies = Vec::new();
    while !flooding.is_finished() {
        latencies.push(probe(&mut socket)?);
        std::thread::sleep(PROBE_INTERVAL);
    }
    let report = flooding.join().ok().context("the flood panicked")??;
    let statuses = report
        .lines()
        .find_map(|line| line.strip_prefix("status codes: "))
        .context("h2load printed no statuses")?;
    latencies.sort();
    let p99 = *latencies.get(latencies.len() * 99 / 100).context("the flood ended at once")?;
    Ok((
        p99,
        Vec::from_iter(statuses.split(", ").filter(|count| !count.starts_with("0 "))).join(", "),
    ))
}

fn probe(socket: &mut TcpStream) -> Result<Duration> {
    let started_at = Instant::now();
    socket.write_all(format!("HEAD / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        let mut bytes = [0; 1024];
        let length = match socket.read(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(PROBE_TIMEOUT),
            result => result?,
        };
        ensure!(length > 0, "the proxy closed the connection");
        response.extend_from_slice(&bytes[..length]);
    }
    ensure!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
    Ok(started_at.elapsed())
}
