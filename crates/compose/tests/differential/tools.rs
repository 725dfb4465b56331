//! Runs the programs in `SWARM_COMPOSE_TOOLS`, and judges the loader by their output. They need no
//! engine.

use crate::case::{Case, SHELL};
use crate::fields::{Fields, parse_fields};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use swarm_compose::Dialect;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tool {
    DockerStack,
    Compose,
}

/// Returns the tool that served as the reference, or `None` if both reject the files. The error
/// lists the differences.
pub(crate) fn compare(case: &Case) -> Result<Option<Tool>, String> {
    check_flag_is_named(case)?;
    let stack = if case.dialect == Dialect::Stack {
        Tool::DockerStack.run(case)
    } else {
        Err(String::new())
    };
    let compose = Tool::Compose.run(case);
    let (tool, reference) = match (&stack, &compose) {
        (Ok(fields), _) => (Tool::DockerStack, fields),
        (_, Ok(fields)) => (Tool::Compose, fields),
        (Err(_), Err(error)) => {
            println!("rejected: {}", error.lines().last().unwrap_or_default());
            return Ok(None);
        }
    };
    let (own, warnings) = case.load(case.dialect)?;
    let warned = Vec::from_iter(warnings.iter().filter_map(|warning| {
        Some(warning.split_once(": `docker stack`")?.0.replace("env_file", "environment"))
    }));
    let mut differences = String::new();
    for path in BTreeSet::from_iter(own.keys().chain(reference.keys())) {
        let [of_stack, of_compose] =
            [&stack, &compose].map(|result| result.as_ref().ok().map(|fields| fields.get(path)));
        // The index of a list ends the comparison, because the output may have a map there.
        let covers = |key: &String| {
            key.split('.')
                .take_while(|key| key.parse::<u8>().is_err())
                .zip(path.split('.'))
                .all(|(a, b)| a == b)
        };
        let is_explained =
            tool == Tool::DockerStack && of_stack != of_compose && warned.iter().any(covers);
        if own.get(path) != reference.get(path) && !is_explained {
            differences += &format!(
                "{path}: ours {:?}, docker stack {of_stack:?}, Compose {of_compose:?}\n",
                own.get(path)
            );
        }
    }
    if differences.is_empty() { Ok(Some(tool)) } else { Err(differences) }
}

/// If `--compose` changes the result, exactly one warning names the flag. The check needs no tool.
pub(crate) fn check_flag_is_named(case: &Case) -> Result<(), String> {
    let (Ok((without, warnings)), Ok((with, _))) =
        (case.load(Dialect::Stack), case.load(Dialect::Compose))
    else {
        return Ok(());
    };
    let count = warnings.iter().filter(|warning| warning.contains("--compose")).count();
    if without == with || count == 1 || case.sources.is_empty() {
        Ok(())
    } else {
        Err(format!("{count} warnings name --compose"))
    }
}

impl Tool {
    fn run(self, case: &Case) -> Result<Fields, String> {
        let dir = std::env::var("SWARM_COMPOSE_TOOLS")
            .expect("SWARM_COMPOSE_TOOLS names the folder of the tools");
        let files = |flag: &str| {
            String::from_iter(case.sources.iter().map(|source| format!(" {flag} {}", source.name)))
        };
        let (program, arguments) = match self {
            Self::DockerStack => ("docker", format!("stack config{}", files("-c"))),
            Self::Compose => ("docker-compose", format!("--all-resources{} config", files("-f"))),
        };
        let mut command = Command::new(Path::new(&dir).join(program));
        let output = command
            .args(arguments.split(' '))
            .current_dir(&case.dir)
            .env_clear()
            .envs(SHELL)
            .env("COMPOSE_DISABLE_ENV_FILE", (case.dialect == Dialect::Stack).to_string())
            .output()
            .expect("the tool starts");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let text = case.hide_dir(&String::from_utf8_lossy(&output.stdout));
        // Only Compose escapes the dollar signs of its output.
        Ok(parse_fields(&if self == Self::Compose { text.replace("$$", "$") } else { text }))
    }
}
