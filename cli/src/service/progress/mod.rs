//! Waits for a service to converge and displays its progress.
//!
//! `tracker` turns API responses and the elapsed time into progress messages, and decides when to
//! stop. `screen` renders the messages. `failures` detects tasks that keep failing. `wait` polls
//! the API for a service, and `moved_slots` for the slots of a drain or a move. Both end with the
//! dependencies, in `obstacles`. `wait` then passes the slots of the service's `sidecars` to
//! `moved_slots`. No other part has I/O or a clock.

mod canary;
mod clean_exit;
mod failures;
mod job;
mod moved_slots;
mod obstacles;
mod sidecars;
mod slots;
mod tracker;
mod wait;

use swarm_console::progress::{message, screen};

pub(crate) use failures::is_updating;
pub(crate) use message::ProgressMessage;
pub(crate) use moved_slots::{Slots, wait_for_slots};
pub(crate) use obstacles::read_obstacles;
pub(crate) use screen::Screen;
pub(crate) use wait::{
    POLL_INTERVAL, WaitGoal, fetch_failure_report, wait, wait_for, wait_for_all,
};
