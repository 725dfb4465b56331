//! Adapts clap to the conventions of the docker CLI: where flags end, how errors are worded, and
//! how help is laid out.

mod boolean_flag;
pub(crate) mod csv;
mod help;
mod locate;
mod usage;
pub(crate) mod values;

pub(crate) use boolean_flag::BooleanFlag;
pub(crate) use help::render as render_help;
pub(crate) use locate::{is_group, locate, stop_flags_at_first_argument};
pub(crate) use usage::{Invocation, translate_error, usage_line};

use clap::{Arg, ArgAction, Command};

/// Name of the help flag, which every command has.
pub(crate) const HELP: &str = "help";

/// Configures every command of the tree to parse flags like Docker.
///
/// The last occurrence of a flag wins, and a value may begin with a hyphen. `--help` is an ordinary
/// flag, so an error in another flag takes precedence.
pub(crate) fn with_docker_conventions(command: Command) -> Command {
    command
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .disable_version_flag(true)
        .args_override_self(true)
        .subcommand_required(false)
        .arg_required_else_help(false)
        .mut_args(|arg| {
            let takes_next_word = arg.get_action().takes_values() && !arg.is_require_equals_set();
            if takes_next_word && !arg.is_positional() {
                arg.allow_hyphen_values(true)
            } else {
                arg
            }
        })
        .arg(Arg::new(HELP).long(HELP).short('h').action(ArgAction::SetTrue).hide(true))
        .mut_subcommands(with_docker_conventions)
}

#[derive(clap::Args, Debug)]
pub(crate) struct PositionalArgs {
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}
