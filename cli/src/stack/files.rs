//! Loads the compose files that the command line names.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::query::Filters;
use crate::service::environment::{open_error, process_variable};
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use swarm_client::paths;
use swarm_compose::{ComposeError, LoadOptions, NAMESPACE_LABEL, Project, Source, Stack, decode_text, load};
use swarm_types::deploy::StackSource;
use swarm_types::host_access::{HostOption, StackHostAccess};
use swarm_types::{Service, ServiceSpec};

/// The environment variable that lists enabled profiles.
const PROFILES: &str = "COMPOSE_PROFILES";

#[derive(clap::Args, Debug)]
pub(super) struct FileFlags {
    /// Path to a Compose file, or "-" to read from stdin
    #[arg(short = 'c', long, value_name = "strings", value_delimiter = ',')]
    compose_file: Vec<String>,
    /// Specify a profile to enable (COMPOSE_PROFILES)
    #[arg(long, value_name = "stringArray")]
    profile: Vec<String>,
}

impl FileFlags {
    /// Loads and merges the files. Later files override earlier ones.
    pub(super) fn load(&self, interpolate: bool) -> CliResult<Project> {
        self.merge(&self.read_sources()?, interpolate)
    }

    /// Returns the objects of the stack, and the text for the editor of the web UI. Prints the warnings of the files.
    /// `select_options` chooses the keys for host access that apply.
    pub(super) async fn load_stack(
        &self,
        name: &str,
        select_options: fn(StackHostAccess) -> Vec<HostOption>,
        cli: &Cli,
    ) -> CliResult<(Stack, Option<StackSource>)> {
        let sources = self.read_sources()?;
        let mut project = self.merge(&sources, true)?;
        if project.has_host_keys() {
            project.host_options = select_options(cli.api.find(&paths::inspect_stack_host_access(name)).await?.unwrap_or_default());
        }
        let stack = project.stack(name, &load_options(&[])).map_err(|error| fail_with_warnings(&error, &project.warnings))?;
        if stack.has_host_addresses() {
            let deployed = list_deployed_specs(name, cli).await?;
            stack.check_host_addresses(|name| deployed.get(name)).map_err(|error| fail_with_warnings(&error, &project.warnings))?;
        }
        stack.warnings.iter().for_each(|warning| warn(warning));
        let single = <[Source; 1]>::try_from(sources).ok().filter(|_| !stack.has_inline_secret);
        Ok((stack, single.map(|[Source { text, .. }]| StackSource { text, ..StackSource::default() })))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.compose_file.is_empty() && self.profile.is_empty()
    }

    fn read_sources(&self) -> CliResult<Vec<Source>> {
        if self.compose_file.iter().all(|file| file.is_empty()) {
            return Err("specify a Compose file (with --compose-file)".into());
        }
        self.compose_file.iter().enumerate().map(|(at, file)| source(file, at == 0)).collect()
    }

    fn merge(&self, sources: &[Source], interpolate: bool) -> CliResult<Project> {
        let profiles = self.profiles();
        let load_options = LoadOptions { interpolate, ..load_options(&profiles) };
        load(sources, &load_options).map_err(|failure| fail_with_warnings(&failure.error, &failure.warnings))
    }

    fn profiles(&self) -> Vec<String> {
        let of_environment = process_variable(PROFILES).unwrap_or_default();
        let named = of_environment.split(',').filter(|profile| !profile.is_empty()).map(str::to_owned);
        self.profile.iter().cloned().chain(named).collect()
    }
}

/// Prints the warnings, because an unset variable or an ignored `.env` may be the cause of the error.
pub(super) fn fail_with_warnings(error: &ComposeError, warnings: &[String]) -> CliError {
    warnings.iter().for_each(|warning| warn(warning));
    CliError::new(error.to_string())
}

/// Returns the services of the stack by their names.
pub(super) async fn list_deployed_specs(stack: &str, cli: &Cli) -> CliResult<BTreeMap<String, ServiceSpec>> {
    let filters = Filters::from_flags(&[format!("label={NAMESPACE_LABEL}={stack}")]);
    let services: Vec<Service> = cli.api.get(&filters.url("/services", &[])).await?;
    Ok(services.into_iter().map(|service| (service.spec.name.clone(), service.spec)).collect())
}

/// Gives the compose loader access to this host's environment variables and files.
pub(super) fn load_options(profiles: &[String]) -> LoadOptions<'_> {
    LoadOptions {
        dialect: Default::default(),
        variables: &process_variable,
        read: &read,
        interpolate: true,
        budget: swarm_compose::Budget::default(),
        profiles,
    }
}

/// The loader may ask for a file several times, and a pipe such as `/dev/stdin` yields its content only once.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    static CONTENTS: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, String>>> = Mutex::new(BTreeMap::new());
    let mut contents = CONTENTS.lock().expect("reading a file does not panic");
    contents.entry(path.to_owned()).or_insert_with(|| std::fs::read(path).map_err(|error| swarm_client::go_reason(&error))).clone()
}

/// Reads a file. `-` means standard input, but only as the first file.
fn source(file: &str, first: bool) -> CliResult<Source> {
    let here = std::env::current_dir()?;
    if file == "-" && first {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes)?;
        let text = decode_text(bytes).map_err(|error| CliError::new(format!("failed to parse stdin: {error}")))?;
        return Ok(Source { name: "stdin".into(), dir: here, text });
    }
    let bytes = std::fs::read(file).map_err(|error| CliError::new(open_error(file, &error)))?;
    let text = decode_text(bytes).map_err(|error| CliError::new(format!("failed to parse {file}: {error}")))?;
    let dir = here.join(Path::new(file).parent().unwrap_or(Path::new("")));
    Ok(Source { name: file.to_owned(), dir: dir.components().collect::<PathBuf>(), text })
}
