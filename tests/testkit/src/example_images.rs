//! Builds and loads the images of `examples/images`.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::output::run_with_timeout;
use crate::tools::{MissingPrerequisite, repository_root, target_dir};

/// Builds the examples' images unless the target directory has current ones.
pub fn build_images(names: &[&str]) -> Result<()> {
    let mut command = Command::new("sh");
    command
        .arg(repository_root().join("examples/images.sh"))
        .arg("--make")
        .args(names)
        .env("CARGO_TARGET_DIR", target_dir());
    // The packages of the largest images are two hundred megabytes.
    run_with_timeout(command, Duration::from_secs(240), None)?
        .ok()
        .map_err(|error| MissingPrerequisite(format!("{error:#}")))?;
    Ok(())
}

/// Builds an image of the examples and loads it on every host.
pub fn load_image(cluster: &Cluster, name: &str) -> Result<()> {
    build_images(&[name])?;
    let archive = target_dir().join(format!("examples/{name}.tar")).display().to_string();
    cluster
        .testbed()
        .hosts()
        .iter()
        .try_for_each(|host| host.docker(&["load", "--input", &archive])?.ok().map(drop))
}
