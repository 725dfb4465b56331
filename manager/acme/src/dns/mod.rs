//! Answers the challenge DNS-01. `zones` decides without I/O, `lookup` reads DNS, and `records` owns
//! each record. The crate `swarm-dns-providers` writes them.

pub mod zones;

mod lookup;
pub mod records;
