//! Renders objects for the `ls`, `ps` and `inspect` commands.

pub(crate) mod canary;
pub(crate) mod image;
pub(crate) mod inspect;
pub(crate) mod lines;
pub(crate) mod list;
pub(crate) mod task_table;
