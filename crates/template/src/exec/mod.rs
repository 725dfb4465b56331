//! Executes parsed templates.

mod builtin;
mod call;
mod collections;
mod compare;
mod escape;
mod eval;
mod item;
mod signature;
mod template;
mod walk;

pub use template::{ExecError, Limits, MissingKey, Template};
