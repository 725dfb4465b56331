//! Reads the archive of an image, whose configs and compressed layers a deployer chooses. An
//! accepted image must be valid for its receiver.
#![cfg_attr(not(test), no_main)]

#[path = "../tar_checksums.rs"]
mod tar_checksums;

use swarm_tasks::images::ImageExport;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let archive = tar_checksums::repair_checksums(input);
    if let Ok(export) = ImageExport::read(&archive[..], &std::env::temp_dir()) {
        export.manifest.list_layers().expect("the receiver accepts the manifest");
    }
});
