//! The parts that all helper processes share.

mod log_file;

pub(crate) use log_file::LogFile;
