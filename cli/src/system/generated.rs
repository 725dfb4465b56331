//! Generates completion scripts and manual pages from the command tree.

use crate::command_line::{Invocation, PositionalArgs, usage_line};
use crate::error::{CliError, CliResult};
use crate::output::print;
use clap::builder::PossibleValuesParser;
use clap::{Arg, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use std::io;
use std::path::Path;
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_files::ignore_not_found;

pub(crate) fn completion(
    args: &PositionalArgs,
    invocation: &Invocation,
    tree: &mut Command,
) -> CliResult {
    let shell = match invocation.one_arg(&args.args)? {
        "bash" => Shell::Bash,
        "zsh" => Shell::Zsh,
        "fish" => Shell::Fish,
        other => {
            return Err(CliError::new(format!(
                "unsupported shell {other:?}: use bash, zsh or fish"
            )));
        }
    };
    print(&script(shell, tree))
}

/// Writes a manual page for every command into a directory, which is created if necessary.
pub(crate) fn man(args: &PositionalArgs, invocation: &Invocation, tree: Command) -> CliResult {
    let dir = invocation.one_arg(&args.args)?;
    let directory = Directory::ensure(Path::new(dir), LinkPolicy::Protected, 0o777)
        .map_err(|error| CliError::new(format!("could not create {dir}: {error}")))?;

    let mut tree = with_full_usage(tree, "swarm").disable_help_subcommand(true);
    tree.build();
    write_pages(&tree, &directory)
        .map_err(|error| CliError::new(format!("could not write to {dir}: {error}")))
}

/// `clap_mangen::generate_to` would write through a link that has the name of a page.
fn write_pages(command: &Command, directory: &Directory) -> io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, directory)?;
    }

    let page = Man::new(command.clone());
    ignore_not_found(directory.remove_file(page.get_filename()))?;
    page.render(&mut directory.create_file(page.get_filename(), 0o666)?)
}

/// Adds the possible values that a flag's help lists, such as `("active", "pause", "drain")`.
fn with_possible_values(command: Command) -> Command {
    let with_possible_values =
        |arg: Arg| match arg.get_help().map(|help| listed_values(&help.to_string())) {
            Some(words) if words.len() > 1 => arg.value_parser(PossibleValuesParser::new(words)),
            _ => arg,
        };
    command.mut_args(with_possible_values).mut_subcommands(self::with_possible_values)
}

fn listed_values(help: &str) -> Vec<String> {
    let Some((_, rest)) = help.split_once("(\"") else { return Vec::new() };
    let Some((listed, _)) = rest.split_once("\")") else { return Vec::new() };
    listed.split("\", \"").map(str::to_owned).collect()
}

/// Prefixes each usage line with the command's path, as the help renderer does.
fn with_full_usage(command: Command, path: &str) -> Command {
    let mut usage = usage_line(path, &command);
    if usage == path && command.has_subcommands() {
        usage.push_str(" COMMAND");
    }

    command.override_usage(usage).mut_subcommands(|sub| {
        let path = format!("{path} {}", sub.get_name());
        with_full_usage(sub, &path)
    })
}

/// Gives a command the flags of its subcommands. For fish, `clap_complete` 4.6 omits the flags of
/// the third level.
fn with_nested_flags(mut command: Command) -> Command {
    let flags = Vec::from_iter(command.get_subcommands().flat_map(Command::get_arguments).cloned());
    for flag in flags {
        let is_present = command
            .get_arguments()
            .any(|own| own.get_id() == flag.get_id() || own.get_long() == flag.get_long());
        if flag.get_long().is_some() && !is_present {
            command = command.arg(flag.short(None));
        }
    }
    command
}

fn script(shell: Shell, tree: &mut Command) -> String {
    let mut script = Vec::new();
    let mut tree = with_possible_values(tree.clone());
    if shell == Shell::Fish {
        tree = tree.mut_subcommands(|group| group.mut_subcommands(with_nested_flags));
    }

    clap_complete::generate(shell, &mut tree, "swarm", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects the path and the flags of every visible command.
    fn commands(command: &Command, path: &str, found: &mut Vec<(String, Vec<String>)>) {
        let flags = command
            .get_arguments()
            .filter(|arg| !arg.is_hide_set())
            .filter_map(|arg| arg.get_long().map(str::to_owned));
        found.push((path.to_owned(), flags.collect()));
        for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            commands(sub, &format!("{path} {}", sub.get_name()), found);
        }
    }

    fn visible_commands() -> Vec<(String, Vec<String>)> {
        let mut found = Vec::new();
        commands(&crate::command::tree(), "swarm", &mut found);
        assert!(found.iter().any(|(path, flags)| path == "swarm service create"
            && flags.iter().any(|flag| flag == "replicas")));
        found
    }

    #[test]
    fn every_command_has_a_manual_page_with_all_its_flags() {
        let dir = tempfile::tempdir().unwrap();
        clap_mangen::generate_to(with_full_usage(crate::command::tree(), "swarm"), dir.path())
            .unwrap();
        for (path, flags) in visible_commands() {
            let page =
                std::fs::read_to_string(dir.path().join(format!("{}.1", path.replace(' ', "-"))))
                    .expect(&path);
            let synopsis = page
                .split(".SH SYNOPSIS\n")
                .nth(1)
                .and_then(|rest| rest.lines().next())
                .expect(&path);
            assert!(synopsis.replace('\\', "").contains(&path), "{path}: {synopsis}");
            for flag in flags {
                let flag = format!("\\-\\-{}", flag.replace('-', "\\-"));
                assert!(page.contains(&flag), "{path}: {flag} is not in\n{page}");
            }
        }
    }

    #[test]
    fn every_shell_completes_every_command_and_flag() {
        assert!(
            script(Shell::Bash, &mut crate::command::tree()).contains("\"active pause drain\"")
        );
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script(shell, &mut crate::command::tree());
            for (path, flags) in visible_commands() {
                let word = path.rsplit(' ').next().unwrap();
                assert!(script.contains(word), "{shell}: {path}");
                for flag in flags {
                    let written = if shell == Shell::Fish {
                        format!("-l {flag}")
                    } else {
                        format!("--{flag}")
                    };
                    assert!(script.contains(&written), "{shell}: {path} --{flag}");
                }
            }
        }
    }
}
