//! Converts a stack file for a client of the API. It reads only the files and the variables of the
//! request.

mod lines;

use crate::error::Result;
use crate::node::Node;
use crate::options::ReadError;
use crate::stack::context::external;
use crate::value::Value;
use crate::work_budget::{Budget, VALUE_COST, port_ranges_cost, text_cost};
use crate::{ComposeError, Dialect, LoadOptions, Project, Source, Stack, clean_path, load};
use lines::LineIndex;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use swarm_types::ServiceSpec;
use swarm_types::deploy::{ConvertRequest, Diagnostic, ObjectKind};

/// The name of the text in messages.
const FILE_NAME: &str = "the stack file";
const FILE_NOT_SENT: &str = "the file was not sent with the stack file";
/// Suffices for several hundred services.
const COST_MAX: usize = 48 << 20;
const PATH_BYTES_MAX: usize = 1024;
/// Further ones appear once these are cured.
const DIAGNOSTICS_MAX: usize = 200;

/// A request, and what its conversion may ask the cluster.
pub struct Upload<'a> {
    pub stack: &'a str,
    pub dialect: Dialect,
    pub request: &'a ConvertRequest,
    /// See [`Project::host_options`].
    pub host_options: &'a [swarm_types::host_access::HostOption],
    /// Whether the stack has the secret or config with this name.
    pub is_stored: &'a dyn Fn(ObjectKind, &str) -> bool,
    /// Returns the stack's service with this name.
    pub find_service: &'a dyn Fn(&str) -> Option<&'a ServiceSpec>,
    /// Returns the reason for which the API would reject the spec.
    pub find_error: &'a dyn Fn(&ServiceSpec) -> Option<String>,
    /// The conversion fails once this returns true.
    pub is_late: &'a dyn Fn() -> bool,
}

