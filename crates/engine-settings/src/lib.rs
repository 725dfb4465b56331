//! Reads the settings of dockerd, and knows what each means for a task.
//!
//! For example, a company has `"dns": ["10.1.0.53"]` in `daemon.json`. The engine gives that server
//! to a plain container, but its API does not show it, and a task on an overlay asks the agent. So
//! the agent reads [`DaemonConfig::dns`], and forwards the task's queries there.
//!
//! Invariants:
//! - A task gets what its engine gives a plain container. Each exception is a [`Caveat`], which
//!   `swarm host add` and the doctor print. A setting without a row in `table.rs` is one too.
//! - A caveat never shows a value, because a setting may hold a password.
//!
//! # Where to look
//!
//! - `config.rs` merges the flags and the file, and `process.rs` reads them on this host.
//! - `table.rs` has a row for each flag of `dockerd --help`.
//! - `id_mapping.rs` translates users and groups under `userns-remap`.
//! - `product.rs` recognizes an engine that cannot run tasks: Podman, and some releases of Docker.

mod config;
mod id_mapping;
mod process;
mod product;
mod table;

pub use config::{CommandLine, ConfigError, DaemonConfig, DnsDefaults};
pub use id_mapping::{IdKind, IdMapping, IdMappingError};
pub use process::{DaemonProcess, read_config, read_pid_file};
pub use product::{
    UnsupportedEngine, require_docker, require_supported_engine, require_supported_release,
};
pub use table::{Caveat, is_known_flag};
