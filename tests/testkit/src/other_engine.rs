//! Lets a whole run of the checks use an engine that Debian lacks.
//!
//! For example, `SWARM_TEST_ENGINE=~/docker-29 SWARM_TEST_FIREWALL=nftables make test-all` starts
//! that dockerd in place of the machine's, and in place of Debian's newest.

use std::env::{self, VarError};
use std::path::{self, PathBuf};

use anyhow::{Result, bail, ensure};

const ENGINE_VARIABLE: &str = "SWARM_TEST_ENGINE";
const IMAGE_STORE_VARIABLE: &str = "SWARM_TEST_IMAGE_STORE";
const FIREWALL_VARIABLE: &str = "SWARM_TEST_FIREWALL";

/// The engine that the environment names, with its settings.
#[derive(Debug)]
pub(crate) struct OtherEngine {
    /// Has `dockerd`. The programs that it lacks are the machine's.
    pub(crate) dir: PathBuf,
    image_store: ImageStore,
    pub(crate) firewall: Firewall,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ImageStore {
    Containerd,
    Classic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Firewall {
    Iptables,
    Nftables,
}

impl OtherEngine {
    /// Without a variable, a setting is that of a new installation of Engine 29.
    pub(crate) fn from_environment() -> Result<Option<Self>> {
        let image_store = read_variable(IMAGE_STORE_VARIABLE)?;
        let firewall = read_variable(FIREWALL_VARIABLE)?;
        let Some(dir) = read_variable(ENGINE_VARIABLE)? else {
            ensure!(image_store.is_none(), "{IMAGE_STORE_VARIABLE} needs {ENGINE_VARIABLE}");
            ensure!(firewall.is_none(), "{FIREWALL_VARIABLE} needs {ENGINE_VARIABLE}");
            return Ok(None);
        };

        // Otherwise `PATH` would find the machine's dockerd, and the run would prove nothing.
        let dir = path::absolute(dir)?;
        ensure!(
            dir.join("dockerd").is_file(),
            "{ENGINE_VARIABLE}: {} has no dockerd",
            dir.display()
        );

        let image_store = match image_store.as_deref() {
            None | Some("containerd") => ImageStore::Containerd,
            Some("classic") => ImageStore::Classic,
            Some(other) => bail!("{IMAGE_STORE_VARIABLE} is {other:?}, not containerd or classic"),
        };
        let firewall = match firewall.as_deref() {
            None | Some("iptables") => Firewall::Iptables,
            Some("nftables") => Firewall::Nftables,
            Some(other) => bail!("{FIREWALL_VARIABLE} is {other:?}, not iptables or nftables"),
        };
        Ok(Some(Self { dir, image_store, firewall }))
    }

    /// Returns the flags of dockerd that select the settings. `config` is its `daemon.json`.
    pub(crate) fn flags(&self, config: &str) -> Vec<&'static str> {
        // For Engine 29, the subnet of the test registries replaces this default.
        let mut flags = vec!["--insecure-registry=127.0.0.0/8"];

        // dockerd has only the classic store for remapped users.
        if self.image_store == ImageStore::Containerd && !config.contains("userns-remap") {
            flags.extend(["--feature=containerd-snapshotter", "--storage-driver=overlayfs"]);
        }
        if self.firewall == Firewall::Nftables {
            flags.push("--firewall-backend=nftables");
        }
        flags
    }
}

fn read_variable(name: &str) -> Result<Option<String>> {
    match env::var(name) {
        Ok(value) => Ok(Some(value)),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => bail!("{name} is not UTF-8"),
    }
}
