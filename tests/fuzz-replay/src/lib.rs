//! Runs each target of `fuzz/` on its seeds, as a plain test.
//!
//! For example, a change makes the Compose loader panic on a file of `fuzz/seeds/`. The test of
//! that target then fails in `make test`.
//!
//! `fuzz/` is a workspace of its own, which CI does not build. A renamed function would break a
//! target until the next `make fuzz`. This crate compiles the same files with a stand-in for
//! libFuzzer's macro, so `make check` and `make test` notice that.
#![cfg(test)]
#![expect(
    clippy::duplicate_mod,
    reason = "each target is a program of its own, and two of them share a file"
)]

extern crate self as libfuzzer_sys;

use std::{fs, path::Path};

const FUZZ_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz");

macro_rules! fuzz_target {
    (|$input:ident: &[u8]| $body:block) => {
        #[test]
        fn the_seeds_pass() {
            crate::replay_seeds(module_path!(), |$input: &[u8]| $body);
        }
    };
    (|$input:ident: &str| $body:block) => {
        #[test]
        fn the_seeds_pass() {
            let run = |$input: &str| $body;
            crate::replay_seeds(module_path!(), |seed| run(str::from_utf8(seed).unwrap()));
        }
    };
}
use fuzz_target;

#[path = "../../../fuzz/targets/backup_index.rs"]
mod backup_index;
#[path = "../../../fuzz/targets/backup_pack.rs"]
mod backup_pack;
#[path = "../../../fuzz/targets/backup_trees.rs"]
mod backup_trees;
#[path = "../../../fuzz/targets/compose.rs"]
mod compose;
#[path = "../../../fuzz/targets/dns.rs"]
mod dns;
#[path = "../../../fuzz/targets/go_json.rs"]
mod go_json;
#[path = "../../../fuzz/targets/image_archive.rs"]
mod image_archive;
#[path = "../../../fuzz/targets/image_manifest.rs"]
mod image_manifest;
#[path = "../../../fuzz/targets/request_reader.rs"]
mod request_reader;
#[path = "../../../fuzz/targets/route_labels.rs"]
mod route_labels;
#[path = "../../../fuzz/targets/route_matcher.rs"]
mod route_matcher;
#[path = "../../../fuzz/targets/session_frames.rs"]
mod session_frames;
#[path = "../../../fuzz/targets/state_backup.rs"]
mod state_backup;
#[path = "../../../fuzz/targets/volume_archive.rs"]
mod volume_archive;
#[path = "../../../fuzz/targets/volume_messages.rs"]
mod volume_messages;

fn replay_seeds(module: &str, run: impl Fn(&[u8])) {
    let (_, target) = module.rsplit_once("::").unwrap();
    for seed in fs::read_dir(Path::new(FUZZ_DIR).join("seeds").join(target)).unwrap() {
        let path = seed.unwrap().path();
        println!("{}", path.display());
        run(&fs::read(path).unwrap());
    }
}

#[test]
fn the_fuzzer_and_this_crate_have_the_same_targets_and_dependencies() {
    let fuzz_manifest = fs::read_to_string(Path::new(FUZZ_DIR).join("Cargo.toml")).unwrap();
    let (_, dependencies) =
        include_str!("../Cargo.toml").split_once("[dev-dependencies]\n").unwrap();

    for file in fs::read_dir(Path::new(FUZZ_DIR).join("targets")).unwrap() {
        let name = file.unwrap().file_name();
        let path = format!("targets/{}\"", name.display());
        assert!(fuzz_manifest.contains(&path), "fuzz/Cargo.toml lacks {name:?}");
        assert!(include_str!("lib.rs").contains(&path), "this crate lacks {name:?}");
    }
    for line in dependencies.lines() {
        let name = line.split(['.', ' ']).next().unwrap();
        assert!(
            fuzz_manifest.contains(&format!("\n{name} = ")),
            "fuzz/Cargo.toml lacks the dependency {name}"
        );
    }
}
