//! Reads the description of an image that a worker sends to another node or to a backup. Its
//! digests must be usable as file names.
#![cfg_attr(not(test), no_main)]

use swarm_protocol::images::ImageManifest;

libfuzzer_sys::fuzz_target!(|json: &[u8]| {
    let Ok(manifest) = serde_json::from_slice::<ImageManifest>(json) else { return };
    for (diff_id, _) in manifest.list_layers().unwrap_or_default() {
        assert!(diff_id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b':'));
    }
});
