//! Reads the resource usage of a container from its cgroups and its network namespace.
//!
//! The cgroup's path comes from `/proc/PID/cgroup`, so it is independent of dockerd's cgroup driver
//! and of `--cgroup-parent`.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
};

/// cgroup v1 shows a missing memory limit as a number close to 2^63.
const UNLIMITED_BYTES_MIN: f64 = (1_u64 << 62) as f64;
/// Holds `memory.stat`, the longest file, in one read.
const FILE_BYTES: usize = 4096;
/// The columns user, nice, system, irq and softirq of `/proc/stat`.
const BUSY_COLUMNS: [usize; 5] = [1, 2, 3, 6, 7];
/// The kernel's `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

/// A value is `None` if the kernel does not account it for the container.
#[derive(Debug, Default, PartialEq)]
pub struct ContainerUsage {
    pub cpu_seconds: Option<f64>,
    pub throttled_seconds: Option<f64>,
    /// Excludes inactive file pages, as `docker stats` does.
    pub memory_bytes: Option<f64>,
    /// Anonymous and shared memory. Excludes all caches, which the kernel can take back.
    pub allocated_bytes: Option<f64>,
    pub memory_limit_bytes: Option<f64>,
    pub threads: Option<f64>,
    pub read_bytes: Option<f64>,
    pub written_bytes: Option<f64>,
    pub received_bytes: Option<f64>,
    pub sent_bytes: Option<f64>,
}

#[derive(Debug, thiserror::Error)]
#[error("could not read {path}")]
pub struct ReadError {
    path: String,
    source: io::Error,
}

pub struct UsageReader {
    /// Precedes `/proc` and `/sys`. Empty except in tests.
    root: String,
    is_v2: bool,
    host_namespace: Option<u64>,
}

impl UsageReader {
    pub fn new(root: &str) -> Self {
        let is_v2 = PathBuf::from(format!("{root}/sys/fs/cgroup/cgroup.controllers")).exists();
        Self {
            root: root.to_owned(),
            is_v2,
            host_namespace: network_namespace(&format!("{root}/proc/self")),
        }
    }

    /// Returns no values if `pid` is not in that container, which is the case after its exit and
    /// with a remote engine.
    pub fn read_usage(&self, pid: i64, container_id: &str) -> Result<ContainerUsage, ReadError> {
        let process = format!("{}/proc/{pid}", self.root);
        let membership = read_if_present(format!("{process}/cgroup"))?;
        let Some(cgroup) = find_cgroup(&membership, container_id) else {
            return Ok(ContainerUsage::default());
        };

        let mut usage = if self.is_v2 { self.read_v2(cgroup) } else { self.read_v1(cgroup) }?;

        // With the host's network, the counters would be those of the whole host.
        if network_namespace(&process) != self.host_namespace {
            let devices = read_if_present(format!("{process}/net/dev"))?;
            let counters = devices
                .lines()
                .filter_map(|line| line.split_once(':'))
                .filter(|(name, _)| name.trim_start() != "lo");
            let sum_column = |index| {
                let values =
                    counters.clone().filter_map(|(_, row)| row.split_ascii_whitespace().nth(index));
                sum(&devices, values)
            };
            usage.received_bytes = sum_column(0);
            usage.sent_bytes = sum_column(8);
        }

        Ok(usage)
    }

    /// Returns the directory that freezes all processes of the container, or `None` if `pid` is not
    /// in it.
    pub fn find_freezer(&self, pid: i64, container_id: &str) -> Result<Option<PathBuf>, ReadError> {
        let membership = read_if_present(format!("{}/proc/{pid}/cgroup", self.root))?;
        let hierarchy = if self.is_v2 { "" } else { "/freezer" };
        Ok(find_cgroup(&membership, container_id)
            .map(|cgroup| format!("{}/sys/fs/cgroup{hierarchy}{cgroup}", self.root).into()))
    }

    /// Returns the processor time and the memory of the whole host.
    pub fn read_host_usage(&self) -> Result<ContainerUsage, ReadError> {
        let stat = read_if_present(format!("{}/proc/stat", self.root))?;
        let memory = read_if_present(format!("{}/proc/meminfo", self.root))?
            .replace(" kB", "")
            .replace(' ', "");

        let columns = stat.split_ascii_whitespace().enumerate().take(8);
        let busy_columns = columns.filter(|(index, _)| BUSY_COLUMNS.contains(index));
        let busy_ticks = sum(&stat, busy_columns.map(|(_, ticks)| ticks));

        let total_kib = find_value(&memory, "MemTotal:");
        let available_kib = find_value(&memory, "MemAvailable:");
        let memory_bytes = match (total_kib, available_kib) {
            (Some(total), Some(available)) => Some((total - available) * 1024.0),
            _ => None,
        };

        Ok(ContainerUsage {
            cpu_seconds: busy_ticks.map(|ticks| ticks / TICKS_PER_SECOND),
            memory_bytes,
            ..ContainerUsage::default()
        })
    }

