//! Converts `tmpfs` and `shm_size` into mounts. Their memory counts against the limit of the task,
//! so they need no host access.

use crate::error::Result;
use crate::node::Node;
use std::collections::BTreeMap;
use swarm_types::{Mount, MountType, TmpfsOptions};

const SHM_TARGET: &str = "/dev/shm";

pub(super) fn add_mounts(
    service: &Node<'_>,
    shm_bytes: i64,
    mounts: &mut Vec<Mount>,
) -> Result<()> {
    // The last entry of a target wins, as when one file overrides another.
    let entries = parse_entries(service)?.into_iter();
    let by_target = BTreeMap::from_iter(entries.map(|(mount, _)| (mount.target.clone(), mount)));
    mounts.extend(by_target.into_values());

    if shm_bytes > 0 && mounts.iter().all(|mount| mount.target.trim_end_matches('/') != SHM_TARGET)
    {
        mounts.push(new_mount(
            SHM_TARGET,
            TmpfsOptions { size_bytes: shm_bytes, mode: 0o1777, options: Vec::new() },
        ));
    }
    Ok(())
}

pub(super) fn ignored_options(service: &Node<'_>) -> Result<Vec<String>> {
    Ok(parse_entries(service)?.into_iter().flat_map(|(_, ignored)| ignored).collect())
}

fn parse_entries(service: &Node<'_>) -> Result<Vec<(Mount, Vec<String>)>> {
    let entries = service.get("tmpfs").map_or_else(|| Ok(Vec::new()), |node| node.items())?;
    entries.iter().map(parse_entry).collect()
}

/// Parses `TARGET[:OPTION,...]`. Also returns the options without effect.
fn parse_entry(node: &Node<'_>) -> Result<(Mount, Vec<String>)> {
    let text = node.text()?;
    let (target, words) = text.split_once(':').unwrap_or((&text, ""));

    let mut tmpfs = TmpfsOptions::default();
    let mut read_only = false;
    let mut ignored = Vec::new();
    for word in words.split(',') {
        let invalid = || node.invalid(format!("has the invalid option {word}"));
        match word.split_once('=').unwrap_or((word, "")) {
            // `stack config` may keep the variables.
            (_, value) if value.contains('$') => ignored.push(format!("tmpfs.{word}")),
            // These are the engine's defaults.
            ("" | "defaults" | "nosuid" | "nodev" | "relatime", "") => {}
            ("ro" | "rw", "") => read_only = word == "ro",
            ("exec", "") => tmpfs.options.push(vec![word.to_owned()]),
            ("noexec", "") => tmpfs.options.retain(|option| option[0] != "exec"),
            (key @ ("uid" | "gid"), id) => {
                let id = id.parse::<u32>().map_err(|_| invalid())?;
                tmpfs.options.push(vec![key.to_owned(), id.to_string()]);
            }
            ("size", size) if !size.ends_with('%') => {
                tmpfs.size_bytes =
                    swarm_template::size::memory_bytes(size).map_err(|_| invalid())?
            }
            ("mode", mode) => tmpfs.mode = u32::from_str_radix(mode, 8).map_err(|_| invalid())?,
            (key, _) => ignored.push(format!("tmpfs.{key}")),
        }
    }

    Ok((Mount { read_only, ..new_mount(target, tmpfs) }, ignored))
}

fn new_mount(target: &str, options: TmpfsOptions) -> Mount {
    Mount {
        kind: MountType::Tmpfs,
        target: target.to_owned(),
        tmpfs_options: Some(options),
        ..Mount::default()
    }
}
