//! Runs the planner on model clusters and asserts its plans as text. Every incremental plan is also
//! compared with a full pass.

mod autoscale;
mod canary;
mod clocks;
mod crashes;
mod devices;
mod full_nodes;
mod global;
mod jobs;
mod lifecycle;
mod networks;
mod nodes;
mod placement;
mod random;
mod readiness;
mod relocation;
mod restart;
mod restart_permits;
mod routers;
mod schedules;
mod sidecars;
mod status;
mod unhealthy;
mod updates;
mod versions;
mod volumes;
mod world;