    fn read_v2(&self, cgroup: &str) -> Result<ContainerUsage, ReadError> {
        let read =
            |file: &str| read_if_present(format!("{}/sys/fs/cgroup{cgroup}/{file}", self.root));
        let cpu = read("cpu.stat")?;
        let memory = read("memory.stat")?;
        let io = read("io.stat")?;
        let sum_io = |key: &str| {
            sum(&io, io.split_ascii_whitespace().filter_map(|field| field.strip_prefix(key)))
        };

        Ok(ContainerUsage {
            cpu_seconds: find_value(&cpu, "usage_usec ").map(|micros| micros / 1e6),
            throttled_seconds: find_value(&cpu, "throttled_usec ").map(|micros| micros / 1e6),
            memory_bytes: working_set(
                &read("memory.current")?,
                find_value(&memory, "inactive_file "),
            ),
            allocated_bytes: sum_values(&memory, ["anon ", "shmem "]),
            memory_limit_bytes: parse_value(&read("memory.max")?),
            threads: parse_value(&read("pids.current")?),
            read_bytes: sum_io("rbytes="),
            written_bytes: sum_io("wbytes="),
            ..ContainerUsage::default()
        })
    }

    fn read_v1(&self, cgroup: &str) -> Result<ContainerUsage, ReadError> {
        // Controllers that share a hierarchy have a symbolic link each.
        let read = |controller: &str, file: &str| {
            read_if_present(format!(
                "{}/sys/fs/cgroup/{controller}{cgroup}/{controller}.{file}",
                self.root
            ))
        };
        let memory = read("memory", "stat")?;
        let io = read("blkio", "throttle.io_service_bytes_recursive")?;
        let sum_io = |key: &str| {
            sum(&io, io.lines().filter_map(|line| line.split_once(' ')?.1.strip_prefix(key)))
        };

        Ok(ContainerUsage {
            cpu_seconds: parse_value(&read("cpuacct", "usage")?).map(|nanos| nanos / 1e9),
            throttled_seconds: find_value(&read("cpu", "stat")?, "throttled_time ")
                .map(|nanos| nanos / 1e9),
            memory_bytes: working_set(
                &read("memory", "usage_in_bytes")?,
                find_value(&memory, "total_inactive_file "),
            ),
            allocated_bytes: sum_values(&memory, ["total_rss ", "total_shmem "]),
            memory_limit_bytes: parse_value(&read("memory", "limit_in_bytes")?)
                .filter(|bytes| *bytes < UNLIMITED_BYTES_MIN),
            threads: parse_value(&read("pids", "current")?),
            read_bytes: sum_io("Read "),
            written_bytes: sum_io("Write "),
            ..ContainerUsage::default()
        })
    }
}

/// Returns the path up to the directory that has the container's id in its name. The process may be
/// in a cgroup below that directory.
fn find_cgroup<'a>(membership: &'a str, container_id: &str) -> Option<&'a str> {
    membership.lines().find_map(|line| {
        let path = line.splitn(3, ':').nth(2)?;
        let id_start = path.find(container_id)?;
        Some(path[id_start..].find('/').map_or(path, |length| &path[..id_start + length]))
    })
}

/// Returns `None` for a process that has exited.
fn network_namespace(process: &str) -> Option<u64> {
    fs::metadata(format!("{process}/ns/net")).ok().map(|namespace| namespace.ino())
}

/// Returns an empty text if the controller is disabled, or the container has just exited.
fn read_if_present(path: String) -> Result<String, ReadError> {
    let mut text = String::with_capacity(FILE_BYTES);
    // `take` avoids two system calls that ask for the size, which these files do not report.
    match File::open(&path).and_then(|file| file.take(u64::MAX).read_to_string(&mut text)) {
        Ok(_) => Ok(text),
        Err(error)
            if matches!(
                error.raw_os_error(),
                Some(libc::ENOENT | libc::ESRCH | libc::ENODEV | libc::ENXIO)
            ) =>
        {
            Ok(String::new())
        }
        Err(source) => Err(ReadError { path, source }),
    }
}

/// Returns `None` for `max` and for an empty text.
fn parse_value(text: &str) -> Option<f64> {
    text.trim_end().parse().ok()
}

fn find_value(text: &str, key: &str) -> Option<f64> {
    parse_value(text.lines().find_map(|line| line.strip_prefix(key))?)
}

fn sum_values(text: &str, keys: [&str; 2]) -> Option<f64> {
    keys.into_iter().filter_map(|key| find_value(text, key)).reduce(|sum, value| sum + value)
}

/// Returns `None` if the `file` that contains the values is empty.
fn sum<'a>(file: &str, values: impl Iterator<Item = &'a str>) -> Option<f64> {
    if file.is_empty() {
        return None;
    }

    Some(values.filter_map(parse_value).fold(0.0, |sum, value| sum + value))
}

