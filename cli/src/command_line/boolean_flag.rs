//! Declares a boolean flag as Docker has it.
//!
//! For example, `--detach` and `--detach=1` are true, and `--detach=false` is false. In
//! `--detach false`, the second word is an argument of the command.
//!
//! To add one, import [`BooleanFlag`] and put `#[arg(long, boolean_flag())]` on an `Option<bool>`.

use super::values;
use clap::Arg;

/// clap's derive calls these methods as it calls those of [`Arg`].
pub(crate) trait BooleanFlag {
    fn boolean_flag(self) -> Self;

    /// Only the syntax, for a flag that has a third value.
    fn true_without_value(self) -> Self;
}

impl BooleanFlag for Arg {
    fn boolean_flag(self) -> Self {
        self.true_without_value().value_parser(values::boolean)
    }

    fn true_without_value(self) -> Self {
        self.num_args(0..=1).require_equals(true).default_missing_value("true")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Flags {
        #[arg(long, boolean_flag())]
        detach: Option<bool>,
        args: Vec<String>,
    }

    #[test]
    fn a_value_needs_an_equals_sign_and_has_the_syntax_of_go() {
        for (line, detach, arg_count) in [
            ("swarm", None, 0),
            ("swarm --detach", Some(true), 0),
            ("swarm --detach=F", Some(false), 0),
            ("swarm --detach false", Some(true), 1),
        ] {
            let flags = Flags::try_parse_from(line.split(' ')).unwrap();

            assert_eq!((flags.detach, flags.args.len()), (detach, arg_count), "{line}");
        }
    }
}
