//! Answers the challenge DNS-01. `zones` decides without I/O, `lookup` reads DNS, `provider` writes
//! it, and `records` owns each record.

pub(super) mod zones;

mod lookup;
pub(super) mod provider;
pub(super) mod records;
