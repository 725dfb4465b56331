//! Compares the reverse proxy with Traefik and HAProxy. Each round starts each proxy anew, with
//! 1,000 routes and metrics.

mod discovery;
pub(super) mod neighbour;
mod servers;
pub(super) mod uploads;

use crate::benchmark::{Benchmark, Options};
use crate::{baseline, report::Measurement, usage::ResourceUsage};
use anyhow::{Result, ensure};
use servers::{HOST, Product, Server, Site};
use std::{process::Command, time::Duration};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "proxy", title: "The reverse proxy beside Traefik and HAProxy", run };

const REQUESTS: u32 = 64_000;
const IDLE_CONNECTIONS: usize = 5_000;

/// The label, the unit, and the targets as multiples of Traefik and of HAProxy.
const ROWS: [(&str, &str, f64, Option<f64>); 5] = [
    ("CPU time per request, plain", "µs", 0.45, Some(1.5)),
    ("CPU time per request, TLS", "µs", 0.45, Some(1.5)),
    ("CPU time per request, HTTP/2", "µs", 0.45, Some(1.5)),
    ("memory, idle", "MB", 0.25, None),
    ("memory, 5,000 idle TLS connections", "MB", 0.5, None),
];

fn run(options: Options) -> Result<Vec<Measurement>> {
    let mut site = Site::new()?;
    site.spec.max_connections_per_client = 6000;
    let _task = site.start_task()?;
    let rounds = if options.quick { 1 } else { 5 };
    let programs = baseline::find_programs();
    let mut samples =
        [Product::Traefik, Product::Haproxy, Product::Swarm].map(|product| (product, Vec::new()));
    let mut baseline_figures = Vec::new();
    for _ in 0..rounds {
        for (product, figures) in &mut samples {
            figures.push(measure_round(&site, *product)?);
        }
        if let Some(programs) = &programs {
            baseline_figures.push(measure_round(&site, Product::Baseline(programs))?);
        }
    }
    let mut lines = Vec::new();
    for (index, (label, unit, traefik_max, haproxy_max)) in ROWS.into_iter().enumerate() {
        let median = |figures: &mut [[f64; 5]]| {
            figures.sort_by(|a, b| a[index].total_cmp(&b[index]));
            figures[rounds / 2][index]
        };
        let [traefik, haproxy, ours] = samples.each_mut().map(|(_, figures)| median(figures));
        let change = programs
            .as_ref()
            .map(|_| format!(", {:.2} × the baseline", ours / median(&mut baseline_figures)))
            .unwrap_or_default();
        lines.push(Measurement {
            label: format!("{label}, median of {rounds}"),
            ours: format!("{ours:.1} {unit}{change}"),
            ratio: format!(
                "{:.2} × Traefik ({traefik:.1}), {:.2} × HAProxy ({haproxy:.1})",
                ours / traefik,
                ours / haproxy
            ),
            target: format!(
                "≤ {traefik_max} × Traefik{}",
                haproxy_max.map(|max| format!(", ≤ {max} × HAProxy")).unwrap_or_default()
            ),
            reached: Some(
                ours <= traefik * traefik_max
                    && haproxy_max.is_none_or(|max| ours <= haproxy * max),
            ),
            ..Measurement::default()
        });
    }
    if !options.quick {
        lines.push(discovery::measure()?);
    }
    Ok(lines)
}

/// Returns one figure for each of [`ROWS`].
fn measure_round(site: &Site, product: Product<'_>) -> Result<[f64; 5]> {
    let server = site.start_proxy(product)?;
    let megabytes = || ResourceUsage::of(server.pid()).map(|usage| usage.rss as f64 / 1e6);
    let idle = megabytes()?;
    let plain = measure_cpu(&server, "http", site.http_port, &["--h1", "--clients=32"])?;
    let tls = measure_cpu(&server, "https", site.https_port, &["--h1", "--clients=32"])?;
    let http2 = measure_cpu(
        &server,
        "https",
        site.https_port,
        &["--clients=8", "--max-concurrent-streams=4"],
    )?;
    let _connections =
        (0..IDLE_CONNECTIONS).map(|_| site.request_by_tls()).collect::<Result<Vec<_>>>()?;
    Ok([plain, tls, http2, idle, megabytes()?])
}

/// Returns microseconds per request.
fn measure_cpu(server: &Server, scheme: &str, port: u16, flags: &[&str]) -> Result<f64> {
    let mut command = Command::new("h2load");
    command.args(flags).args([
        format!("--requests={REQUESTS}"),
        format!("--connect-to=127.0.0.1:{port}"),
        format!("{scheme}://{HOST}/"),
    ]);
    let before = ResourceUsage::of(server.pid())?.cpu;
    let report = swarm_testkit::run_with_timeout(command, Duration::from_secs(300), None)?.ok()?;
    ensure!(report.contains(&format!("{REQUESTS} 2xx")), "requests failed: {report}");
    ensure!(
        report.contains("protocol: h2") != flags.contains(&"--h1"),
        "the proxy chose another protocol: {report}"
    );
    Ok((ResourceUsage::of(server.pid())?.cpu - before).as_secs_f64() * 1e6 / f64::from(REQUESTS))
}
