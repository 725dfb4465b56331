//! Tests the whole gateway between fake clients, engines and managers.

mod engine_versions;
mod failed_lookups;
mod fixture;
mod merged_responses;
mod prunes;
mod recorded_engine;
mod requests;