impl Upload<'_> {
    /// Returns no stack if a diagnostic is an error.
    #[must_use]
    pub fn convert(&self) -> (Option<Stack>, Vec<Diagnostic>) {
        let remaining = Cell::new(Some(COST_MAX));
        let spend = |cost: usize| {
            match remaining.get().and_then(|remaining| remaining.checked_sub(cost)) {
                Some(rest) if !(self.is_late)() => remaining.set(Some(rest)),
                _ => remaining.set(None),
            }
            remaining.get().is_some()
        };
        let budget = Budget { spend: Some(&spend) };

        // A client may have put a file into the request without decoding it.
        let text = swarm_text::decode_lossy(self.request.text.as_bytes());
        let result = self.load_stack(&text, budget);
        // An exhausted budget hides files and variables, so it explains any other result.
        if let Err(error) = budget.charge(|| 0) {
            return (None, LineIndex::default().locate_error(&error));
        }

        remaining.set(Some(COST_MAX));
        let lines = LineIndex::new(&text, budget);
        let stack = match result {
            Ok(stack) => stack,
            Err(error) => return (None, lines.locate_error(&error)),
        };

        let mut diagnostics = Vec::new();
        for spec in stack.spec.services.iter().map(|service| &service.spec) {
            if let Err(error) = budget.charge(|| 0) {
                return (None, lines.locate_error(&error));
            }
            if let Some(reason) = (self.find_error)(spec)
                && diagnostics.len() < DIAGNOSTICS_MAX
            {
                let key = &spec.name[self.stack.len() + 1..];
                diagnostics.extend(lines.locate_error(&ComposeError::service(key, reason)));
            }
        }

        let is_valid = diagnostics.is_empty();
        let warnings = stack.warnings.iter().flat_map(|warning| lines.locate_warning(warning));
        diagnostics.extend(warnings.take(DIAGNOSTICS_MAX));
        (is_valid.then_some(stack), diagnostics)
    }

    fn load_stack(&self, text: &str, budget: Budget<'_>) -> Result<Stack> {
        let ConvertRequest { files, variables, .. } = self.request;
        let files: BTreeMap<_, _> =
            files.iter().map(|(path, data)| (file_key(Path::new(path)), data.bytes())).collect();

        let pay = |cost: &dyn Fn() -> usize| {
            budget.charge(|| VALUE_COST).and_then(|()| budget.charge(cost))
        };
        let read = |path: &Path| {
            if path.as_os_str().len() > PATH_BYTES_MAX {
                return Err(ReadError::not_found(FILE_NOT_SENT));
            }

            let data =
                files.get(&file_key(path)).ok_or_else(|| ReadError::not_found(FILE_NOT_SENT))?;
            pay(&|| data.len() + data.split(|byte| *byte == b'\n').count() * VALUE_COST)
                .map_err(|error| ReadError { kind: ErrorKind::Other, reason: error.to_string() })?;
            Ok(data.to_vec())
        };
        let lookup = |name: &str| {
            variables.get(name).filter(|value| pay(&|| text_cost(value)).is_ok()).cloned()
        };

        let profiles =
            variables.get("COMPOSE_PROFILES").into_iter().flat_map(|list| list.split(','));
        let profiles: Vec<_> = profiles
            .map(|name| budget.charge(|| COST_MAX / 1000).map(|()| name.to_owned()))
            .collect::<Result<_>>()?;
        let options = LoadOptions {
            dialect: self.dialect,
            variables: &lookup,
            read: &read,
            interpolate: true,
            profiles: &profiles,
            budget,
        };

        let source =
            Source { name: FILE_NAME.to_owned(), dir: PathBuf::new(), text: text.to_owned() };
        let mut project = load(&[source], &options).map_err(|failure| failure.error)?;

        // The managers store the text of a stack, and not the `.env` with which it was deployed.
        if !project.missing_variables.is_empty()
            && !files.contains_key(&file_key(Path::new(".env")))
        {
            let names = Vec::from_iter(project.missing_variables.iter().cloned()).join(", ");
            project.warnings.push(format!(
                "no .env was sent with the stack file, so these variables are unset or get their \
                 defaults: {names}"
            ));
        }

        let services = Node::new("services", project.tree.get("services").unwrap_or(&Value::Null));
        budget.charge(|| port_ranges_cost(services.value))?;
        reject_relative_binds(&services)?;
        self.keep_stored_data(&mut project, &options)?;
        project.host_options = self.host_options.to_vec();

        let mut stack = project.stack(self.stack, &options)?;
        stack.check_host_addresses(self.find_service)?;
        let warnings = stack.keep_deployed_images(self.find_service)?;
        stack.warnings.extend(warnings);
        Ok(stack)
    }

    /// Gives empty data to each stored secret and config whose file or variable was not sent. A
    /// deployment then keeps the stored data.
    fn keep_stored_data(&self, project: &mut Project, options: &LoadOptions<'_>) -> Result<()> {
        let context = project.context(self.stack, options)?;
        let mut kept = Vec::new();
        for (section, kind) in [("secrets", ObjectKind::Secret), ("configs", ObjectKind::Config)] {
            for (key, node) in context.section(section) {
                let missing = match (node.get("file"), node.get("content"), node.get("environment"))
                {
                    (Some(file), ..) if (options.read)(&project.path(&file.text()?)).is_err() => {
                        "file"
                    }
                    (None, None, Some(name))
                        if project.payload_variable(&name, options)?.is_none() =>
                    {
                        "environment"
                    }
                    _ => continue,
                };
                if external(node)?.is_none() && (self.is_stored)(kind, &context.name_of(key, node)?)
                {
                    kept.push((section, kind, key.clone(), missing));
                }
            }
        }

        for (section, kind, key, source) in kept {
            if let Some(object) = project
                .tree
                .get_mut(section)
                .and_then(|objects| objects.get_mut(key.as_str())?.as_mapping_mut())
            {
                object.swap_remove(source);
                object.insert("content".into(), "".into());
                project.warnings.push(format!(
                    "{section}.{key}.{source}: it was not sent, so the {kind} keeps its stored data"
                ));
            }
        }
        Ok(())
    }
}

/// Is equal for all spellings of a path. The imaginary folders keep `../a` apart from `a`.
fn file_key(path: &Path) -> PathBuf {
    clean_path(&Path::new("/\0/\0/\0/\0/\0/\0/\0/\0").join(path))
}

fn reject_relative_binds(services: &Node<'_>) -> Result<()> {
    for volumes in services.entries()?.values().filter_map(|service| service.get("volumes")) {
        for mount in volumes.items()? {
            let is_bind = match mount.get("type") {
                Some(kind) => kind.text()?.eq_ignore_ascii_case("bind"),
                None => false,
            };
            if is_bind
                && let Some(source) = mount.get("source")
                && !source.text()?.starts_with('/')
            {
                return Err(source.invalid(
                    "must be an absolute path, because this stack file has no folder and no home",
                ));
            }
        }
    }
    Ok(())
}
