//! Reads and writes the parts of an Engine API request as Docker does: JSON bodies, queries,
//! filters and percent-encoded text.
//!
//! For example, `docker service ls --filter name=web` sends `filters={"name":{"web":true}}`.
//! [`Query`] decodes the parameter, and [`Filters`] matches it against the name of each service.
//!
//! The agent, the manager and the CLI share these rules, so they agree on what a request means. The
//! crate has no I/O.
//!
//! Invariants:
//! - The keys of a body match regardless of case, as in dockerd, so the gateway, the manager and
//!   the engine read the same request. If a body has two spellings of one key, their objects merge
//!   and the exact spelling wins a scalar. dockerd takes the later scalar. For a body that stays
//!   untyped, the gateway's `body.rs` lists the keys that handlers look up.
//!
//! # Where to look
//!
//! `go_json.rs` reads JSON by Go's rules, and `engine_json.rs` that of a later engine. `query.rs`,
//! `filters.rs` and `percent.rs` read the URL. `versions.rs` chooses API versions.

mod engine_json;
mod filters;
mod go_json;
pub mod kept;
mod key_case;
mod percent;
pub mod pinning;
mod query;
mod versions;

pub use engine_json::decode_engine_response;
pub use filters::{FilterError, Filters};
pub use go_json::{DecodeError, decode, decode_response, decode_value};
pub use key_case::canonicalize_keys;
pub use percent::{decode_path, decode_query_component, encode_path, percent_encode};
pub use query::{Query, QueryError, query_pairs, with_parameter};
pub use versions::{ApiRange, limit_offer};
