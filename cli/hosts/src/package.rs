//! Uploads a package to a temporary directory, and installs it from there.

use crate::archive::{PROGRAMS, pack_programs};
use crate::error::HostError;
use crate::facts::{HostFacts, PackageFormat};
use crate::host::{Host, SCRIPT_TIMEOUT};
use crate::membership::{read_info, retry};
use crate::package_folder::PackageFolder;
use crate::shell::{Session, read_line, with_timeout};
use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::time::Duration;
use swarm_client::quote;

/// Applies to an upload and to each step of an installation. It covers a slow link and ten minutes
/// of waiting for dpkg's lock.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1800);

/// One file for all hosts, or a folder with a file for each kind of host.
pub struct Package(PackageSource);

enum PackageSource {
    File(PackageFormat, Vec<u8>),
    Folder(PathBuf, PackageFolder),
}

/// A package whose programs run on the host. Dropping it removes the temporary directory.
pub struct StagedPackage {
    pub version: String,
    /// Whether the host has the same programs, byte for byte.
    pub is_installed: bool,
    host: Host,
    /// Quoted for the shell.
    directory: String,
    file: String,
    _directory_owner: Session,
}

impl Package {
    /// Reads a file or a folder, or else packs the programs beside the running one.
    pub fn locate(file: Option<&Path>) -> Result<Self, HostError> {
        let Some(file) = file else { return Self::from_own_programs() };
        if file.is_dir() {
            return Self::from_folder(file);
        }

        let formats = [PackageFormat::Deb, PackageFormat::Rpm, PackageFormat::Archive];
        let format =
            formats.into_iter().find(|format| file.to_string_lossy().ends_with(format.extension()));
        let format = format.ok_or_else(|| {
            HostError::new(
                file.display(),
                "a package must be a .deb, an .rpm or a .tar.gz, or a folder of them",
            )
        })?;

        Ok(Self(PackageSource::File(format, read_file(file)?)))
    }

    fn from_folder(path: &Path) -> Result<Self, HostError> {
        let list_names = || -> std::io::Result<Vec<String>> {
            path.read_dir()?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        };
        let names = list_names().map_err(|error| HostError::new(path.display(), error))?;

        let folder = PackageFolder::from_names(&names)
            .map_err(|problem| HostError::new(path.display(), problem))?;
        Ok(Self(PackageSource::Folder(path.into(), folder)))
    }

    fn from_own_programs() -> Result<Self, HostError> {
        let mut directory = std::env::current_exe()
            .map_err(|error| HostError::new("could not find this program", error))?;
        directory.pop();

        if let Some(missing) = PROGRAMS.iter().find(|program| !directory.join(program).is_file()) {
            return Err(HostError::new(
                directory.display(),
                format!("{missing} is missing; name a folder of packages with --package"),
            ));
        }

        let bytes = pack_programs(&directory)
            .map_err(|error| HostError::new(directory.display(), error))?;
        Ok(Self(PackageSource::File(PackageFormat::Archive, bytes)))
    }

