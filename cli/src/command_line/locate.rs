//! Finds the subcommand of a command line without parsing flag values.

use clap::{Arg, Command};

/// The innermost subcommand that a command line names.
pub(crate) struct CommandMatch<'a> {
    pub(crate) command: &'a Command,
    /// The full name, such as `swarm service create`.
    pub(crate) path: String,
    /// Index of the first word after the command's name.
    pub(crate) start: usize,
    /// Index of the first positional argument.
    first_argument: Option<usize>,
}

/// `words` excludes the binary's name.
pub(crate) fn locate<'a>(root: &'a Command, words: &[String]) -> CommandMatch<'a> {
    let mut found = CommandMatch {
        command: root,
        path: root.get_name().to_owned(),
        start: 0,
        first_argument: None,
    };

    let mut index = 0;
    while let Some(word) = words.get(index) {
        if word == "--" {
            break;
        }
        if word.len() > 1 && word.starts_with('-') {
            index += if takes_next_word(found.command, word) { 2 } else { 1 };
            continue;
        }

        match found.command.find_subcommand(word) {
            Some(command) => {
                found.path = format!("{} {}", found.path, command.get_name());
                found.command = command;
                found.start = index + 1;
            }
            None => {
                found.first_argument = Some(index);
                break;
            }
        }
        index += 1;
    }

    found
}

/// Whether `command` only groups subcommands. `backup` has a subcommand, but also runs by itself.
pub(crate) fn is_group(command: &Command) -> bool {
    command.has_subcommands() && command.get_positionals().next().is_none()
}

/// Inserts `--` before the first positional argument if the command accepts no flags after it.
///
/// A trailing variadic argument marks such a command: `service create IMAGE [COMMAND] [ARG...]`.
pub(crate) fn stop_flags_at_first_argument(root: &Command, words: &mut Vec<String>) {
    let found = locate(root, words);
    let takes_rest = found.command.get_positionals().any(Arg::is_trailing_var_arg_set);
    if takes_rest && let Some(index) = found.first_argument {
        words.insert(index, "--".to_owned());
    }
}

/// Whether the flag in `word` has its value in the word after it.
fn takes_next_word(command: &Command, word: &str) -> bool {
    let separate = |arg: &Arg| arg.get_action().takes_values() && !arg.is_require_equals_set();
    if let Some(long) = word.strip_prefix("--") {
        return command.get_arguments().any(|arg| arg.get_long() == Some(long) && separate(arg));
    }

    // In a run of short flags, the letters after a flag with a value are that value.
    let mut letters = word.chars().skip(1).peekable();
    while let Some(letter) = letters.next() {
        let arg = command.get_arguments().find(|arg| arg.get_short() == Some(letter));
        if arg.is_some_and(separate) {
            return letters.peek().is_none();
        }
    }
    false
}
