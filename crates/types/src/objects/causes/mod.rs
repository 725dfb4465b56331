//! Says in types why a task waits or has ended, and what is wrong with a node.
//!
//! For example, the scheduler leaves a task pending with the error "no suitable node (disk full on
//! 2 nodes)", and with the kind [`CauseKind::NoNode`]. The user reads the text, and the doctor
//! advises on the kind.
//!
//! To add a cause, add a variant of [`CauseKind`], and pass it to
//! [`TaskStatus::set_error`](crate::TaskStatus::set_error). It needs no version gate, because an
//! older reader takes it for [`CauseKind::Other`].

mod filter;
mod node;
mod task;

pub use filter::{FILTERS, Filter, NO_NODE};
pub use node::{
    NodeCauses, PROXY_PREFIX, PortRefusal, TAKEN_PORTS_MAX, TakenPort, bound_taken_ports,
};
pub use task::{CauseKind, TaskCause};