fn working_set(usage: &str, inactive_file_bytes: Option<f64>) -> Option<f64> {
    Some((parse_value(usage)? - inactive_file_bytes?).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICES: &str = "Inter-|   Receive |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:    9999      1    0    0    0     0          0         0     9999      1    0    0    0     0       0          0
  eth0:     100      1    0    0    0     0          0         0       10      1    0    0    0     0       0          0
  eth1:12345678      1    0    0    0     0          0         0       20      1    0    0    0     0       0          0
";
    /// The cgroupfs driver, the systemd driver, and a container that runs systemd itself.
    const LAYOUTS: [(&str, &str); 3] = [
        ("/docker/c0ffee", ""),
        ("/system.slice/docker-c0ffee.scope", ""),
        ("/system.slice/docker-c0ffee.scope", "/init.scope"),
    ];

    fn read_usage(membership: &str, cgroup_files: &[(String, &str)]) -> ContainerUsage {
        let root = tempfile::tempdir().expect("a directory");
        let process = [("cgroup", membership), ("net/dev", DEVICES), ("ns/net", "")]
            .map(|(name, text)| (format!("proc/7/{name}"), text));
        for (name, text) in cgroup_files
            .iter()
            .map(|(name, text)| (format!("sys/fs/cgroup/{name}"), *text))
            .chain(process)
        {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent"))
                .and_then(|()| fs::write(&path, text))
                .expect("writes");
        }
        UsageReader::new(root.path().to_str().expect("UTF-8"))
            .read_usage(7, "c0ffee")
            .expect("reads")
    }

    fn expected() -> ContainerUsage {
        ContainerUsage {
            cpu_seconds: Some(2.5),
            throttled_seconds: Some(0.5),
            memory_bytes: Some(7000.0),
            allocated_bytes: Some(21.0),
            memory_limit_bytes: None,
            threads: Some(3.0),
            read_bytes: Some(30.0),
            written_bytes: Some(3.0),
            received_bytes: Some(12_345_778.0),
            sent_bytes: Some(30.0),
        }
    }

    #[test]
    fn cgroup_v2_is_read_with_both_drivers() {
        let files = [
            (
                "cpu.stat",
                "usage_usec 2500000\nuser_usec 1\nnr_throttled 9\nthrottled_usec 500000\n",
            ),
            ("memory.current", "8000\n"),
            (
                "memory.stat",
                "anon 1\nshmem 20\ninactive_anon 2\ninactive_file 1000\nactive_file 3\n",
            ),
            ("memory.max", "max\n"),
            ("pids.current", "3\n"),
            (
                "io.stat",
                "8:0 rbytes=10 wbytes=1 rios=9 wios=9 dbytes=9 dios=9\n8:16 rbytes=20 wbytes=2 rios=9 wios=9 dbytes=9 dios=9\n",
            ),
        ];
        for (cgroup, child) in LAYOUTS {
            let mut files = files.map(|(name, text)| (format!("{cgroup}/{name}"), text)).to_vec();
            files.push(("cgroup.controllers".into(), ""));
            assert_eq!(
                read_usage(&format!("1:name=systemd:/\n0::{cgroup}{child}\n"), &files),
                expected()
            );
        }
    }

    #[test]
    fn cgroup_v1_is_read_with_both_drivers() {
        let files = [
            ("cpuacct", "usage", "2500000000\n"),
            ("cpu", "stat", "nr_periods 9\nnr_throttled 9\nthrottled_time 500000000\n"),
            ("memory", "usage_in_bytes", "8000\n"),
            (
                "memory",
                "stat",
                "inactive_file 1\ntotal_rss 1\ntotal_shmem 20\ntotal_inactive_file 1000\n",
            ),
            ("memory", "limit_in_bytes", "9223372036854771712\n"),
            ("pids", "current", "3\n"),
            (
                "blkio",
                "throttle.io_service_bytes_recursive",
                "8:0 Read 10\n8:0 Write 3\n8:0 Total 13\n8:16 Read 20\nTotal 33\n",
            ),
        ];
        for (cgroup, child) in LAYOUTS {
            let files = files.map(|(controller, name, text)| {
                (format!("{controller}{cgroup}/{controller}.{name}"), text)
            });
            assert_eq!(
                read_usage(&format!("5:rdma:/\n4:cpu,cpuacct:{cgroup}{child}\n0::/\n"), &files),
                expected()
            );
        }
    }

    #[test]
    fn the_usage_of_the_host_excludes_idle_time_and_caches() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("proc")).unwrap();
        fs::write(
            root.path().join("proc/stat"),
            "cpu  100 20 100 9999 999 10 20 99 9 9\ncpu0 1 1 1 1\n",
        )
        .unwrap();
        fs::write(
            root.path().join("proc/meminfo"),
            "MemTotal:    10 kB\nMemFree:      1 kB\nMemAvailable: 6 kB\n",
        )
        .unwrap();
        let usage = UsageReader::new(root.path().to_str().unwrap()).read_host_usage().unwrap();
        assert_eq!((usage.cpu_seconds, usage.memory_bytes), (Some(2.5), Some(4096.0)));
    }

    #[test]
    fn a_reused_pid_and_a_disabled_controller_give_no_values() {
        assert_eq!(read_usage("0::/user.slice\n", &[]), ContainerUsage::default());
        let network = ContainerUsage {
            received_bytes: expected().received_bytes,
            sent_bytes: Some(30.0),
            ..ContainerUsage::default()
        };
        assert_eq!(read_usage("0::/docker/c0ffee\n", &[]), network);
    }
}
