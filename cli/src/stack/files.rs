//! Loads the compose files that the command line names.

use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::query::Filters;
use crate::service::environment::{open_error, process_variable};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use swarm_client::paths;
use swarm_compose::{
    ComposeError, Dialect, LoadOptions, NAMESPACE_LABEL, Project, ReadError, Source, Stack,
    find_files, load_from,
};
use swarm_files::beneath::{LinkPolicy, read_input, real_path};
use swarm_types::access::StackStatus;
use swarm_types::deploy::StackSource;
use swarm_types::host_access::{HostOption, StackHostAccess};
use swarm_types::{Service, ServiceSpec};

/// The environment variable that lists enabled profiles.
const PROFILES: &str = "COMPOSE_PROFILES";

#[derive(clap::Args, Debug)]
pub(super) struct FileFlags {
    /// Find and read the files as Docker Compose does; a deployed stack remembers it
    #[arg(long, boolean_flag())]
    compose: Option<bool>,
    /// Path to a Compose file, or "-" to read from stdin
    #[arg(short = 'c', long, value_name = "strings", value_delimiter = ',')]
    compose_file: Vec<String>,
    /// Specify a profile to enable (COMPOSE_PROFILES)
    #[arg(long, value_name = "stringArray")]
    profile: Vec<String>,
}

impl FileFlags {
    /// Returns the merged files, and prints their warnings.
    pub(super) fn render(&self, interpolate: bool) -> CliResult<String> {
        let options = LoadOptions {
            interpolate,
            ..load_options(Dialect::from_flag(self.compose.unwrap_or_default()))
        };
        let project = self.merge(&self.read_sources(&options)?, &options)?;

        let to_cli_error = |error: ComposeError| fail_with_warnings(&error, &project.warnings());
        let text = project.to_yaml(&options).map_err(to_cli_error)?;
        let warnings = project.ignored_option_warnings(&options).map_err(to_cli_error)?;
        warnings.iter().for_each(|warning| warn(warning));
        Ok(text)
    }

    /// Returns the objects of the stack, and the text for the editor of the web UI. The caller
    /// prints the stack's warnings. `select_options` chooses the keys for host access that apply.
    pub(super) async fn load_stack(
        &self,
        name: &str,
        select_options: fn(StackHostAccess) -> Vec<HostOption>,
        cli: &Cli,
    ) -> CliResult<(Stack, Option<StackSource>)> {
        let dialect = self.select_dialect(name, cli).await?;
        let sources = self.read_sources(&load_options(dialect))?;
        let mut project = self.merge(&sources, &load_options(dialect))?;
        if project.has_host_keys() {
            project.host_options = select_options(
                cli.api.find(&paths::inspect_stack_host_access(name)).await?.unwrap_or_default(),
            );
        }

        let stack = project
            .stack(name, &load_options(dialect))
            .map_err(|error| fail_with_warnings(&error, &project.warnings()))?;
        if stack.has_host_addresses() {
            let deployed = list_deployed_specs(name, cli).await?;
            stack
                .check_host_addresses(|name| deployed.get(name))
                .map_err(|error| fail_with_warnings(&error, &project.warnings()))?;
        }

        // The editor shows one file, whose text must not reveal a secret.
        let editor_source = match <[Source; 1]>::try_from(sources) {
            Ok([Source { text, .. }]) if !stack.has_inline_secret => {
                Some(StackSource { text, ..StackSource::default() })
            }
            _ => None,
        };
        Ok((stack, editor_source))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.compose.is_none() && self.compose_file.is_empty() && self.profile.is_empty()
    }

    async fn select_dialect(&self, name: &str, cli: &Cli) -> CliResult<Dialect> {
        if let Some(flag) = self.compose {
            return Ok(Dialect::from_flag(flag));
        }

        let deployed = cli.api.find::<StackStatus>(&paths::inspect_stack(name)).await?;
        let is_compose = deployed.is_some_and(|stack| stack.compose);
        if is_compose {
            warn(&format!("Stack {name} uses --compose, until a deployment has --compose=false."));
        }
        Ok(Dialect::from_flag(is_compose))
    }

    fn read_sources(&self, options: &LoadOptions<'_>) -> CliResult<Vec<Source>> {
        let is_searched = self.compose_file.is_empty() && options.dialect == Dialect::Compose;
        let files =
            if is_searched { find_project_files(options)? } else { self.compose_file.clone() };
        if files.iter().all(|file| file.is_empty()) {
            return Err("specify a Compose file (with --compose-file)".into());
        }

        files.iter().enumerate().map(|(at, file)| source(file, at == 0)).collect()
    }

