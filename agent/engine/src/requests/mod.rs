//! One method of [`Engine`](crate::Engine) for each request, in one file for each subject.

mod build;
pub(crate) mod containers;
pub(crate) mod events;
pub(crate) mod images;
pub(crate) mod logs;
mod networks;
pub(crate) mod pull;
mod pull_watch;
pub(crate) mod system;
mod volumes;
