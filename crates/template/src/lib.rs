//! Renders Go templates and the output formats of the docker CLI.
//!
//! Docker uses Go templates in `--format` and in some fields of service specs. This crate reproduces Go's output and error messages,
//! because scripts depend on both. It also provides tables, JSON, durations, sizes and natural ordering.
//!
//! Rendering is deterministic: the crate uses no clock, randomness or I/O. [`Limits`] bounds depth, steps and output, so a hostile template
//! fails with an error.

mod docker;
pub mod duration;
mod exec;
mod function;
mod gofmt;
pub mod human;
pub mod json;
mod lang;
pub mod natural;
pub mod size;
mod structs;
mod value;

pub use docker::{
    FormatError, Formats, Header, InspectError, Inspector, ObjectKind, Row, align_tabs, client_functions, ellipsis, header_functions,
    json_array, json_array_compact, render_rows, service_functions, service_template, text_width,
};
pub use exec::{ExecError, Limits, MissingKey, Template};
pub use function::{Function, FunctionError, Functions, Param};
pub use lang::ParseError;
pub use structs::Struct;
pub use value::{List, Map, Named, Value};
