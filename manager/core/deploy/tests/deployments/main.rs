//! Deploys stacks with the real planner and scripted containers.

mod canary;
mod elections;
mod history;
mod images;
mod moves;
mod order;
mod project;
mod repairs;
mod rollback_targets;
mod rollbacks;
mod service_progress;
mod successors;
mod verdicts;
mod world;
