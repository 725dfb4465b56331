//! Bounds the logs of a task. Other drivers need a grant, because the engine connects to their
//! servers from the host.

use super::checker::{Checker, Risk};
use crate::grants::Field;
use swarm_state::State;
use swarm_types::{Driver, access::GrantKind, is_default};

const FILE_DRIVERS: [&str; 2] = ["json-file", "local"];
const DEFAULT_OPTIONS: [(&str, &str); 2] = [("max-size", "10m"), ("max-file", "3")];
const FREE_OPTIONS: [&str; 9] = [
    "max-size",
    "max-file",
    "compress",
    "mode",
    "tag",
    "labels",
    "labels-regex",
    "env",
    "env-regex",
];
/// The size of all log files of a task.
const LOG_BYTES_MAX: u64 = 1 << 30;
const LOG_FILES_MAX: u64 = 100;

/// Leaves the default driver of the cluster in effect, because an admin has chosen it.
pub(super) fn complete_log_driver(state: &State, driver: &mut Option<Driver>) {
    driver.take_if(|driver| is_default(driver));
    let of_cluster =
        state.cluster().and_then(|cluster| cluster.api.spec.task_defaults.log_driver.as_ref());
    if driver.is_none() && of_cluster.is_some_and(|default| !default.name.is_empty()) {
        return;
    }

    let Driver { name, options } = driver.get_or_insert_default();
    if name.is_empty() {
        FILE_DRIVERS[0].clone_into(name);
    }
    if FILE_DRIVERS.contains(&name.as_str()) {
        for (key, value) in DEFAULT_OPTIONS {
            options.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
}

pub(super) fn check_log_driver(checker: &mut Checker<'_>, Driver { name, options }: &Driver) {
    if let Some(tag) = options.get("tag") {
        checker.check_go_template(tag);
    }

    if FILE_DRIVERS.contains(&name.as_str()) {
        let files = options
            .get("max-file")
            .and_then(|count| count.parse().ok())
            .filter(|count| *count <= LOG_FILES_MAX);
        let bytes = options.get("max-size").and_then(|size| parse_size(size)?.checked_mul(files?));
        let is_capped = bytes.is_some_and(|bytes| (1..=LOG_BYTES_MAX).contains(&bytes));
        checker.check_field(
            Field::LOG_OPTIONS,
            is_capped && options.keys().all(|key| FREE_OPTIONS.contains(&key.as_str())),
        );
    } else if name != "none" {
        checker.require(Risk::Deployment, "LogDriver", GrantKind::LogDriver, name);
    }
}

fn parse_size(text: &str) -> Option<u64> {
    swarm_template::size::memory_bytes(text).ok()?.try_into().ok()
}
