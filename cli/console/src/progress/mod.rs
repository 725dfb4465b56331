//! Shows the progress of a long command, in lines that a terminal redraws.

pub mod hosts;
pub mod message;
pub mod screen;
