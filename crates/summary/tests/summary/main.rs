//! Tests the summaries of clusters that the real planner drives.
#![cfg(test)]

mod alerts;
mod pages;
mod problems;
mod workloads;
mod world;
