//! Measures the upload of a distant client, and the memory that uploads hold while their task reads
//! nothing.

use super::servers::{HOST, Product, Site};
use crate::benchmark::{median, ratios, seconds};
use crate::{baseline, report::Measurement, usage::ResourceUsage};
use anyhow::{Result, ensure};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{fs::File, net::Ipv4Addr, path::PathBuf, process::Command, thread, time::Duration};
use swarm_testkit::Testbed;
use tokio::{net::TcpListener, runtime::Runtime};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const UPLOAD_BYTES: u64 = 15_000_000;
const STALLED_CONNECTIONS: u64 = 32;
const STALLED_STREAMS: u64 = 4 * STALLED_CONNECTIONS;
/// Eight connections of a client have a large window of 16 MiB, and the others have four small ones
/// of 256 KiB.
const WINDOW_MEBIBYTES: u64 = 8 * 16 + (STALLED_CONNECTIONS - 8);
/// Allows for the spare capacity in h2's buffers, and for the buffers towards the task.
const STALLED_MEBIBYTES_MAX: u64 = 2 * WINDOW_MEBIBYTES;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The proxies and their task run on the switch, and the client on a distant host.
pub(in crate::suite) fn measure(rounds: usize) -> Result<Vec<Measurement>> {
    let testbed = Testbed::up(1)?;
    let _link = testbed.move_away(testbed.host(1), ROUND_TRIP / 2, 0.0)?;
    // The kernel would start each connection with what it has learned from the previous one.
    testbed.host(1).sh("sysctl net.ipv4.tcp_no_metrics_save=1")?.ok()?;
    testbed.run_outside(|| {
        let mut site = Site::new()?;
        site.traefik_address = Ipv4Addr::UNSPECIFIED;
        let _task = start_task(site.task_port)?;
        Ok(vec![
            compare_uploads(&testbed, &site, "2", rounds)?,
            compare_uploads(&testbed, &site, "1.1", rounds)?,
            measure_stalled_uploads(&testbed, &site, 15)?,
            measure_stalled_uploads(&testbed, &site, 1500)?,
        ])
    })
}

fn upload_file(testbed: &Testbed) -> PathBuf {
    testbed.dir().join("upload")
}

/// The task responds with the length of the body. It reads no body for `/stall`.
fn start_task(port: u16) -> Result<Runtime> {
    let service = service_fn(|request: Request<Incoming>| async move {
        if request.uri() == "/stall" {
            std::future::pending::<()>().await;
        }
        request.collect().await.map(|body| Response::new(body.to_bytes().len().to_string()))
    });
    let runtime = Runtime::new()?;
    let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, port)))?;
    // An error of the task fails the client's request.
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    Ok(runtime)
}

fn compare_uploads(
    testbed: &Testbed,
    site: &Site,
    version: &str,
    rounds: usize,
) -> Result<Measurement> {
    File::create(upload_file(testbed))?.set_len(UPLOAD_BYTES)?;
    let programs = baseline::find_programs();
    let products =
        [Some(Product::Traefik), programs.as_deref().map(Product::Baseline), Some(Product::Swarm)];
    let mut samples = products.map(|_| Vec::new());
    for _ in 0..rounds {
        for (product, times) in products.iter().zip(&mut samples) {
            times.extend(
                product.map(|product| time_upload(testbed, site, product, version)).transpose()?,
            );
        }
    }
    let [traefik, baseline, ours] = samples.each_ref().map(|times| median(times));
    let has_target = version == "2";
    Ok(Measurement {
        label: format!("15 MB over HTTP/{version} at 100 ms, median of {rounds}"),
        baseline: programs.is_some().then(|| seconds(baseline)),
        ours: seconds(ours),
        ratio: format!("{} ({})", ratios(ours, &[("Traefik", &[traefik])]), seconds(traefik)),
        target: if has_target { "≤ 0.8 × Traefik" } else { "" }.to_owned(),
        reached: has_target.then(|| ours <= traefik.mul_f64(0.8)),
        ..Measurement::default()
    })
}

/// Includes the handshakes of a new connection.
fn time_upload(
    testbed: &Testbed,
    site: &Site,
    product: Product<'_>,
    version: &str,
) -> Result<Duration> {
    let _server = site.start_proxy(product)?;
    let mut curl = testbed.host(1).command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--insecure",
        "--header",
        "Expect:",
        "--write-out",
        " %{http_version} %{time_total}",
    ]);
    curl.args([
        &format!("--http{version}"),
        "--connect-to",
        &format!("::{}:{}", testbed.outside_address(), site.https_port),
    ]);
    curl.arg("--upload-file").arg(upload_file(testbed)).arg(format!("https://{HOST}/"));
    let output = swarm_testkit::run(curl)?.ok()?;
    let (outcome, time) = output.rsplit_once(' ').unwrap_or_default();
    ensure!(outcome == format!("{UPLOAD_BYTES} {version}"), "the upload failed: {output}");
    Ok(Duration::from_secs_f64(time.parse()?))
}

fn measure_stalled_uploads(testbed: &Testbed, site: &Site, megabytes: u64) -> Result<Measurement> {
    File::create(upload_file(testbed))?.set_len(megabytes * 1_000_000)?;
    let server = site.start_proxy(Product::Swarm)?;
    let mut command = Command::new("h2load");
    command.args([
        format!("--clients={STALLED_CONNECTIONS}"),
        format!("--requests={STALLED_STREAMS}"),
    ]);
    command
        .args(["--max-concurrent-streams=4", "--connection-inactivity-timeout=10", "--data"])
        .arg(upload_file(testbed));
    command.args([
        format!("--connect-to=127.0.0.1:{}", site.https_port),
        format!("https://{HOST}/stall"),
    ]);
    let idle = ResourceUsage::of(server.pid())?.rss;
    let mut peak = idle;
    let client = thread::spawn(|| swarm_testkit::run(command)?.ok());
    while !client.is_finished() {
        peak = peak.max(ResourceUsage::of(server.pid())?.rss);
        thread::sleep(SAMPLE_INTERVAL);
    }
    let report = client.join().expect("running a command does not panic")?;
    ensure!(
        report.contains(&format!(" {STALLED_STREAMS} timeout")),
        "some uploads did not stall: {report}"
    );
    let mebibytes = (peak - idle) >> 20;
    Ok(Measurement {
        label: format!(
            "memory for {STALLED_STREAMS} stalled uploads of {megabytes} MB on {STALLED_CONNECTIONS} connections of one client"
        ),
        ours: format!("{mebibytes} MiB"),
        target: format!("≤ {STALLED_MEBIBYTES_MAX} MiB"),
        reached: Some(mebibytes <= STALLED_MEBIBYTES_MAX),
        ..Measurement::default()
    })
}
