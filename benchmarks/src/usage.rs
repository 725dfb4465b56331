//! Reads the memory and CPU use of a process from /proc.

use anyhow::{Context, Result};
use std::{fs, time::Duration};

#[derive(Debug, Clone, Copy, Default)]
pub struct ResourceUsage {
    /// Current resident memory in bytes.
    pub rss: u64,
    /// The part of `rss` that no file backs.
    pub rss_anon: u64,
    /// Peak resident memory in bytes.
    pub rss_max: u64,
    /// User and system CPU time.
    pub cpu: Duration,
    /// The CPU time of the child processes that have ended.
    pub children_cpu: Duration,
}

impl ResourceUsage {
    pub fn of(pid: u32) -> Result<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))
            .with_context(|| format!("no process {pid}"))?;
        let kib = |name: &str| -> Option<u64> {
            status
                .lines()
                .find_map(|l| l.strip_prefix(name))?
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        };
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The process name is in parentheses and may contain spaces.
        let mut fields =
            stat.rsplit_once(')').context("no name in stat")?.1.split_ascii_whitespace().skip(11);
        let mut ticks = || -> Result<u64> { Ok(fields.next().context("stat is short")?.parse()?) };
        let own_ticks = ticks()? + ticks()?;
        let children_ticks = ticks()? + ticks()?;
        Ok(Self {
            rss: kib("VmRSS:").context("no VmRSS")? * 1024,
            rss_anon: kib("RssAnon:").context("no RssAnon")? * 1024,
            rss_max: kib("VmHWM:").context("no VmHWM")? * 1024,
            // Linux shows times in hundredths of a second on every architecture.
            cpu: Duration::from_millis(own_ticks * 10),
            children_cpu: Duration::from_millis(children_ticks * 10),
        })
    }
}

#[must_use]
pub fn mb(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}
