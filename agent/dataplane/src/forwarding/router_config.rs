//! Reads from the host's configuration whether the operator wants a router.
//!
//! For example, the guide of a VPN has the operator write `net.ipv4.ip_forward=1` to
//! `/etc/sysctl.d/99-vpn.conf` on a running node. Forwarding is on already, so the kernel shows no
//! change, and only the file tells of the intent.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use swarm_engine_settings::{read_config, read_pid_file};

use crate::desired::Family;

/// A file hides the files of the same name in the later directories; see sysctl.d(5).
const SYSCTL_DIRS: [&str; 5] =
    ["etc/sysctl.d", "run/sysctl.d", "usr/local/lib/sysctl.d", "usr/lib/sysctl.d", "lib/sysctl.d"];

/// Returns whether the configuration below `root` declares a router. A file that cannot be read
/// declares nothing.
pub(super) fn is_declared_router(root: &Path, family: Family) -> bool {
    let sysctl_files = list_sysctl_files(root);
    let sysctl_texts: Vec<_> =
        sysctl_files.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();

    enables_forwarding(&sysctl_texts.join("\n"), family) || has_no_drop_option(root)
}

/// Returns the files in the order in which they apply.
fn list_sysctl_files(root: &Path) -> Vec<PathBuf> {
    let mut files_by_name: BTreeMap<OsString, PathBuf> = BTreeMap::new();
    for dir in SYSCTL_DIRS {
        let Ok(entries) = fs::read_dir(root.join(dir)) else { continue };
        for entry in entries.flatten() {
            if entry.path().extension().is_some_and(|extension| extension == "conf") {
                files_by_name.entry(entry.file_name()).or_insert(entry.path());
            }
        }
    }

    // Most distributions link to the file under this name.
    files_by_name.entry("99-sysctl.conf".into()).or_insert(root.join("etc/sysctl.conf"));
    files_by_name.into_values().collect()
}

/// The last assignment wins.
fn enables_forwarding(settings: &str, family: Family) -> bool {
    let keys: &[&str] = match family {
        Family::V4 => {
            &["net.ipv4.ip_forward", "net.ipv4.conf.all.forwarding", "net.ipv4.conf.*.forwarding"]
        }
        Family::V6 => &["net.ipv6.conf.all.forwarding", "net.ipv6.conf.*.forwarding"],
    };

    let mut is_enabled = false;
    for (key, value) in settings.lines().filter_map(|line| line.split_once('=')) {
        // A leading dash only hides errors.
        let key = key.trim().trim_start_matches('-').replace('/', ".");
        if keys.contains(&key.as_str()) {
            is_enabled = value.trim().starts_with('1');
        }
    }
    is_enabled
}

/// The flags of dockerd count only while it runs. After a boot the agent therefore drops until
/// dockerd has started.
fn has_no_drop_option(root: &Path) -> bool {
    let pid = read_pid_file(&root.join("run/docker.sock"));
    read_config(root, pid).is_ok_and(|config| config.declares_router())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the declarations for IPv4 and IPv6.
    fn read_declarations(files: &[(&str, &str)]) -> [bool; 2] {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }

        [Family::V4, Family::V6].map(|family| is_declared_router(root.path(), family))
    }

    #[test]
    fn the_last_assignment_of_sysctl_d_decides() {
        let on = "net.ipv4.ip_forward = 1";
        let off = "net.ipv4.ip_forward=0";

        assert_eq!(read_declarations(&[]), [false, false]);
        assert_eq!(
            read_declarations(&[("etc/sysctl.conf", on), ("etc/sysctl.d/60-cloud.conf", off)]),
            [true, false]
        );
        assert_eq!(
            read_declarations(&[
                ("etc/sysctl.d/10-a.conf", on),
                ("usr/lib/sysctl.d/20-b.conf", off)
            ]),
            [false, false]
        );
        assert_eq!(
            read_declarations(&[("etc/sysctl.d/a.conf", ""), ("usr/lib/sysctl.d/a.conf", on)]),
            [false, false]
        );
        assert_eq!(
            read_declarations(&[
                ("etc/sysctl.d/a.conf.bak", on),
                ("etc/sysctl.conf", "#net.ipv4.ip_forward=1")
            ]),
            [false, false]
        );
        assert_eq!(
            read_declarations(&[("run/sysctl.d/a.conf", "-net/ipv6/conf/all/forwarding=1")]),
            [false, true]
        );
    }

    #[test]
    fn the_option_of_dockerd_declares_a_router() {
        let config = r#"{"ip-forward-no-drop": true}"#;
        let pid = ("run/docker.pid", "7");

        assert_eq!(read_declarations(&[("etc/docker/daemon.json", config)]), [true, true]);
        assert_eq!(
            read_declarations(&[pid, ("proc/7/cmdline", "dockerd\0--ip-forward-no-drop\0")]),
            [true, true]
        );
        assert_eq!(
            read_declarations(&[
                pid,
                ("proc/7/cmdline", "dockerd\0--config-file\0/d.json\0"),
                ("d.json", config)
            ]),
            [true, true]
        );
        assert_eq!(
            read_declarations(&[pid, ("proc/7/cmdline", "dockerd\0--ip-forward-no-drop=false\0")]),
            [false, false]
        );
    }
}
