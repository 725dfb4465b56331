//! Services, jobs and stacks, with their secrets and logs.

pub(crate) mod container;
pub(crate) mod jobs;
pub(crate) mod lifecycle;
pub(crate) mod logs;
pub(crate) mod secrets_and_configs;
pub(crate) mod stacks;
pub(crate) mod task_failures;
pub(crate) mod updates;
