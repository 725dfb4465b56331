//! Renders Go templates and the output formats of the docker CLI.
//!
//! For example, `swarm service ls --format '{{.Name}}: {{.Replicas}}'` parses one [`Template`] and
//! renders it for each service, which prints `web: 3/3`.
//!
#![doc = include_str!("../README.md")]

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
    FormatError, Formats, Header, InspectError, Inspector, ObjectKind, Row, align_tabs,
    client_functions, ellipsis, header_functions, json_array, json_array_compact, render_rows,
    service_functions, service_template, text_width,
};
pub use exec::{ExecError, Limits, MissingKey, Template};
pub use function::{Function, FunctionError, Functions, Param};
pub use lang::ParseError;
pub use structs::Struct;
pub use value::{List, Map, NamedValue, Value};