    /// Later files override earlier ones.
    fn merge(&self, sources: &[Source], options: &LoadOptions<'_>) -> CliResult<Project> {
        let profiles = self.profiles(options.dialect);
        let working_dir =
            if self.compose_file.is_empty() { Some(std::env::current_dir()?) } else { None };

        let has_absolute_file =
            self.compose_file.first().is_some_and(|file| Path::new(file).is_absolute());
        let entered_dir = match (sources.first(), process_variable("PWD")) {
            (Some(first), Some(shell_dir)) if !has_absolute_file => {
                find_entered_dir(&first.dir, Path::new(&shell_dir))
            }
            _ => None,
        };

        let options = LoadOptions { profiles: &profiles, ..*options };
        load_from(working_dir.as_deref(), entered_dir.as_deref(), sources, &options)
            .map_err(|failure| fail_with_warnings(&failure.error, &failure.warnings))
    }

    /// For Compose the flag replaces the variable, which the loader reads.
    fn profiles(&self, dialect: Dialect) -> Vec<String> {
        if dialect != Dialect::Stack {
            return self.profile.clone();
        }

        let of_environment = process_variable(PROFILES).unwrap_or_default();
        let named =
            of_environment.split(',').filter(|profile| !profile.is_empty()).map(str::to_owned);
        self.profile.iter().cloned().chain(named).collect()
    }
}

/// Returns the path by which the shell has reached the folder of the project, from which Compose
/// takes the name. The binds keep the real path, because the backups and the grants follow no link.
fn find_entered_dir(project_dir: &Path, shell_dir: &Path) -> Option<PathBuf> {
    if !shell_dir.is_absolute() {
        return None;
    }

    let real_dir = real_path(project_dir, LinkPolicy::All).ok()?;
    let entered_dir = shell_dir
        .ancestors()
        .find(|dir| real_path(dir, LinkPolicy::All).is_ok_and(|real| real == real_dir))?;
    Some(entered_dir.to_owned())
}

/// Prints the paths, because an override for development or a file of a parent folder may surprise
/// the operator.
fn find_project_files(options: &LoadOptions<'_>) -> CliResult<Vec<String>> {
    let paths =
        find_files(&std::env::current_dir()?, options).map_err(|error| error.to_string())?;
    let files = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    if files.is_empty() {
        return Err("found no compose.yaml or docker-compose.yml in this folder or above it; \
                    name a file with --compose-file"
            .into());
    }

    warn(&format!("Reading {}", files.join(", ")));
    Ok(files)
}

/// Prints the warnings, because an unset variable or an ignored `.env` may be the cause of the
/// error.
fn fail_with_warnings(error: &ComposeError, warnings: &[String]) -> CliError {
    warnings.iter().for_each(|warning| warn(warning));
    CliError::new(error.to_string())
}

/// Returns the services of the stack by their names.
pub(super) async fn list_deployed_specs(
    stack: &str,
    cli: &Cli,
) -> CliResult<BTreeMap<String, ServiceSpec>> {
    let filters = Filters::from_flags(&[format!("label={NAMESPACE_LABEL}={stack}")]);
    let services: Vec<Service> = cli.api.get(&filters.url("/services", &[])).await?;
    Ok(services.into_iter().map(|service| (service.spec.name.clone(), service.spec)).collect())
}

/// Gives the compose loader access to this host's environment variables and files.
pub(crate) fn load_options(dialect: Dialect) -> LoadOptions<'static> {
    LoadOptions {
        dialect,
        variables: &process_variable,
        read: &read,
        interpolate: true,
        budget: swarm_compose::Budget::default(),
        profiles: &[],
    }
}

/// The loader may ask for a file several times, and a pipe such as `/dev/stdin` yields its content
/// only once.
fn read(path: &Path) -> Result<Vec<u8>, ReadError> {
    static CONTENTS: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, ReadError>>> =
        Mutex::new(BTreeMap::new());
    let mut contents = CONTENTS.lock().expect("reading a file does not panic");
    contents
        .entry(path.to_owned())
        .or_insert_with(|| {
            read_input(path).map_err(|error| ReadError {
                kind: error.kind(),
                reason: swarm_client::go_reason(&error),
            })
        })
        .clone()
}

/// Reads a file. `-` means standard input, but only as the first file.
fn source(file: &str, first: bool) -> CliResult<Source> {
    let here = std::env::current_dir()?;
    if file == "-" && first {
        let text = swarm_text::read(std::io::stdin())
            .map_err(|error| CliError::new(format!("failed to parse stdin: {error}")))?;
        return Ok(Source { name: "stdin".into(), dir: here, text });
    }

    let bytes = read_input(file).map_err(|error| CliError::new(open_error(file, &error)))?;
    let text = swarm_text::decode(&bytes)
        .map_err(|error| CliError::new(format!("failed to parse {file}: {error}")))?;
    let dir = here.join(Path::new(file).parent().unwrap_or(Path::new("")));
    Ok(Source { name: file.to_owned(), dir: dir.components().collect::<PathBuf>(), text })
}
