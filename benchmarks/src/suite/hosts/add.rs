//! Measures `swarm host add` on five Debian hosts under systemd. `benchmarks/host_add.sh` boots
//! them and takes the times.

use crate::benchmark::{Options, median, seconds};
use crate::report::Measurement;
use anyhow::{Result, ensure};
use std::process::{Command, Stdio};
use std::time::Duration;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host_add.sh");
/// The target, as a multiple of the time for one host after the other.
const RATIO_MAX: f64 = 0.7;

pub(super) fn measure(options: Options) -> Result<Measurement> {
    let rounds = if options.quick { 1 } else { 3 };
    let output = Command::new("sh")
        .arg(SCRIPT)
        .arg(swarm_testkit::bin_dir()?)
        .arg(rounds.to_string())
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "{SCRIPT} failed");
    let text = String::from_utf8(output.stdout)?;
    let median_of = |mode: &str| {
        let times = Vec::from_iter(
            text.lines()
                .filter_map(|line| line.strip_prefix(mode)?.trim().parse().ok())
                .map(Duration::from_millis),
        );
        ensure!(times.len() == rounds, "unexpected output: {text}");
        Ok(median(&times))
    };
    let together = median_of("together")?;
    let serial = median_of("serial")?;
    Ok(Measurement {
        label: "`host add` of five hosts at once".to_owned(),
        ours: seconds(together),
        ratio: format!(
            "{:.2} × one after the other ({})",
            together.div_duration_f64(serial),
            seconds(serial)
        ),
        target: format!("≤ {RATIO_MAX} × one after the other"),
        reached: Some(together <= serial.mul_f64(RATIO_MAX)),
        ..Measurement::default()
    })
}
