//! Deploys stacks with the real planner and scripted containers.

mod canary;
mod elections;
mod history;
mod images;
mod order;
mod project;
mod rollbacks;
mod service_progress;
mod verdicts;
mod world;
