//! The flags of `service create` and `service update`, and their value parsers.

mod container;
mod create;
mod credential;
mod file;
pub(crate) mod generic_resource;
mod mount;
mod network;
pub(crate) mod parse;
mod policy;
pub(crate) mod port;
mod scheduling;
mod update;

pub(crate) use crate::command_line::csv;
pub(crate) use container::{ContainerFlags, HealthFlags};
pub(crate) use create::CreateFlags;
pub(crate) use credential::CredentialFlag;
pub(crate) use file::FileFlag;
pub(crate) use policy::{PolicyValues, RollbackPolicyFlags, UpdatePolicyFlags};
pub(crate) use scheduling::{DetachFlag, ResourceFlags, RestartFlags, ServiceFlags, WaitFlags};
pub(crate) use update::UpdateFlags;
