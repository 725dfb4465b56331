//! Creates test hosts on one machine, and Swarm clusters on them.
//!
//! For example, `Cluster::formed(3, 1)` returns a swarm of three managers and one worker, on four
//! hosts that run real containers.
//!
//! A [`Testbed`] is a group of hosts on a common switch. Each host has its own network, PID, mount
//! and UTS namespaces, its own `/run` and its own dockerd. A [`Cluster`] adds one agent to each
//! host.
//!
//! A testbed leaves nothing behind. A guard process holds a pipe to the test and removes hosts,
//! containers and directories when the pipe closes, even after a panic or `kill -9`. The hosts have
//! no route out of the testbed.
//!
//! The crate needs root and a machine that `scripts/setup.sh hosts` has prepared.

mod agent;
mod archive;
mod cluster;
mod copy;
mod daemon;
mod dockerd;
mod example_images;
mod faults;
mod golden;
mod golden_target;
mod guard;
mod host;
mod http;
mod images;
mod later_engine;
mod network;
mod other_engine;
mod output;
pub mod patroni;
mod process;
mod s3;
mod sites;
mod ssh;
mod testbed;
mod tools;
mod wait;

pub use agent::{AgentOptions, AgentProcess, METRICS_PORT};
pub use cluster::{Cluster, Role};
pub use copy::DiskSnapshot;
pub use daemon::bin_dir;
pub use example_images::{build_images, load_image};
pub use faults::FaultInjector;
pub use golden::GoldenSet;
pub use golden_target::GoldenTarget;
pub use host::{HTTP_TIMEOUT, Host};
pub use http::{Request, Response};
pub use images::{BUSYBOX, EXIT, HEALTH, SLEEP, WEB_1, WEB_2};
pub use later_engine::LaterEngine;
pub use network::capture::{Capture, Frame};
pub use output::{COMMAND_TIMEOUT, Output, run, run_with_input, run_with_timeout};
pub use process::Process;
pub use s3::S3Server;
pub use sites::DistantLink;
pub use testbed::{PersistentTestbed, Testbed, sweep_leftovers};
pub use tools::{DockerRelease, MissingPrerequisite, repository_root, target_dir, tool_dir};
pub use wait::{back_off_slow_probes, until};
