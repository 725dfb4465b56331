//! Admits the objects of a stack as one batch, and the later steps of its deployment.

pub mod staging;
pub mod step;
mod writer;
