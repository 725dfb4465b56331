//! Tests the summaries of clusters that the real planner drives.
#![cfg(test)]

mod alerts;
mod pages;
mod problems;
mod secrets;
mod verdicts;
mod workloads;
mod world;
