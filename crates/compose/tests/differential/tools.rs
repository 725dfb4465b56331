//! Runs the programs in `SWARM_COMPOSE_TOOLS`, and judges the loader by their output. They need no engine.

use crate::case::{Case, SHELL};
use crate::fields::{Fields, parse_fields};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tool {
    DockerStack,
    Compose,
}

/// Returns the tool that served as the reference, or `None` if both reject the files. The error lists the differences.
pub(crate) fn compare(case: &Case) -> Result<Option<Tool>, String> {
    let stack = Tool::DockerStack.run(case);
    let compose = Tool::Compose.run(case);
    let (tool, reference) = match (&stack, &compose) {
        (Ok(fields), _) => (Tool::DockerStack, fields),
        (_, Ok(fields)) => (Tool::Compose, fields),
        (Err(_), Err(error)) => {
            println!("rejected: {}", error.lines().last().unwrap_or_default());
            return Ok(None);
        }
    };
    let (own, warnings) = case.load()?;
    let warned = Vec::from_iter(
        warnings.iter().filter_map(|warning| Some(warning.split_once(": `docker stack`")?.0.replace("env_file", "environment"))),
    );
    let mut differences = String::new();
    for path in BTreeSet::from_iter(own.keys().chain(reference.keys())) {
        let [of_stack, of_compose] = [&stack, &compose].map(|result| result.as_ref().ok().map(|fields| fields.get(path)));
        // The index of a list ends the comparison, because the output may have a map there.
        let covers = |key: &String| key.split('.').take_while(|key| key.parse::<u8>().is_err()).zip(path.split('.')).all(|(a, b)| a == b);
        let is_explained = tool == Tool::DockerStack && of_stack != of_compose && warned.iter().any(covers);
        if own.get(path) != reference.get(path) && !is_explained {
            differences += &format!("{path}: ours {:?}, docker stack {of_stack:?}, Compose {of_compose:?}\n", own.get(path));
        }
    }
    if differences.is_empty() { Ok(Some(tool)) } else { Err(differences) }
}

impl Tool {
    fn run(self, case: &Case) -> Result<Fields, String> {
        let dir = std::env::var("SWARM_COMPOSE_TOOLS").expect("SWARM_COMPOSE_TOOLS names the folder of the tools");
        let files = |flag: &str| String::from_iter(case.sources.iter().map(|source| format!(" {flag} {}", source.name)));
        let (program, arguments) = match self {
            Self::DockerStack => ("docker", format!("stack config{}", files("-c"))),
            Self::Compose => ("docker-compose", format!("-p project --all-resources{} config", files("-f"))),
        };
        let mut command = Command::new(Path::new(&dir).join(program));
        let output = command
            .args(arguments.split(' '))
            .current_dir(&case.dir)
            .env_clear()
            .envs(SHELL)
            .env("COMPOSE_DISABLE_ENV_FILE", "1")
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
