//! Reads the archive of an import or of a dump command, with its extended headers and ACLs. No part
//! of a valid archive may be valid.
#![cfg_attr(not(test), no_main)]

#[path = "../tar_checksums.rs"]
mod tar_checksums;

use swarm_volumes::read_archive;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let archive = tar_checksums::repair_checksums(input);
    // Without a tree the reader writes nothing, so no fault can damage the machine of the fuzzer.
    if read_archive(&mut &archive[..], None).is_err() {
        return;
    }

    if let Some(last_data) = archive.iter().rposition(|byte| *byte != 0) {
        assert!(
            read_archive(&mut &archive[..=last_data], None).is_err(),
            "a truncated archive is valid"
        );
    }
});
