//! Renders help in the layout of the docker CLI.

use crate::command_line::is_group;
use clap::{Arg, Command};
use std::fmt::Write as _;

/// With fewer columns than this, a description starts on the line below its flag.
const DESCRIPTION_WIDTH_MIN: usize = 24;
/// The last line may be this much longer than the others, which avoids a line with a single word.
const SLOP: usize = 5;

/// Renders the help of the command at `path`, wrapped to `width` columns.
pub(crate) fn render(path: &str, command: &Command, width: usize) -> String {
    let is_root = !path.contains(' ');
    let usage = match is_group(command) {
        true if !is_root => format!("{path} COMMAND"),
        true => format!("{path} [OPTIONS] COMMAND"),
        false => super::usage_line(path, command),
    };
    let mut text = format!("Usage:  {usage}");
    if let Some(about) = command.get_about() {
        let _ = write!(text, "\n\n{about}");
    }

    let aliases: Vec<&str> = command.get_all_aliases().collect();
    if !aliases.is_empty() {
        let group = path.rsplit_once(' ').map_or("", |(group, _)| group);
        let _ = write!(text, "\n\nAliases:\n  {path}");
        for alias in aliases {
            let _ = write!(text, ", {group} {alias}");
        }
    }

    if let Some(examples) = command.get_after_help() {
        let _ = write!(text, "\n\nExamples:\n  {}", examples.to_string().replace('\n', "\n  "));
    }

    let flags = flags(command, width.saturating_sub(1));
    if !is_root && !flags.is_empty() {
        let _ = write!(text, "\n\nOptions:\n{flags}");
    }
    text.push_str(&commands(path, command));
    if is_root && !flags.is_empty() {
        let _ = write!(text, "\n\nGlobal Options:\n{flags}");
    }

    if command.has_subcommands() {
        let _ = write!(text, "\n\nRun '{path} COMMAND --help' for more information on a command.");
    }
    text.push('\n');
    text
}

fn commands(path: &str, command: &Command) -> String {
    let mut visible: Vec<&Command> =
        command.get_subcommands().filter(|sub| !sub.is_hide_set()).collect();
    visible.sort_by_key(|sub| sub.get_name());
    let widest = visible.iter().map(|sub| sub.get_name().len()).max().unwrap_or(0).max(11);

    let section = |title: &str, groups: bool| {
        let mut text = String::new();
        for sub in visible.iter().filter(|sub| is_group(sub) == groups) {
            let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = write!(text, "\n  {:widest$} {about}", sub.get_name());
        }
        if text.is_empty() { text } else { format!("\n\n{title}:{text}") }
    };

    let groups = if path.contains(' ') { "Commands" } else { "Management Commands" };
    format!("{}{}", section(groups, true), section("Commands", false))
}

fn flags(command: &Command, width: usize) -> String {
    let mut visible: Vec<&Arg> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && arg.get_long().is_some())
        .collect();
    visible.sort_by_key(|arg| arg.get_long());

    let names: Vec<String> = visible.iter().map(|arg| name(arg)).collect();
    let widest = names.iter().map(String::len).max().unwrap_or(0);

    let mut lines = Vec::new();
    for (arg, name) in visible.iter().zip(&names) {
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        lines.push(format!("{name:widest$}   {}", wrap(&help, widest + 3, width)));
    }
    lines.join("\n")
}

fn name(arg: &Arg) -> String {
    let long = arg.get_long().unwrap_or_default();
    let mut text = match arg.get_short() {
        Some(letter) => format!("  -{letter}, --{long}"),
        None => format!("      --{long}"),
    };

    // A flag with an optional value is a boolean, and help omits its type.
    if arg.get_action().takes_values() && !arg.is_require_equals_set() {
        for kind in arg.get_value_names().unwrap_or_default() {
            let _ = write!(text, " {kind}");
        }
    }
    text
}

/// Wraps to `width` columns; all lines but the first are indented.
fn wrap(text: &str, indent: usize, width: usize) -> String {
    let (indent, mut wrapped) = match width.checked_sub(indent) {
        Some(available) if available >= DESCRIPTION_WIDTH_MIN => (indent, String::new()),
        _ => (16, format!("\n{}", " ".repeat(16))),
    };
    let available = width.saturating_sub(indent).max(DESCRIPTION_WIDTH_MIN) - SLOP;
    let next_line = format!("\n{}", " ".repeat(indent));

    for (number, paragraph) in text.split('\n').enumerate() {
        if number > 0 {
            wrapped.push_str(&next_line);
        }

        let mut rest = paragraph;
        while rest.len() >= available + SLOP {
            let mut limit = available;
            while !rest.is_char_boundary(limit) {
                limit -= 1;
            }
            let Some(cut) = rest[..limit].rfind([' ', '\t']).filter(|cut| *cut > 0) else {
                break;
            };

            wrapped.push_str(&rest[..cut]);
            wrapped.push_str(&next_line);
            rest = &rest[cut + 1..];
        }
        wrapped.push_str(rest);
    }
    wrapped
}
