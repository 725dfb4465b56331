//! Deploys stacks with the real planner and scripted containers.

mod elections;
mod history;
mod order;
mod verdicts;
mod world;
