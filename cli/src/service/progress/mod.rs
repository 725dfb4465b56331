//! Waits for a service to converge and displays its progress.
//!
//! `tracker` turns API responses and the elapsed time into progress messages, and decides when to stop. `screen` renders the messages.
//! `failures` detects tasks that keep failing. `wait` polls the API and is the only part with I/O or a clock.

mod canary;
mod failures;
mod job;
mod message;
mod screen;
mod slots;
mod tracker;
mod wait;

pub(crate) use message::ProgressMessage;
pub(crate) use screen::Screen;
pub(crate) use wait::{POLL_INTERVAL, WaitGoal, fetch_failure_report, wait, wait_for, wait_for_all};