    /// Fails if the format, the architecture or the C library does not fit the host.
    pub async fn stage(&self, host: &Host, facts: &HostFacts) -> Result<StagedPackage, HostError> {
        let (format, bytes) = match &self.0 {
            PackageSource::File(format, bytes) => (*format, Cow::Borrowed(bytes.as_slice())),
            PackageSource::Folder(path, folder) => {
                let file = folder.choose_file(facts).map_err(|problem| host.error(problem))?;
                (file.format, Cow::Owned(read_file(&path.join(&file.name))?))
            }
        };
        check_format(format, facts).map_err(|problem| host.error(problem))?;

        let create_directory = async {
            let mut owner = host.start(include_str!("scripts/temporary_directory.sh")).await?;
            Ok((quote(&read_line(&mut owner).await?), owner))
        };
        let (directory, owner) = with_timeout(SCRIPT_TIMEOUT, create_directory)
            .await
            .map_err(|error| host.error(error))?;

        let file = format!("swarm{}", format.extension());
        let script = format!(
            "cd {directory}; exec 9<.; flock 9; file={file}\n{}",
            include_str!("scripts/unpack.sh")
        );
        let output = host.run_with(&script, &bytes, INSTALL_TIMEOUT).await?;

        let output = String::from_utf8_lossy(&output);
        let (version, state) = output
            .trim()
            .split_once(' ')
            .ok_or_else(|| host.error("the package reports no version"))?;
        let is_installed = state == "installed";

        Ok(StagedPackage {
            version: version.into(),
            is_installed,
            host: host.clone(),
            directory,
            file,
            _directory_owner: owner,
        })
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, HostError> {
    std::fs::read(path).map_err(|error| HostError::new(path.display(), error))
}

fn check_format(format: PackageFormat, facts: &HostFacts) -> Result<(), String> {
    match (format, facts.installation) {
        (PackageFormat::Deb | PackageFormat::Rpm, Some(PackageFormat::Archive)) => {
            Err("Swarm was installed without a package manager; omit --package to copy this \
                machine's programs, or name a .tar.gz"
                .into())
        }
        (_, Some(installed)) if installed != format => Err(format!(
            "Swarm was installed from a {} file; name such a file with --package",
            installed.extension()
        )),
        _ if facts.has_foreign_program => Err("/usr/bin/swarm is another program or was \
            installed by hand; remove it first"
            .into()),
        (PackageFormat::Deb, _) if !facts.programs.contains("apt-get") => {
            Err("a .deb needs apt; use the .rpm or the .tar.gz".into())
        }
        (PackageFormat::Rpm, _) if !facts.programs.contains("dnf") => {
            Err("an .rpm needs dnf; use the .deb or the .tar.gz".into())
        }
        _ => Ok(()),
    }
}

impl StagedPackage {
    /// Installs or upgrades Swarm, and waits for the agent. The installation continues if the
    /// connection is lost.
    pub async fn install(&self) -> Result<(), HostError> {
        self.install_and_run("").await
    }

    /// Like [`StagedPackage::install`], and enables the agent. A package does not do that after an
    /// interrupted installation.
    pub(crate) async fn install_and_enable(&self) -> Result<(), HostError> {
        self.install_and_run("start_unit swarm-agent.service").await
    }

    async fn install_and_run(&self, command: &str) -> Result<(), HostError> {
        self.run_step("install Swarm", &format!("install_swarm {}\n{command}", self.file)).await?;

        let info = retry(async || read_info(self.host.agent()).await).await;
        info.map(drop).map_err(|error| {
            self.host.error(format!(
                "the agent does not respond; see `journalctl -u swarm-agent`: {error}"
            ))
        })
    }

    /// The shell word that runs the package's `swarm`.
    pub(crate) fn program(&self) -> String {
        format!("{}/root/usr/bin/swarm", self.directory)
    }

    /// Runs a function of `scripts/install.sh`. Its output goes to a file, because a closed pipe
    /// would kill a package manager. The first lock keeps the directory. The second one waits for
    /// the step of an interrupted run.
    pub(crate) async fn run_step(&self, action: &str, command: &str) -> Result<(), HostError> {
        let step = quote(&format!("{}\n{command}", include_str!("scripts/install.sh")));
        let script = format!(
            "cd {}\n\
             setsid --wait flock --close . flock --close /run/swarm-install.lock sh -euc {step} \
             </dev/null >log 2>&1 ||\n\
             {{ echo 'could not {action}:'; tail -n 12 log; exit 1; }} >&2",
            self.directory
        );

        self.host.run_with(&script, &[], INSTALL_TIMEOUT).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    /// Runs a step on a Fedora host whose package managers print their arguments.
    fn run_on_fedora(step: &str) -> String {
        let host = r#"has() { [ "$1" != apt-get ]; }
            rpm() { echo rpm "$@"; }
            dnf() { echo dnf "$@"; }"#;
        let script = format!("{}\n{host}\n{step}", include_str!("scripts/install.sh"));

        let output = Command::new("sh").args(["-euc", &script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn only_the_file_of_the_operator_needs_no_signature() {
        let of_operator = run_on_fedora("install_swarm swarm.rpm");
        let of_distribution = run_on_fedora("install_programs nft dockerd");

        assert!(of_operator.starts_with("rpm --upgrade --nosignature "), "{of_operator}");
        assert_eq!(of_distribution, "dnf install --assumeyes nftables moby-engine\n");
    }
}
