//! Decides what a manager does with its state directory at startup: unlock it, rebuild it, force a
//! new cluster from it, or fill it from a backup.

pub(crate) mod autolock;
mod backup_target;
pub mod force_new;
pub mod known_managers;
pub mod member;
pub mod rebuild;
mod rehearsal;
pub mod restore;
pub mod runs;
mod upgrade;
