//! Finds the running processes of a helper.
//!
//! The search asks no helper for its process id. The proxy faces the internet, and could name any
//! process.

#![expect(
    clippy::disallowed_methods,
    reason = "these files are the kernel's, or in the state directory"
)]

use super::{Helper, Locator, Process, Program};
use crate::blocking::run_blocking;
use std::{
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
};

impl Helper {
    /// Returns the processes that work for the agent of `state_dir`, which is an absolute path.
    pub async fn find(&'static self, state_dir: &Path) -> io::Result<Vec<Process>> {
        let state_dir = state_dir.to_owned();
        run_blocking(move || Ok(ProcessList::observe()?.select(self, &state_dir))).await
    }
}

/// The processes in the agent's PID namespace. The methods block.
pub(super) struct ProcessList(Vec<ListedProcess>);

impl ProcessList {
    pub(super) fn observe() -> io::Result<Self> {
        let own_namespace = fs::read_link("/proc/self/ns/pid")?;

        // A process may end during the scan.
        let entries = fs::read_dir("/proc")?.flatten();
        Ok(Self(entries.filter_map(|entry| ListedProcess::read(&entry, &own_namespace)).collect()))
    }

    pub(super) fn select(&self, helper: &Helper, state_dir: &Path) -> Vec<Process> {
        let select_by = |belongs_to_agent: &dyn Fn(&ListedProcess) -> bool| -> Vec<Process> {
            self.0
                .iter()
                .filter(|listed| listed.may_run(helper) && belongs_to_agent(listed))
                .map(|listed| listed.process)
                .collect()
        };

        match helper.locator {
            Locator::StateDirArgument => select_by(&|listed| listed.has_last_argument(state_dir)),
            Locator::FirstFlag { flag, file } => {
                let expected = [flag.into(), state_dir.join(file).into_os_string()];
                select_by(&|listed| listed.arguments.starts_with(&expected))
            }
            Locator::OutputInStateDir => {
                select_by(&|listed| has_output_in(listed.process, state_dir))
            }
            Locator::Lock(file) => Vec::from_iter(helper.find_lock_holder(&state_dir.join(file))),
            Locator::Child(program) => select_by(&|listed| {
                Path::new(&listed.program).ends_with(program) && listed.process.is_own_child()
            }),
        }
    }
}

struct ListedProcess {
    process: Process,
    program: OsString,
    arguments: Vec<OsString>,
}

impl ListedProcess {
    fn read(entry: &fs::DirEntry, own_namespace: &Path) -> Option<Self> {
        let pid = entry.file_name().to_str()?.parse().ok()?;

        // An agent in a container of this host may use the same paths.
        let namespace = fs::read_link(entry.path().join("ns/pid"));
        if namespace.is_ok_and(|namespace| namespace != own_namespace) {
            return None;
        }

        let process = Process::of(pid)?;
        let command_line = fs::read(entry.path().join("cmdline")).ok()?;
        let mut words = command_line
            .strip_suffix(b"\0")
            .unwrap_or(&command_line)
            .split(|byte| *byte == 0)
            .map(|word| OsStr::from_bytes(word).to_owned());
        Some(Self { process, program: words.next()?, arguments: words.collect() })
    }

    fn may_run(&self, helper: &Helper) -> bool {
        match helper.program {
            // Any user can start a process with the arguments of a helper.
            Program::Agent(_) => {
                let has_subcommand = self.arguments.first().is_some_and(|word| word == helper.name);
                has_subcommand && self.has_agents_user()
            }
            // The operator chooses the program's path, and the proxy has a user of its own.
            Program::Separate => true,
        }
    }

    fn has_agents_user(&self) -> bool {
        let own_user = nix::unistd::geteuid().as_raw();
        fs::metadata(self.process.proc_dir()).is_ok_and(|metadata| metadata.uid() == own_user)
    }

    fn has_last_argument(&self, path: &Path) -> bool {
        self.arguments.last().is_some_and(|word| Path::new(word) == path)
    }
}

pub(super) fn has_output_in(process: Process, directory: &Path) -> bool {
    let Ok(output) = fs::read_link(process.proc_dir().join("fd/1")) else { return false };

    // The kernel shows the path without symbolic links.
    fs::canonicalize(directory).is_ok_and(|directory| output.parent() == Some(&*directory))
}
