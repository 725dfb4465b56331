//! Writes a tmpfs in the notation of `docker run --tmpfs`. The engine's mounts have no owner, and
//! no options at all before API 1.46.

use swarm_types::{ApiVersion, Mount, MountType};

/// Returns `None` if a mount can express the options, or if one of them is unknown. The engine
/// would pass any text to the kernel.
pub(super) fn option_text(mount: &Mount, api: ApiVersion) -> Option<String> {
    if mount.kind != MountType::Tmpfs {
        return None;
    }

    let tmpfs = mount.tmpfs_options.as_ref()?;
    let is_known = |option: &Vec<String>| match &option[..] {
        [flag] => flag == "exec" || flag == "noexec",
        [key, id] => (key == "uid" || key == "gid") && id.parse::<u32>().is_ok(),
        _ => false,
    };
    let needs_text =
        tmpfs.options.iter().any(|option| option.len() > 1 || api < ApiVersion::new(1, 46));
    if !needs_text || !tmpfs.options.iter().all(is_known) {
        return None;
    }

    let mut words = Vec::from_iter(tmpfs.options.iter().map(|option| option.join("=")));
    if mount.read_only {
        words.push("ro".to_owned());
    }
    if tmpfs.size_bytes > 0 {
        words.push(format!("size={}", tmpfs.size_bytes));
    }
    if tmpfs.mode != 0 {
        words.push(format!("mode={:o}", tmpfs.mode));
    }
    Some(words.join(","))
}
