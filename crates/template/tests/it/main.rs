//! Integration tests, many of them against recorded Go output.

mod engine;
mod golden;
mod lists;
mod properties;
mod typed;
mod units;
