//! Waits for the managers' verdict on a service, and displays its progress.
//!
//! `verdict` reads that verdict. Docker's swarm has none, so `plain_verdict` derives a simple one.
//! `wait` polls it for a service, and `moved_slots` for the slots of a drain or a move. `bars` turns
//! the tasks into progress messages, and `failures` describes a task that has failed.

mod bars;
mod canary;
mod failures;
mod job;
mod moved_slots;
mod plain_verdict;
mod slots;
mod verdict;
mod wait;

use swarm_console::progress::{message, screen};

pub(crate) use failures::fetch_failure_report;
pub(crate) use message::ProgressMessage;
pub(crate) use moved_slots::{Slots, wait_for_slots};
pub(crate) use plain_verdict::is_updating;
pub(crate) use screen::Screen;
pub(crate) use verdict::read_progress;
pub(crate) use wait::{POLL_INTERVAL, WaitGoal, wait, wait_for, wait_for_all};
