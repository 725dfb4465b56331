//! Reports usage errors with Docker's messages.

use crate::command_line::{is_group, locate};
use crate::error::{CliError, CliResult};
use crate::suggestion::did_you_mean;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

/// Describes the running command for usage errors.
#[derive(Debug, Clone)]
pub(crate) struct Invocation {
    /// The full name, such as `swarm service create`.
    pub(crate) path: String,
    /// The usage line, such as `swarm service create [OPTIONS] IMAGE [COMMAND] [ARG...]`.
    pub(crate) usage: String,
    pub(crate) about: String,
    pub(crate) has_flags: bool,
    pub(crate) help: String,
}

impl Invocation {
    pub(crate) fn new(path: &str, command: &Command, matches: &ArgMatches, help: String) -> Self {
        let given = |arg: &Arg| {
            matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        let has_flags = command.get_arguments().any(|arg| !arg.is_positional() && given(arg));
        Self { has_flags, help, ..Self::without_matches(path, command) }
    }

    /// Describes a command whose flags failed to parse.
    fn without_matches(path: &str, command: &Command) -> Self {
        Self {
            path: path.to_owned(),
            usage: usage_line(path, command),
            about: command.get_about().map(ToString::to_string).unwrap_or_default(),
            has_flags: false,
            help: String::new(),
        }
    }

    /// Checks that there are no arguments.
    pub(crate) fn no_args(&self, args: &[String]) -> CliResult {
        if args.is_empty() { Ok(()) } else { Err(self.wrong_args("accepts no arguments")) }
    }

    /// Checks that there is exactly one argument, and returns it.
    pub(crate) fn one_arg<'a>(&self, args: &'a [String]) -> CliResult<&'a str> {
        match args {
            [only] => Ok(only),
            _ => Err(self.wrong_args("requires 1 argument")),
        }
    }

    /// Checks that there is at least one argument.
    pub(crate) fn at_least_one_arg(&self, args: &[String]) -> CliResult {
        if args.is_empty() { Err(self.wrong_args("requires at least 1 argument")) } else { Ok(()) }
    }

    /// Reports an invalid flag. `text` names the flag.
    pub(crate) fn flag_error(&self, text: &str) -> CliError {
        CliError::flags(format!(
            "{text}\n\nUsage:  {}\n\nRun '{} --help' for more information",
            self.usage, self.path
        ))
    }

    /// Reports a wrong number of arguments.
    pub(crate) fn wrong_args(&self, problem: &str) -> CliError {
        let program = self.path.split(' ').next().unwrap_or_default();
        CliError::new(format!(
            "{program}: '{}' {problem}\n\nUsage:  {}\n\nRun '{} --help' for more information",
            self.path, self.usage, self.path
        ))
    }
}

/// Returns the usage line of a command. For a command group it is only the path.
pub(crate) fn usage_line(path: &str, command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let rest = usage.strip_prefix("Usage:").unwrap_or(&usage).trim();

    let is_nested_group = is_group(command) && path.contains(' ');
    if is_nested_group || rest.is_empty() { path.to_owned() } else { format!("{path} {rest}") }
}

/// Translates a clap error into Docker's message.
pub(crate) fn translate_error(root: &Command, words: &[String], error: &clap::Error) -> CliError {
    let found = locate(root, words);
    let invocation = Invocation::without_matches(&found.path, found.command);
    let given = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(" "),
        _ => String::new(),
    };
    let arg = given(ContextKind::InvalidArg);
    let value = given(ContextKind::InvalidValue);

    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            unknown_command(&invocation, found.command, &given(ContextKind::InvalidSubcommand))
        }
        ErrorKind::UnknownArgument if !arg.starts_with('-') => {
            if found.command.has_subcommands() {
                unknown_command(&invocation, found.command, &arg)
            } else {
                invocation.wrong_args("accepts no arguments")
            }
        }
        ErrorKind::UnknownArgument => {
            invocation.flag_error(&unknown_flag(found.command, &arg, &words[found.start..]))
        }
        ErrorKind::InvalidValue | ErrorKind::WrongNumberOfValues | ErrorKind::TooFewValues
            if value.is_empty() =>
        {
            invocation.flag_error(&missing_value(find_arg(found.command, &arg), &arg, words))
        }
        ErrorKind::ValueValidation => {
            let reason =
                std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
            let flag = find_arg(found.command, &arg).map_or(arg, flag_name);
            invocation
                .flag_error(&format!("invalid argument {value:?} for \"{flag}\" flag: {reason}"))
        }
        _ => {
            let text = error.to_string();
            let line = text.lines().next().unwrap_or_default();
            invocation.flag_error(line.strip_prefix("error: ").unwrap_or(line))
        }
    }
}

fn unknown_command(group: &Invocation, command: &Command, word: &str) -> CliError {
    let visible = command.get_subcommands().filter(|sub| !sub.is_hide_set());
    let names = visible.flat_map(|sub| sub.get_all_aliases().chain([sub.get_name()]));
    let suggestion = did_you_mean(&format!("{} ", group.path), word, names);

    let program = group.path.split(' ').next().unwrap_or_default();
    let usage =
        if group.path == program { String::new() } else { format!("Usage:  {}\n\n", group.usage) };
    CliError::new(format!(
        "{program}: unknown command: {path} {word}{suggestion}\n\n{usage}Run '{path} --help' for \
         more information",
        path = group.path
    ))
}

fn unknown_flag(command: &Command, arg: &str, words: &[String]) -> String {
    if let Some(long) = arg.strip_prefix("--") {
        let name = long.split('=').next().unwrap_or(long);
        let suggestion =
            did_you_mean("--", name, command.get_arguments().filter_map(Arg::get_long));
        return format!("unknown flag: --{name}{suggestion}");
    }

    let letter = arg.chars().nth(1).unwrap_or('-');
    // clap reports only the letter. Docker also prints the rest of the word.
    let short =
        |word: &&String| word.starts_with('-') && !word.starts_with("--") && word.contains(letter);
    let rest = words
        .iter()
        .find(short)
        .and_then(|word| word.find(letter).map(|at| format!("-{}", &word[at..])));
    format!("unknown shorthand flag: {letter:?} in {}", rest.as_deref().unwrap_or(arg))
}

fn missing_value(flag: Option<&Arg>, shown: &str, words: &[String]) -> String {
    let long = flag.and_then(Arg::get_long).map(|long| format!("--{long}"));
    let by_letter = words.last().filter(|word| !word.starts_with("--"));

    match (flag.and_then(Arg::get_short), by_letter, long) {
        (Some(letter), Some(word), _) => format!("flag needs an argument: {letter:?} in {word}"),
        (_, _, Some(long)) => format!("flag needs an argument: {long}"),
        _ => format!("flag needs an argument: {shown}"),
    }
}

/// Finds the flag that clap displays as `--name <type>`.
fn find_arg<'a>(command: &'a Command, shown: &str) -> Option<&'a Arg> {
    let name = shown.split([' ', '=', '[']).next()?.trim_start_matches('-');
    command.get_arguments().find(|arg| {
        arg.get_long() == Some(name)
            || arg.get_short().is_some_and(|letter| letter.to_string() == name)
    })
}

fn flag_name(arg: &Arg) -> String {
    match (arg.get_short(), arg.get_long()) {
        (Some(letter), Some(long)) => format!("-{letter}, --{long}"),
        (None, Some(long)) => format!("--{long}"),
        _ => arg.get_id().to_string(),
    }
}
