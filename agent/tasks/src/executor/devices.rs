//! Finds the devices of this host that the scheduler counts: CDI devices and USB serial adapters.
//!
//! The engine lists only the names of CDI devices. Their spec files tell which names mean one
//! device, and whether it is present.

#![expect(clippy::disallowed_methods, reason = "only root writes these directories")]

use serde::Deserialize;
use serde_json::Value;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fs, io,
    path::{Path, PathBuf},
};
use swarm_types::{NodeDevice, host_access::is_counted_path};

/// A larger file is skipped. The spec of eight partitioned GPUs has about 100 KB.
const SPEC_BYTES_MAX: u64 = 4 << 20;

#[derive(Deserialize)]
struct CdiSpec {
    kind: String,
    devices: Vec<CdiDevice>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CdiDevice {
    name: String,
    container_edits: Value,
}

/// `listed` has the names that the engine accepts. A later folder overrides an earlier one. Blocks
/// on the file system.
pub(super) fn observe_devices(
    listed: &BTreeSet<String>,
    spec_folders: &[String],
) -> Vec<NodeDevice> {
    let mut devices = observe_cdi_devices(listed, spec_folders);
    devices.extend(observe_serial_adapters(Path::new("/")));
    NodeDevice::enforce_limits(&mut devices);
    devices
}

fn observe_cdi_devices(listed: &BTreeSet<String>, spec_folders: &[String]) -> Vec<NodeDevice> {
    let files = spec_folders.iter().flat_map(|folder| list_folder(Path::new(folder)));
    let spec_files = files.filter(|file| {
        file.extension().is_some_and(|extension| extension == "json" || extension == "yaml")
    });

    let mut kinds: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
    for file in spec_files {
        match read_spec(&file) {
            Ok(CdiSpec { kind, devices }) => {
                let named = devices
                    .into_iter()
                    .map(|device| (format!("{kind}={}", device.name), device.container_edits));
                kinds
                    .entry(kind.clone())
                    .or_default()
                    .extend(named.filter(|(name, _)| listed.contains(name)));
            }
            // This repeats with every poll. `docker info` warns about the file too.
            Err(error) => {
                tracing::debug!(file = %file.display(), %error, "could not read a CDI spec")
            }
        }
    }

    kinds.into_iter().flat_map(|(kind, edits)| group_cdi_names(&kind, edits)).collect()
}

fn read_spec(file: &Path) -> Result<CdiSpec, Box<dyn Error>> {
    let metadata = fs::metadata(file)?;
    if !metadata.is_file() || metadata.len() > SPEC_BYTES_MAX {
        return Err("it is too large, or no regular file".into());
    }

    let bytes = fs::read(file)?;
    Ok(serde_json::from_slice(&bytes).or_else(|_| serde_saphyr::from_slice(&bytes))?)
}

/// Names with equal edits mean one device. The name `all` is a device only if its kind has no
/// other.
fn group_cdi_names(
    kind: &str,
    mut edits_by_name: BTreeMap<String, Value>,
) -> impl Iterator<Item = NodeDevice> + use<> {
    if edits_by_name.len() > 1 {
        edits_by_name.remove(&format!("{kind}={}", NodeDevice::ALL));
    }

    let mut groups: Vec<(Value, Vec<String>)> = Vec::new();
    for (name, edits) in edits_by_name.into_iter().filter(|(_, edits)| has_device_nodes(edits)) {
        match groups.iter_mut().find(|(other, _)| *other == edits) {
            Some((_, names)) => names.push(name),
            None => groups.push((edits, vec![name])),
        }
    }

    groups.into_iter().map(|(_, mut names)| {
        // The longest name is the UUID, which stays when the indexes change.
        names.sort_by_key(|name| Reverse(name.len()));
        NodeDevice { name: names.remove(0), aliases: names }
    })
}

/// The engine also lists a device that is unplugged.
fn has_device_nodes(edits: &Value) -> bool {
    let nodes = edits["deviceNodes"].as_array().into_iter().flatten();
    nodes
        .filter_map(|node| node["hostPath"].as_str().or(node["path"].as_str()))
        .all(|path| Path::new(path).exists())
}

fn observe_serial_adapters(root: &Path) -> Vec<NodeDevice> {
    // The most stable name comes first.
    let folders = ["dev/serial/by-id", "dev/serial/by-path", "dev"];
    let paths = folders.into_iter().flat_map(|folder| list_folder(&root.join(folder)));

    let mut adapters: BTreeMap<PathBuf, Vec<String>> = BTreeMap::new();
    for path in paths {
        let name = format!("/{}", path.strip_prefix(root).unwrap_or(&path).display());
        if is_counted_path(&name)
            && let Ok(target) = path.canonicalize()
        {
            adapters.entry(target).or_default().push(name);
        }
    }

    adapters
        .into_values()
        .map(|mut names| NodeDevice { name: names.remove(0), aliases: names })
        .collect()
}

fn list_folder(folder: &Path) -> BTreeSet<PathBuf> {
    let paths =
        fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(folder = %folder.display(), %error, "could not look for devices");
        }
        BTreeSet::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(devices: &[NodeDevice]) -> Vec<String> {
        devices.iter().map(|device| Vec::from_iter(device.names().cloned()).join(" ")).collect()
    }

    #[test]
    fn only_the_present_devices_that_the_engine_lists_count_and_each_once() {
        let folder = tempfile::tempdir().unwrap();
        let write = |file: &str, kind: &str, devices: &[(&str, &str)]| {
            let devices = devices.iter().map(|(name, node)| {
                format!("{{name: {name}, containerEdits: {{deviceNodes: [path: /dev/{node}]}}}}")
            });
            fs::write(
                folder.path().join(file),
                format!("kind: {kind}\ndevices: [{}]", Vec::from_iter(devices).join(",")),
            )
            .unwrap();
        };
        write(
            "a.yaml",
            "a/gpu",
            &[
                ("0", "null"),
                ("1", "zero"),
                ("2", "unplugged"),
                ("3", "full"),
                ("GPU-x", "null"),
                ("all", "random"),
            ],
        );
        write("b.yaml", "b/gpu", &[("all", "null")]);
        fs::write(folder.path().join("empty.json"), "{}").unwrap();
        let listed = "a/gpu=0 a/gpu=1 a/gpu=2 a/gpu=GPU-x a/gpu=all b/gpu=all"
            .split(' ')
            .map(str::to_owned)
            .collect();
        let devices = observe_cdi_devices(&listed, &[folder.path().display().to_string()]);
        assert_eq!(describe(&devices), ["a/gpu=GPU-x a/gpu=0", "a/gpu=1", "b/gpu=all"]);
    }

    #[test]
    fn a_serial_adapter_keeps_its_name_when_it_returns_with_another_number() {
        for node in ["ttyUSB0", "ttyUSB1"] {
            let root = tempfile::tempdir().unwrap();
            let dev = root.path().join("dev");
            fs::create_dir_all(dev.join("serial/by-id")).unwrap();
            fs::write(dev.join(node), "").unwrap();
            fs::write(dev.join("fuse"), "").unwrap();
            std::os::unix::fs::symlink(format!("../../{node}"), dev.join("serial/by-id/stick"))
                .unwrap();
            assert_eq!(
                describe(&observe_serial_adapters(root.path())),
                [format!("/dev/serial/by-id/stick /dev/{node}")]
            );
        }
    }
}
