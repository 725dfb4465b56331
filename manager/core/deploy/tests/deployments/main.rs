//! Deploys stacks with the real planner and scripted containers.

mod canary;
mod elections;
mod history;
mod images;
mod obstacles;
mod order;
mod project;
mod rollbacks;
mod verdicts;
mod world;
