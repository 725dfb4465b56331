//! Generates `docs/reference/commands.md` from the command tree.

use crate::command_line::render_help;
use clap::Command;

const WIDTH: usize = 120;
const INTRODUCTION: &str = "# Command reference

`make reference` generates this file from the flags. [cli.md](cli.md) explains errors, waiting and colors.
";

pub(crate) fn render_reference(root: &Command) -> String {
    format!("{INTRODUCTION}{}", render_section(root.get_name(), root))
}

fn render_section(path: &str, command: &Command) -> String {
    let level = "#".repeat(path.split(' ').count().max(2));
    let own = format!("\n{level} {path}\n\n```text\n{}```\n", render_help(path, command, WIDTH));

    // The group `swarm swarm` only repeats commands of the top level.
    let mut subcommands: Vec<&Command> = command
        .get_subcommands()
        .filter(|sub| !sub.is_hide_set() && sub.get_name() != path)
        .collect();
    subcommands.sort_by_key(|sub| sub.get_name());

    subcommands
        .into_iter()
        .fold(own, |text, sub| text + &render_section(&format!("{path} {}", sub.get_name()), sub))
}
