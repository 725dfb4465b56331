//! Tests the worker with real containers. Runs only if `SWARM_TEST_DOCKER_HOST` names an engine, such as `unix:///tmp/d/docker.sock`. Each
//! test has its own node id, so the tests can share the engine.

mod containers;
mod crash;
mod engine;
mod fixture;
mod lifecycle;
