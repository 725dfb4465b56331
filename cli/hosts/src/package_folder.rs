//! Chooses the package of each host from a folder, by the names that `scripts/packages.sh` gives
//! the files.

use crate::facts::{HostFacts, PackageFormat};
use std::collections::BTreeSet;

/// The kernel's name and Debian's name of each architecture.
const ARCHITECTURES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];

/// The packages of one version. It is never empty.
#[derive(Debug)]
pub(crate) struct PackageFolder(Vec<PackageFile>);

#[derive(Debug)]
pub(crate) struct PackageFile {
    pub(crate) name: String,
    pub(crate) format: PackageFormat,
    version: String,
    architecture: &'static str,
}

impl PackageFolder {
    /// Ignores the names of other files.
    pub(crate) fn from_names(names: &[String]) -> Result<Self, String> {
        let files = Vec::from_iter(names.iter().filter_map(|name| parse_name(name)));
        let versions =
            Vec::from_iter(BTreeSet::from_iter(files.iter().map(|file| file.version.clone())));

        match versions.len() {
            0 => Err("the folder has no package of Swarm for Linux under its original name".into()),
            1 => Ok(Self(files)),
            _ => Err(format!(
                "the folder has the versions {}; keep only one",
                versions.join(" and ")
            )),
        }
    }

    /// Keeps the format of an installation. A new host gets that of its package manager, or else
    /// the archive.
    pub(crate) fn choose_file(&self, facts: &HostFacts) -> Result<&PackageFile, String> {
        let formats = match facts.installation {
            Some(format) => vec![format],
            None if facts.programs.contains("apt-get") => {
                vec![PackageFormat::Deb, PackageFormat::Archive]
            }
            None if facts.programs.contains("dnf") => {
                vec![PackageFormat::Rpm, PackageFormat::Archive]
            }
            None => vec![PackageFormat::Archive],
        };

        let find = |format: &PackageFormat| {
            self.0
                .iter()
                .find(|file| file.format == *format && file.architecture == facts.architecture)
        };
        formats.iter().find_map(find).ok_or_else(|| {
            let extensions =
                Vec::from_iter(formats.iter().map(|format| format.extension())).join(" or ");
            format!("the folder of --package has no {extensions} for {}", facts.architecture)
        })
    }
}

fn parse_name(name: &str) -> Option<PackageFile> {
    ARCHITECTURES.into_iter().find_map(|(architecture, debian)| {
        let patterns = [
            (PackageFormat::Deb, "swarm_", format!("-1_{debian}")),
            (PackageFormat::Rpm, "swarm-", format!("-1.{architecture}")),
            (PackageFormat::Archive, "swarm-", format!("-linux-{architecture}")),
        ];

        patterns.into_iter().find_map(|(format, prefix, suffix)| {
            let version = name
                .strip_prefix(prefix)?
                .strip_suffix(format.extension())?
                .strip_suffix(&suffix)?;
            Some(PackageFile { name: name.into(), format, version: version.into(), architecture })
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::parse_facts;

    fn read_folder(names: &str) -> Result<PackageFolder, String> {
        PackageFolder::from_names(&Vec::from_iter(names.split(' ').map(String::from)))
    }

    #[test]
    fn each_host_gets_its_architecture_and_format() {
        let names = "SHA256SUMS swarm-1.0.0-macos-arm64.tar.gz swarm-1.0.0-linux-aarch64.tar.gz swarm_1.0.0-1_amd64.deb \
                     swarm_1.0.0-1_arm64.deb swarm-1.0.0-1.x86_64.rpm";
        let folder = read_folder(names).unwrap();
        for (facts, expected) in [
            ("x86_64\nprogram=apt-get", "swarm_1.0.0-1_amd64.deb"),
            ("aarch64\nprogram=apt-get", "swarm_1.0.0-1_arm64.deb"),
            ("x86_64\nprogram=dnf", "swarm-1.0.0-1.x86_64.rpm"),
            ("aarch64\nprogram=dnf", "swarm-1.0.0-linux-aarch64.tar.gz"),
            ("aarch64\nprogram=apt-get\ninstallation=archive", "swarm-1.0.0-linux-aarch64.tar.gz"),
            ("aarch64\ninstallation=rpm", "the folder of --package has no .rpm for aarch64"),
            (
                "armv7l\nprogram=apt-get",
                "the folder of --package has no .deb or .tar.gz for armv7l",
            ),
        ] {
            let choice = folder.choose_file(&parse_facts(&format!("architecture={facts}"), 0..=0));
            assert_eq!(choice.map_or_else(|problem| problem, |file| file.name.clone()), expected);
        }
    }

    #[test]
    fn a_folder_has_exactly_one_version() {
        assert!(read_folder("swarm-1.0.0-macos-arm64.tar.gz").unwrap_err().contains("no package"));
        let problem =
            read_folder("swarm_1.0.0-1_amd64.deb swarm_1.1.0-dev-1_arm64.deb").unwrap_err();
        assert_eq!(problem, "the folder has the versions 1.0.0 and 1.1.0-dev; keep only one");
    }
}
