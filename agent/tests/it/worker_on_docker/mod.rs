//! Tests the worker with real containers. Each test has its own host.

mod containers;
mod crash;
mod engine;
mod fixture;
mod lifecycle;
