//! Converts compose files into the specs of a stack.
//!
//! For example, `swarm stack deploy -c compose.yaml shop` passes a file with the service `web` to
//! [`load()`]. The resulting [`Project`] becomes a [`Stack`] with the service `shop_web` and the
//! network `shop_default`.
//!
//! The crate supports the v3 schema of `docker stack deploy` and the parts of the Compose
//! Specification that apply to a cluster. No option is ignored silently: an option without effect
//! causes a warning, and an option that is unsafe to ignore causes an error. The caller provides
//! all access to files and environment variables.
//!
//! A file that `docker stack deploy` accepts yields the same tasks here, so that both clients can
//! deploy it in turn. An option that Docker ignores is therefore ignored here too, even if services
//! support it. The exceptions are `depends_on`, `build`, the keys of sidecars, and the keys that
//! host access allows. Where `docker stack` loses a value, the crate follows Compose and warns
//! (`load/docker_stack.rs`). Where it drops a key that confines a task (`stack/ignored_keys.rs`) or
//! a value of `.env`, the crate refuses the file.
//!
//! With [`Dialect::Compose`] a file means what it means for Compose instead. Without it, one
//! warning names all that would differ.
//!
//! On a manager the crate reads only the request (`upload/`). Each step that can multiply its input
//! first pays from a budget.
//!
//! Invariants:
//! - A rule that depends on the dialect asks `follows_compose` or adds to `DialectDifferences`, so
//!   the warning misses none.
//!
//! # Where to look
//!
//! - `load/` interpolates and merges the files, and `stack/` converts the result.
//! - `MergeRules` holds what `docker stack` and Compose merge differently.
//!   `crates/compose/tests/differential` compares the loader with both tools.
//! - `Dialect` is the flag `--compose`. A stack remembers it in a label of the services of its last
//!   deployment (`is_compose_stack`).

mod decode;
mod dialect;
pub mod env_file;
mod error;
mod lenient_syntax;
mod load;
mod node;
mod number;
mod options;
mod plain_scalar;
mod project;
mod quoting;
mod render;
pub mod short;
mod stack;
mod upload;
mod value;
mod words;
mod work_budget;
mod yaml;

pub use dialect::Dialect;
pub use error::ComposeError;
pub use load::{LoadError, Source, find_files, load, load_from, parse_yaml, read_variable};
pub use options::{LoadOptions, Lookup, ReadError, ReadFile};
pub use project::{Project, clean_path};
pub use stack::{
    Build, Dockerfile, IMAGE_LABEL, NAMESPACE_LABEL, SecretSource, ServiceBuild, Stack,
};
pub use upload::Upload;
pub use words::split_words;
pub use work_budget::Budget;
