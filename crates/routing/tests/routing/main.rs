//! Tests the crate from labels to the route of a request. `agent/proxy/tests` compares the results
//! with those of Traefik.

#[cfg(test)]
mod cluster;
#[cfg(test)]
mod entry_points;
mod labels;
#[cfg(test)]
mod matching;
#[cfg(test)]
mod references;
#[cfg(test)]
mod table_budget;
