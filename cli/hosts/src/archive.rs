//! Packs programs and the files of `packaging/` like the `.tar.gz` of a release, without its
//! documentation.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::io;
use std::path::Path;

pub(crate) const PROGRAMS: [&str; 5] =
    ["swarm", "swarm-agent", "swarm-manager", "swarm-proxy", "swarm-backup"];

macro_rules! packaging_file {
    ($path:literal) => {
        include_str!(concat!("../../../packaging/", $path))
    };
}

/// `scripts/packages.sh` has the same paths.
const FILES: [(&str, &str); 10] = [
    ("install.sh", packaging_file!("install.sh")),
    ("etc/needrestart/conf.d/swarm.conf", packaging_file!("needrestart.conf")),
    ("etc/swarm/agent.toml", packaging_file!("agent.toml")),
    ("usr/lib/swarm/lifecycle.sh", packaging_file!("lifecycle.sh")),
    ("usr/lib/systemd/system/swarm-agent.service", packaging_file!("systemd/swarm-agent.service")),
    ("usr/lib/systemd/system/swarm-agent.socket", packaging_file!("systemd/swarm-agent.socket")),
    (
        "usr/lib/systemd/system/swarm-manager.service",
        packaging_file!("systemd/swarm-manager.service"),
    ),
    ("usr/lib/systemd/system/swarm.slice", packaging_file!("systemd/swarm.slice")),
    ("usr/lib/sysusers.d/swarm.conf", packaging_file!("systemd/sysusers.conf")),
    ("usr/lib/tmpfiles.d/swarm.conf", packaging_file!("systemd/swarm.conf")),
];

pub(crate) fn pack_programs(directory: &Path) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut append = |path: &str, mode: u32, data: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_mode(mode);
        header.set_size(data.len() as u64);
        archive.append_data(&mut header, format!("swarm/{path}"), data)
    };

    for (path, text) in FILES {
        let mode = if path.ends_with(".sh") { 0o755 } else { 0o644 };
        append(path, mode, text.as_bytes())?;
    }
    for program in PROGRAMS {
        let binary = std::fs::read(directory.join(program))?;
        append(&format!("usr/bin/{program}"), 0o755, &binary)?;
    }

    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_for_systemd_is_embedded() {
        for entry in
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/systemd"))
                .unwrap()
        {
            let path = entry.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            assert!(FILES.iter().any(|(_, embedded)| *embedded == text), "{}", path.display());
        }
    }
}
